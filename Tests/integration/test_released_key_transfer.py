"""The kvctl of the latest release exports and imports the keys of a cluster of this release."""

import json

from conftest import run


def test_released_kvctl_keeps_the_types_of_keys(cluster, latest_release, tmp_path):
    def old_kvctl(*arguments):
        result = run("kvctl", *arguments, "--dir", cluster.directory, binaries=latest_release / "programs")
        assert result.returncode == 0, result.stderr

    client = cluster.redis(timeout=60)
    fields = {b"a": b"v" * 50_000, b"b": b"w" * 50_000}
    client.hset("old:hash", mapping=fields)
    client.execute_command("KV.CREATE", "old:table")
    client.hset("old:table", "f", "v")
    client.xadd("old:stream", {"f": "v"})

    old_kvctl("keys", "export", "old:*", tmp_path / "keys.jsonl")
    lines = [json.loads(line) for line in (tmp_path / "keys.jsonl").read_text().splitlines()]
    assert {line["key"]: line["type"] for line in lines} == {"old:hash": "hash", "old:stream": "stream", "old:table": "table"}

    old_kvctl("keys", "import", tmp_path / "keys.jsonl", "--prefix", "copy-")
    # A table could not get a TTL.
    assert client.hgetall("copy-old:hash") == fields and client.expire("copy-old:hash", 1_000)
    assert client.xrange("copy-old:stream") == client.xrange("old:stream")
