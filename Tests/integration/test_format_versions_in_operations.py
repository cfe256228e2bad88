"""Without a fault, no operation costs a write or a read, at any consistency level and on any kind of table."""

import os

import pytest
import redis
from conftest import _running, wait_for
from mixed_levels import EVENTUAL, LED, STRICT, Kind, MixedLevels
from test_moving_transactions import begin_move
from test_node_commands import do


@pytest.fixture
def cluster(tmp_path):
    for cluster in _running(tmp_path / "cluster", environment={"KVNODE_COPY_RATE": "1MiB"}):
        cluster.wait_until_risen()
        do(cluster, "config", "set", "release.after", "1s")
        yield cluster


def first_shard(cluster, table):
    return cluster.json("shard", "list", table)["shards"][0]["id"]


@pytest.mark.real_syncs
def test_every_level_and_table_kind_through_every_operation(cluster):
    with MixedLevels(cluster, LED | STRICT | EVENTUAL, seed=1, threads=8, pause=0.01) as clients:
        wait_for(lambda: clients.succeeded() > 200, what="writes")
        for table, kind in LED.items():
            place = ["--at", "500"]
            if "HASH" in kind.options:
                # It starts with one shard per virtual range.
                do(cluster, "shard", "merge", first_shard(cluster, table), "--wait")
                place = ["--shard", first_shard(cluster, table)]
            for _ in range(3):
                do(cluster, "split", table, *place, "--to", "none", "--wait")
                do(cluster, "shard", "merge", first_shard(cluster, table), "--wait")
            do(cluster, "shard", "move", first_shard(cluster, table), "--wait")
        group = cluster.group_of("mixed-lsm")
        follower = next(one["node"] for one in group["replicas"] if one["node"] != group["leader"])
        do(cluster, "group", "transfer-leader", group["id"], follower, "--wait")
        do(cluster, "replace", "node-1", "--wait")
    assert not clients.errors
    clients.check()


@pytest.mark.real_syncs
def test_splits_and_merges_lose_no_write_that_the_leader_acknowledged_alone(cluster):
    kinds = {"events": Kind("", writes=("ACKS LEADER",), reads=("STALE 1h",))}
    with MixedLevels(cluster, kinds, seed=1, threads=12, pause=0.001) as clients:
        shard = first_shard(cluster, "events")
        for _ in range(25):
            do(cluster, "split", "events", "--at", "500", "--to", "none", "--wait")
            do(cluster, "shard", "merge", shard, "--wait")
    assert not clients.errors and any(write.by_leader_alone for write in clients.writes)
    clients.check()


def test_the_leader_answers_stale_reads_of_keys_that_are_not_copied_yet(cluster):
    client = cluster.redis()
    client.execute_command("KV.CREATE", "big")
    client.hset("big", mapping={number: os.urandom(100_000) for number in range(200)} | {"z": "last"})
    begin_move(cluster, "big")
    for _ in range(3):
        assert client.execute_command("KV.GET", "big", "z", "STALE", "1h")[::2] == [b"last", 0]
        assert client.execute_command("KV.GET", "big", "y", "STALE", "1h") == [None, None, 0]


def test_renamenx_does_not_see_two_keys_that_never_exist_together(cluster):
    """During a move, the read of a key that is not copied yet takes longer than that of another."""
    client = cluster.redis()
    client.mset({number: os.urandom(100_000) for number in range(200)})
    begin_move(cluster, "_keys")
    mover, renamer = (client.connection_pool.make_connection() for _ in range(2))
    for number in range(200):
        source, target = f"source:{number}", f"target:{number}"
        client.set(target, 1)
        mover.send_packed_command(mover.pack_commands([("MULTI",), ("DEL", target), ("INCR", source), ("EXEC",)]))
        renamer.send_command("RENAMENX", source, target)
        assert [mover.read_response() for _ in range(4)][-1] == [1, 1]
        try:
            assert renamer.read_response() == 1
        except redis.ResponseError as error:
            assert str(error) == "no such key"
