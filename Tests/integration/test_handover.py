"""Moves between groups that share their disks change only ownership, unless a copy is requested."""

import os
import time

import pytest
from conftest import wait_for
from test_former_copies import do, shown
from test_split import Traffic, assert_tiled, shards

pytestmark = pytest.mark.handovers


def write_every_type(client):
    """The large values are stored in pages."""
    for size in (3, 2_000):
        names = [f"element-{number:032}" for number in range(size)]
        client.set(f"string:{size}", "x" * size, ex=3_600)
        client.hset(f"hash:{size}", mapping=dict.fromkeys(names, "value"))
        client.rpush(f"list:{size}", *names)
        client.sadd(f"set:{size}", *names)
        client.zadd(f"zset:{size}", {name: score for score, name in enumerate(names)})
        for name in names[:200]:
            client.xadd(f"stream:{size}", {"field": name})


def read_every_type(client):
    return [(client.get(f"string:{size}"), client.ttl(f"string:{size}") > 0, client.hgetall(f"hash:{size}"),
             client.lrange(f"list:{size}", 0, -1), client.smembers(f"set:{size}"),
             client.zrange(f"zset:{size}", 0, -1, withscores=True), client.xrange(f"stream:{size}"))
            for size in (3, 2_000)]


def finish(cluster, *words):
    """Runs an operation, and returns it with the kind of its move."""
    do(cluster, *words, "--wait")
    operation = cluster.json("ops", "list")["operations"][-1]
    return operation, operation["work"]["method"]["kind"]


def test_split_move_and_merge_copy_only_on_request(fresh_cluster):
    cluster = fresh_cluster
    cluster.wait_until_risen()
    client = cluster.redis(db=1)
    write_every_type(client)
    written = read_every_type(client)
    with Traffic(cluster, records=2_000) as traffic:
        plan = cluster.json("split", "table", "--at", "k012", "--dry-run")
        assert plan["method"]["kind"] == "handover" and plan["bytes"] == 0
        assert "  method   copy: " in do(cluster, "split", "table", "--at", "k012", "--copy", "--dry-run")

        split, method = finish(cluster, "split", "table", "--at", "k012")
        assert method == "handover" and split["bytesDone"] == 0
        assert len({shard["group"] for shard in shards(cluster)}) == 2
        traffic.go_on()
        assert finish(cluster, "ops", "reverse", split["id"])[1] == "handover"
        traffic.go_on()
        copy, method = finish(cluster, "shard", "move", split["work"]["upper"], "--copy")
        assert method == "copy" and copy["formerCopy"]
        traffic.go_on()
        assert finish(cluster, "shard", "merge", split["work"]["shard"])[1] == "handover"
        traffic.go_on()

        [keys] = shards(cluster, "_db1")
        assert finish(cluster, "shard", "move", keys["id"])[1] == "handover"
        assert shards(cluster, "_db1")[0]["group"] != keys["group"]
    traffic.check()
    traffic.assert_no_errors()
    assert_tiled(cluster)
    assert read_every_type(client) == written


def test_a_handover_rewrites_no_table_file(fresh_cluster):
    cluster = fresh_cluster
    cluster.wait_until_risen()
    cluster.redis().execute_command("KV.CREATE", "table")
    # Each stop writes a table file, and these overlap.
    for parity in (0, 1):
        client = cluster.redis()
        for start in range(parity, 2_000, 100):
            client.hset("table", mapping={f"k{number:04}": os.urandom(2_000) for number in range(start, start + 100, 2)})
        cluster.wait_until_equal()
        cluster.down()
        cluster.up()
        cluster.wait_until_equal()

    def large_files():
        return {path for path in cluster.directory.glob("node-*/data/lsm/*.sst") if path.stat().st_size > 1 << 20}

    before = large_files()
    assert len(before) >= 3
    split, method = finish(cluster, "split", "table", "--at", "k1000")
    assert method == "handover"
    wait_for(lambda: not shown(cluster, split["id"]).get("formerCopy"), what="the release")
    # Nothing signals that no compaction follows. One would begin within two seconds.
    time.sleep(4)
    assert large_files() == before
