"""What kvctl says about settings and table names, against a real cluster."""

import os
import select
import subprocess

from conftest import BINARIES


def test_settings_say_what_applies(cluster):
    def config(*words):
        return cluster.kvctl("config", *words)

    assert config("get", "split.rate").stdout == "off\n"
    assert cluster.json("config", "get", "split.rate")["value"] == "off"
    assert config("set", "split.rate", "2000").stdout == "split.rate = 2000 (was off)\n"
    assert config("set", "split.rate", "off").stdout == "split.rate = off (was 2000)\n"
    assert config("set", "hold.cancel", "1h30m").stdout == "hold.cancel = 90m (was 10m)\n"
    assert config("set", "copy.rate", "50MiB").stdout == "copy.rate = 50MiB (was off)\n"
    assert config("set", "copy.rate", "off").stdout == "copy.rate = off (was 50MiB)\n"
    misplaced = config("set", "scrub.rate", "50MiB")
    assert misplaced.returncode == 7 and "settings.node" in misplaced.stderr


def test_record_commands_report_a_missing_table(cluster):
    def outcome(*words):
        result = cluster.kvctl(*words)
        return result.returncode, result.stdout, result.stderr

    assert cluster.kvctl("table", "create", "stocks").returncode == 0
    assert outcome("record", "list", "stocks") == (0, "", "")
    assert "no record" in outcome("record", "get", "stocks", "A")[2]
    assert outcome("record", "put", "stocks", "A", "1")[::2] == (0, "")
    missing = "there is no table 'stcoks'; did you mean stocks?\n"
    assert outcome("record", "list", "stcoks") == (0, "", "warning: " + missing)
    assert outcome("record", "delete", "stcoks", "A") == (0, "there was no record\n", "warning: " + missing)
    assert outcome("record", "get", "stcoks", "A") == (1, "", "kvctl: " + missing)
    assert cluster.json("record", "list", "stcoks") == {"records": [], "more": False}
    assert "keys export" in outcome("record", "get", "_keys", "visits")[2]
    assert outcome("record", "put", "scripted", "A", "1")[::2] == (0, "")
    terminal, device = os.openpty()
    try:
        subprocess.run([BINARIES / "kvctl", "record", "put", "stcoks", "A", "1", "--dir", cluster.directory],
                       stdout=subprocess.DEVNULL, stderr=device, check=True, timeout=60)
        assert select.select([terminal], [], [], 10)[0]
        assert b"was created; did you mean stocks?" in os.read(terminal, 4096)
    finally:
        os.close(terminal)
        os.close(device)
