"""The kvctl commands on tables that release 0.3 accepted on a large hash, which it had converted."""

import json


def test_commands_on_tables_accept_a_hash_with_pages(cluster, tmp_path):
    client = cluster.redis(timeout=60)
    fields = {b"small": b"v", b"largest": b"v" * (1 << 20)}
    client.hset("cache:1", mapping=fields)
    client.hset("inline:1", "f", "v")
    for command in (["table", "describe"], ["shards"], ["heat"], ["split"]):
        result = cluster.kvctl(*command, "cache:1", "-o", "json")
        assert result.returncode == 0 and "_keys" in result.stderr, (command, result.stderr)
        json.loads(result.stdout)
        assert cluster.kvctl(*command, "inline:1").returncode == 7

    # It is still exported as a hash, and not as a table.
    assert cluster.kvctl("keys", "export", "cache:1", tmp_path / "keys.jsonl").returncode == 0
    imported = cluster.kvctl("keys", "import", tmp_path / "keys.jsonl", "--prefix", "copy-")
    assert imported.returncode == 0, imported.stderr
    assert client.hgetall("copy-cache:1") == fields and client.expire("copy-cache:1", 1_000)

    assert cluster.kvctl("table", "drop", "cache:1").returncode == 7 and client.exists("cache:1")
    assert cluster.kvctl("table", "drop", "cache:1", "--yes").returncode == 0 and not client.exists("cache:1")
    assert cluster.kvctl("table", "drop", "inline:1", "--yes").returncode == 7 and client.exists("inline:1")
