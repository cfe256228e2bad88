"""What kvctl says about settings and table names, against a real cluster."""


def test_settings_say_what_applies(cluster):
    def config(*words):
        return cluster.kvctl("config", *words)

    assert config("get", "split.rate").stdout == "off\n"
    assert cluster.json("config", "get", "split.rate")["value"] == "2000"
    assert config("set", "split.rate", "2000").stdout == "split.rate = 2000 (was off)\n"
    assert config("set", "split.rate", "off").stdout == "split.rate = off (was 2000)\n"
    assert config("set", "hold.cancel", "1h30m").stdout == "hold.cancel = 90m (was 10m)\n"
    misplaced = config("set", "copy.rate", "50MiB")
    assert misplaced.returncode == 7 and "settings.node" in misplaced.stderr
