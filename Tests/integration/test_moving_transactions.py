"""Transactions and reads that need many records, or large ones, of a shard whose copy has not reached them."""

import time

import pytest
import redis
from conftest import _running, wait_for
from tallies import Tallies
from test_backup import metrics
from test_node_commands import do

LARGE = bytes(1 << 20)
#: The first ones may be copied before the copy rests.
KEYS = [f"{{one}}{number:03}" for number in range(100)]


def begin_move(cluster, table):
    """Answers the operation, whose copy rests."""
    [shard] = cluster.json("shard", "list", table)["shards"]
    target = next(one["id"] for one in cluster.groups() if one["id"] != shard["group"])
    operation = cluster.json("shard", "move", shard["id"], "--to", target, "--no-wait")["id"]
    wait_for(lambda: cluster.json("ops", "show", operation)["step"] == "copying", what="the copy")
    do(cluster, "ops", "pause", operation)
    return operation


@pytest.fixture
def cluster(tmp_path):
    yield from _running(tmp_path / "cluster", "--nodes", "3", "--spares", "0", environment={
        "KVNODE_COPY_RATE": "64KiB", "KVROUTER_REQUEST_DEADLINE": "30s"})


@pytest.fixture(autouse=True)
def risen(cluster):
    cluster.wait_until_risen()


def dropped_messages(cluster):
    return [metrics(cluster, f"node-{number}", "kvnode_peer_send_failures") for number in (1, 2, 3)]


def test_large_records_count_as_in_a_shard_at_rest(cluster):
    client = cluster.redis(timeout=40)
    for key in KEYS:
        client.set(key, LARGE)
    operation = begin_move(cluster, "_keys")
    before = dropped_messages(cluster)
    assert all(before)

    def read(keys):
        pipeline = client.pipeline()
        for key in keys:
            pipeline.setnx(key, "new")
        return pipeline.execute()

    assert read(KEYS[-16:]) == [False] * 16
    with pytest.raises(redis.ResponseError, match="TOOLARGE"):
        read(KEYS)

    pipeline = client.pipeline()
    pipeline.watch(*KEYS[50:70])
    pipeline.multi()
    assert pipeline.incr("{one}count").execute() == [1]

    assert client.exists(*KEYS) == len(KEYS)
    for key in KEYS:
        client.set(key, "small")
    assert read(KEYS) == [False] * len(KEYS)
    assert dropped_messages(cluster) == before
    assert cluster.json("ops", "show", operation)["step"] == "copying"


def test_what_is_overwritten_does_not_count(cluster):
    client, keys = cluster.redis(timeout=40), KEYS[:24]
    do(cluster, "table", "create", "large")
    for key in keys:
        client.hset("large", key, LARGE)
    begin_move(cluster, "large")
    pipeline = client.pipeline()
    for key in keys[:-1]:
        pipeline.execute_command("KV.PUT", "large", key, "small")
    for key in keys:
        pipeline.hstrlen("large", key)
    assert pipeline.execute()[-24:] == [5] * 23 + [len(LARGE)]


@pytest.mark.fault
def test_no_step_is_lost_while_leaders_change(cluster):
    tallies = Tallies(cluster, "tallies", seed=1, threads=3, pause=0.2)
    operation = begin_move(cluster, "tallies")

    def go_on():
        before = tallies.succeeded()
        wait_for(lambda: tallies.succeeded() >= before + 4, 60, "more transactions")

    with tallies:
        for node in ("node-1", "node-2", "node-3"):
            go_on()
            if (group := cluster.group_of("tallies"))["leader"] != node:
                do(cluster, "group", "transfer-leader", group["id"], node, "--wait")
        # It has a replica of the former owner too.
        cluster.keep_away("node-1")
        go_on()
        cluster.start("node-1")
        assert cluster.json("ops", "show", operation)["step"] == "copying"
        do(cluster, "ops", "resume", operation)
        wait_for(lambda: cluster.json("ops", "show", operation)["finished"], 60, "the move")
    tallies.check()
    assert all("UNKNOWN" in error for error in tallies.errors), tallies.errors


def test_a_record_is_logged_once_however_often_it_is_fetched(cluster):
    client = cluster.redis(timeout=40)
    client.execute_command("KV.CREATE", "large")
    for key in KEYS[:16]:
        client.hset("large", key, LARGE)
    begin_move(cluster, "large")
    for _ in range(40):
        assert not client.hsetnx("large", KEYS[15], "new")
    # Metrics are renewed every second.
    time.sleep(1.2)
    assert 0 < sum(metrics(cluster, "node-1", "kvnode_wal_written_bytes_total").values()) < 36 * len(LARGE)
