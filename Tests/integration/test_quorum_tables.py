"""Tables without a leader on real processes: kills and frozen nodes, and what each level promises then."""

import os
import random
import shutil
import time
from pathlib import Path

import pytest
import redis
from conftest import _running, wait_for
from test_backup import metrics
from test_faults import wait_for_progress
from workload import Inserts, Workload

NODES = ["node-1", "node-2", "node-3"]


@pytest.fixture
def client(cluster):
    cluster.wait_until_risen()
    with cluster.redis(timeout=20) as connection:
        yield connection


def test_a_table_without_a_leader(cluster, client):
    created = cluster.kvctl("table", "create", "carts", "--consistency", "quorum", "--vranges", "8")
    assert created.returncode == 0, created.stderr
    assert client.hset("carts", mapping={"a": 1, "b": 2}) == 2 and client.hset("carts", "a", 3) == 0
    assert client.hget("carts", "a") == b"3" and client.hdel("carts", "b", "c") == 1
    sequencer = client.execute_command("KV.PUT", "carts", "d", "4")
    assert client.execute_command("KV.GET", "carts", "d") == [b"4", sequencer]
    assert client.hgetall("carts") == {b"a": b"3", b"d": b"4"} and client.hlen("carts") == 2
    with pytest.raises(redis.ResponseError, match="not supported on a quorum table"):
        client.hincrby("carts", "a", 1)
    assert client.delete("carts") == 1 and client.hget("carts", "a") is None


def test_both_of_two_writes_are_kept(client):
    execute = client.execute_command
    execute("KV.CREATE", "kept", "CONSISTENCY", "QUORUM", "CONFLICTS", "KEEP", "VRANGES", "4")
    execute("KV.PUT", "kept", "k", "tea")
    execute("KV.PUT", "kept", "k", "milk")
    values, context = execute("KV.GET", "kept", "k")
    assert sorted(values) == [b"milk", b"tea"]
    execute("KV.PUT", "kept", "k", "both", "CONTEXT", context)
    values, context = execute("KV.GET", "kept", "k")
    assert values == [b"both"]
    execute("KV.DEL", "kept", "k", "CONTEXT", context)
    assert execute("KV.GET", "kept", "k") is None
    client.delete("kept")


def test_kvctl_shows_and_replaces_what_is_kept(cluster, client):
    client.execute_command("KV.CREATE", "kept-kvctl", "CONSISTENCY", "QUORUM", "CONFLICTS", "KEEP", "VRANGES", "2")
    for value in ("tea", "milk"):
        cluster.json("record", "put", "kept-kvctl", "k", value)
    shown = cluster.kvctl("record", "get", "kept-kvctl", "k")
    assert shown.returncode == 0 and sorted(shown.stdout.split()) == ["milk", "tea"], shown
    cluster.json("record", "put", "kept-kvctl", "k", "both", "--replaces", shown.stderr.split()[-1])
    record = cluster.json("record", "get", "kept-kvctl", "k")
    assert record["values"] == [{"value": "both"}]
    assert cluster.json("record", "delete", "kept-kvctl", "k", "--replaces", record["context"]) == {"deleted": True}
    assert cluster.kvctl("record", "get", "kept-kvctl", "k").returncode == 1
    client.delete("kept-kvctl")


@pytest.mark.extended
def test_load_and_records_are_counted(cluster, client):
    client.execute_command("KV.CREATE", "counted", "CONSISTENCY", "QUORUM", "VRANGES", "2")
    client.hset("counted", mapping={number: "v" for number in range(30)})
    client.hdel("counted", *range(20))

    def shard():
        for _ in range(200):
            client.hset("counted", "hot", "v")
            client.hget("counted", "hot")
        return next((one for one in cluster.json("load", "top", "--once", "--limit", "1000")["shards"]
                     if one["table"] == "counted" and one.get("hottest") == "hot"), None)
    counted = wait_for(shard, 60, "the hot key")
    assert counted["reads"] > 0 and counted["writes"] > 0, counted
    wait_for(lambda: sum(one.get("records") or 0 for one in cluster.json("shard", "list", "counted")["shards"]) == 11, 60,
             "records without the deleted ones")
    client.delete("counted")


def test_an_export_is_a_copy_to_come_back_to(cluster, client, tmp_path):
    def create(name):
        made = cluster.kvctl("table", "create", name, "--consistency", "quorum", "--vranges", "8")
        assert made.returncode == 0, made.stderr
    create("kept-copy")
    client.hset("kept-copy", mapping={f"key {number}": number for number in range(3_000)})
    client.hdel("kept-copy", *[f"key {number}" for number in range(0, 3_000, 3)])
    before = client.hgetall("kept-copy")
    assert len(before) == 2_000
    file = tmp_path / "copy.jsonl.zst"
    exported = cluster.kvctl("table", "export", "kept-copy", file)
    assert exported.returncode == 0 and exported.stdout.startswith("2,000 records"), exported
    assert cluster.kvctl("table", "drop", "kept-copy", "--yes").returncode == 0
    create("kept-copy")
    imported = cluster.kvctl("table", "import", "kept-copy", file)
    assert imported.returncode == 0, imported.stderr
    assert client.hgetall("kept-copy") == before
    expiring = tmp_path / "expiring.csv"
    expiring.write_text("key,value,ends\nlasts,1,\nexpires,2,4102444800000\n")
    refused = cluster.kvctl("table", "import", "kept-copy", expiring, "--ttl", "ends")
    assert refused.returncode == 7 and "line 3" in refused.stderr and client.hget("kept-copy", "lasts") is None, refused


@pytest.mark.long
@pytest.mark.fault
def test_reads_and_writes_go_on_without_any_one_node(fresh_cluster):
    """Nothing waits for an election; what was acknowledged is seen by all that begins later."""
    cluster = fresh_cluster
    cluster.wait_until_risen()
    for table in ("register", "inserts"):
        cluster.redis().execute_command("KV.CREATE", table, "CONSISTENCY", "QUORUM", "VRANGES", "8")
    generator = random.Random(3)
    with Workload(cluster, "register", keys=6) as workload, Inserts(cluster, "inserts") as inserts:
        for victim in NODES:
            wait_for_progress(workload, inserts)
            cluster.kill(victim)
            wait_for_progress(workload, inserts)
            cluster.start(victim)
            frozen = generator.choice([node for node in NODES if node != victim])
            wait_for_progress(workload, inserts)
            cluster.pause(frozen)
            wait_for_progress(workload, inserts)
            cluster.resume(frozen)
    workload.check()
    inserts.check()


@pytest.mark.long
@pytest.mark.fault
def test_what_was_deleted_while_a_node_was_away_stays_deleted(fresh_cluster):
    cluster = fresh_cluster
    cluster.wait_until_risen()
    client = cluster.redis(timeout=20)
    client.execute_command("KV.CREATE", "t", "CONSISTENCY", "QUORUM", "VRANGES", "4")
    client.hset("t", mapping={f"key {number}": "v" for number in range(200)})
    for away in NODES:
        cluster.keep_away(away)
        client.hdel("t", *[f"key {number}" for number in range(100)])
        client.hset("t", mapping={f"key {number}": away for number in range(100, 200)})
        cluster.start(away)
        wait_for(lambda: cluster.kvctl("status").returncode == 0, what="all nodes")
        assert client.hlen("t") == 100
        assert set(client.hvals("t")) == {away.encode()}
        assert client.hmget("t", [f"key {number}" for number in range(100)]) == [None] * 100


@pytest.fixture
def three_nodes(tmp_path):
    yield from _running(tmp_path / "cluster", "--nodes", "3", "--spares", "0")


@pytest.mark.long
@pytest.mark.fault
def test_full_disks_are_named_and_keys_stay_readable(small_disk, three_nodes):
    cluster = three_nodes
    cluster.wait_until_risen()
    client = cluster.redis(timeout=20)
    client.execute_command("KV.CREATE", "t", "CONSISTENCY", "QUORUM", "VRANGES", "2")
    client.hset("t", "k", 1)
    for node in NODES[:2]:
        disk = Path(cluster.daemons[node]["data"][0])
        cluster.kill(node)
        small_disk(disk, "400m")
        cluster.start(node)
        # Too little for clients, enough for copies.
        with open(disk / "ballast", "wb") as ballast:
            os.posix_fallocate(ballast.fileno(), 0, shutil.disk_usage(disk).free - (18 << 20))

    def is_refused():
        try:
            client.hset("t", "k", 2)
        except redis.ResponseError as error:
            return str(error).startswith("UNKNOWN") and "is full" in str(error)
    wait_for(is_refused, what="an answer that names the disk")
    assert [client.hget("t", "k") for _ in range(6)] == [b"2"] * 6


@pytest.fixture
def five_nodes(tmp_path):
    yield from _running(tmp_path / "cluster", "--nodes", "5", "--spares", "0")


def kept(cluster):
    """How many writes substitutes keep for owners."""
    return metrics(cluster, "controller-1", "kvcontroller_kept_writes")["kvcontroller_kept_writes"]


def awaited(cluster):
    """For how many shards owners are still to be compared."""
    return sum(metrics(cluster, "controller-1", "kvcontroller_awaited_shards").values())


def owners(cluster, table):
    """Of each shard."""
    holders = {group["id"]: [replica["node"] for replica in group["replicas"] if replica["role"] == "owner"]
               for group in cluster.groups()}
    return [holders[shard["group"]] for shard in cluster.json("table", "describe", table)["shards"]]


def all_records(client, table):
    """Of too few owners nothing is answered, and a command may come too early."""
    return wait_for(lambda: client.hgetall(table), 20, "the records")


@pytest.mark.long
@pytest.mark.fault
def test_a_sloppy_table_takes_writes_while_two_of_three_owners_are_gone(five_nodes):
    cluster = five_nodes
    cluster.wait_until_risen()
    client = cluster.redis(timeout=20)
    client.execute_command("KV.CREATE", "loose", "CONSISTENCY", "QUORUM", "SLOPPY", "VRANGES", "2")
    # One of the two other nodes stays free for the next owner.
    wait_for(lambda: all("substitute" in {replica["role"] for replica in group["replicas"]}
                         for group in cluster.groups() if group.get("leaderless")), what="a substitute of each group")
    written = {b"key %d" % number: b"before" for number in range(300)}
    client.hset("loose", mapping=written)
    away = owners(cluster, "loose")[0][:2]
    cluster.kill(*away)
    # A substitute that has just come is still to be opened. From then on nothing fails.
    wait_for(lambda: [client.hset("loose", f"key {number}", number) for number in range(100, 120)], what="the substitutes")
    for number in range(100, 600):
        written[b"key %d" % number] = b"%d" % number
        client.hset("loose", f"key {number}", number)
    assert client.hdel("loose", *[b"key %d" % number for number in range(50)]) == 50
    for number in range(50):
        del written[b"key %d" % number]
    wait_for(lambda: kept(cluster) > 0, what="kept writes")
    for owner in away:
        cluster.start(owner)
    # Until they have said what they lack.
    time.sleep(2)
    wait_for(lambda: kept(cluster) == awaited(cluster) == 0 and cluster.kvctl("doctor").returncode == 0, 58, "the owners' records")
    # Each owner has them all: it is left with a substitute that keeps nothing.
    last, *others = owners(cluster, "loose")[0]
    cluster.kill(*others)
    assert all_records(client, "loose") == written, last
