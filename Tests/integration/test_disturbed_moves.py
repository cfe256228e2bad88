"""Moves together with an upgrade, replacements, an absent follower and a revival."""

import random
import time

import pytest
from conftest import BINARIES, _running, wait_for
from harness.releases import COMMITS
from mixed_cluster import MixedCluster
from test_catch_up import MIB, SMALL_LOGS, Absence
from test_quorum_recovery import reconciliation, succeed
from test_resumed_snapshots import logged
from test_slices import reach, total
from test_split import Traffic, shards, shown, wait_for_end

pytestmark = [pytest.mark.fault, pytest.mark.extended]

#: A move copies 1 MiB/s, a replace 8 MiB/s.
SLOW = {"KVNODE_COPY_RATE": "1MiB"}
VALUE_BYTES = 64 << 10


def write(cluster, size, table="table", seed=1):
    generator, client = random.Random(seed), cluster.redis(timeout=60)
    records = {b"b%04d" % number: generator.randbytes(VALUE_BYTES) for number in range(size // VALUE_BYTES)}
    pairs = list(records.items())
    for start in range(0, len(pairs), 16):
        client.hset(table, mapping=dict(pairs[start:start + 16]))
    return records


def read(cluster, table="table"):
    return dict(cluster.redis(timeout=60).hscan_iter(table, count=20))


def differences(stored, expected):
    return [key for key in stored | expected if stored.get(key) != expected.get(key)]


def members(cluster, group):
    """The nodes of a group, its leader last."""
    found = next(one for one in cluster.groups() if one["id"] == group)
    return sorted((one["node"] for one in found["replicas"]), key=lambda node: node == found["leader"])


def lead(cluster, group, node):
    def leads():
        cluster.kvctl("group", "transfer-leader", group, node, "--wait")
        return any(one["id"] == group and one["leader"] == node for one in cluster.groups())
    wait_for(leads, 60, f"{node} to lead group {group}")


def start_move(cluster, to=None):
    """By default to the other one of two groups. Returns the operation, the source and the target."""
    [shard] = shards(cluster)
    operation = cluster.json("shard", "move", shard["id"], "--to", to or 3 - shard["group"], "--no-wait")["id"]
    reach(cluster, operation, MIB)
    return operation, shard["group"], shards(cluster)[0]["group"]


@pytest.fixture
def old_cluster(tmp_path, released):
    cluster = MixedCluster(tmp_path / "cluster", released / "programs")
    cluster.environment |= SLOW | SMALL_LOGS | {"KVNODE_LOG_CHECKPOINT": "8MiB"}
    try:
        cluster.up()
        cluster.wait_until_risen()
        yield cluster
    finally:
        cluster.kvctl("playground", "down")


@pytest.mark.parametrize("released", [one for one in COMMITS if one.startswith("0.3")], indirect=True)
@pytest.mark.parametrize("kind", ["move", "replace"])
def test_an_unfinished_operation_completes_after_an_upgrade(old_cluster, kind):
    cluster = old_cluster
    succeed(cluster, "table", "create", "table")
    records = write(cluster, (24 if kind == "move" else 128) * MIB)
    if kind == "move":
        operation = start_move(cluster)[0]
    else:
        operation = cluster.json("replace", "node-3", "--no-wait")["id"]
        reach(cluster, operation, MIB)
    succeed(cluster, "ops", "pause", operation)
    # All at once: release 0.3 continues the snapshot of a paused replace.
    cluster.keep_away(*cluster.programs())
    cluster.binaries = BINARIES
    cluster.up()
    assert set(cluster.programs().values()) == {BINARIES}
    wait_for(lambda: cluster.json("upgrade", "status")["phase"] == "waiting", 60, "all daemons to be ready")
    succeed(cluster, "ops", "resume", operation, "--no-wait")
    nodes = [name for name in cluster.daemons if name.startswith("node")]
    labels = {"class": "move" if kind == "move" else "repair"}
    wait_for(lambda: total(cluster, "kvnode_background_bytes_total", nodes, **labels) > MIB, 60, "the copy to continue")
    succeed(cluster, "upgrade", "finalize", "--yes")
    assert not shown(cluster, operation)["finished"]
    assert wait_for_end(cluster, operation, 120)["step"] == "done"
    lead(cluster, shards(cluster)[0]["group"], "node-3" if kind == "move" else "node-4")
    assert not differences(read(cluster), records)


@pytest.fixture
def cluster(tmp_path, request):
    flags, environment = request.param
    for cluster in _running(tmp_path / "cluster", *flags, environment=environment):
        cluster.wait_until_risen()
        yield cluster


def with_cluster(*flags, environment):
    return pytest.mark.parametrize("cluster", [(flags, environment)], indirect=True, ids=["cluster"])


@with_cluster(environment=SLOW | SMALL_LOGS)
def test_replicas_of_both_groups_are_replaced_during_a_move(cluster):
    with Traffic(cluster, records=200, pause=0.02) as traffic:
        traffic.kept |= write(cluster, 24 * MIB)
        move, source, target = start_move(cluster)
        replace = cluster.json("replace", "node-3", "--no-wait")["id"]
        wait_for(lambda: "node-4" in members(cluster, source) + members(cluster, target), 60, "a new replica")
        assert shown(cluster, move)["step"] == "copying"
        for operation in (replace, move):
            assert wait_for_end(cluster, operation, 120)["step"] == "done"
        traffic.go_on()
    assert set(members(cluster, source)) == set(members(cluster, target)) == {"node-1", "node-2", "node-4"}
    lead(cluster, target, "node-4")
    traffic.check()


@with_cluster(environment=SMALL_LOGS)
def test_a_follower_that_missed_a_split_catches_up_from_spilled_entries(cluster):
    absence = Absence(cluster)
    cluster.wait_until_caught_up_but(absence.away, 60)
    absence.miss(2 * MIB)
    succeed(cluster, "split", "t", "--at", "0032", "--to", 3 - absence.group, "--wait")
    # Pushes the entries of the split out of the memory of both groups.
    absence.miss(4 * MIB)
    for key in list(absence.records)[:32]:
        absence.records[key] = absence.records[key][::-1]
        absence.client.hset("t", key, absence.records[key])
    cluster.start(absence.away)
    cluster.wait_until_equal(60)
    assert total(cluster, "kvnode_log_spill_read_bytes_total", absence.peers) > 4 * MIB
    assert total(cluster, "kvnode_snapshot_bytes_total", [absence.away], direction="received") == 0
    for group in (1, 2):
        lead(cluster, group, absence.away)
    assert not differences(read(cluster, "t"), absence.records)


@with_cluster("--nodes", "6", "--spares", "0", "--groups", "1", environment=SLOW | {"KVCONTROLLERD_NODE_DOWN_AFTER": "2s"})
@pytest.mark.real_timers
def test_a_source_is_revived_without_its_fence(cluster):
    succeed(cluster, "table", "create", "table")
    old = write(cluster, 12 * MIB)
    cluster.wait_until_equal()
    survivor, *lost = members(cluster, shards(cluster)[0]["group"])
    cluster.keep_away(survivor)
    new = write(cluster, 12 * MIB, seed=2)
    operation, source, target = start_move(cluster, "new")
    succeed(cluster, "ops", "pause", operation)
    succeed(cluster, "record", "put", "table", "during", "the move")
    assert not set(lost) & set(members(cluster, target))
    cluster.kill(*lost)
    cluster.kvctl("playground", "start", survivor, "--timeout", "1s")
    wait_for(lambda: succeed(cluster, "group", "unsafe-recover", source, "--yes", "--wait"), 60)
    wait_for(lambda: reconciliation(cluster)["finished"], 60, "the end of the reconciliation")
    succeed(cluster, "ops", "resume", operation, "--no-wait")
    assert wait_for_end(cluster, operation, 120)["step"] == "done"
    stored = read(cluster)
    written = stored.pop(b"during", None)
    assert written == b"the move"
    # What the target had copied survives. The rest is as the revived replica had it.
    copied = sum(stored.get(key) == new[key] for key in new)
    assert copied >= MIB // VALUE_BYTES
    assert not differences(stored, old | dict(list(new.items())[:copied]))


@with_cluster("--nodes", "6", "--spares", "0", "--groups", "1",
              environment=SLOW | {"KVCONTROLLERD_NODE_DOWN_AFTER": "2s"})
@pytest.mark.real_timers
def test_replicas_end_equal_if_one_had_copied_what_the_source_lost(cluster):
    succeed(cluster, "config", "set", "repair", "off")
    succeed(cluster, "table", "create", "table", "--engine", "lsm")
    old = write(cluster, 8 * MIB)
    cluster.wait_until_equal()
    survivor, *lost = members(cluster, shards(cluster)[0]["group"])
    cluster.keep_away(survivor)
    new = write(cluster, 8 * MIB, seed=2)
    operation, source, target = start_move(cluster, "new")
    *behind, ahead = members(cluster, target)
    assert not set(lost) & {*behind, ahead}
    # The leader ingests slices that it cannot commit, and then forgets that it has them.
    cluster.kill(*behind)
    time.sleep(2)
    succeed(cluster, "ops", "pause", operation)
    cluster.kill(ahead, *lost)
    for node in [survivor, *behind, ahead]:
        cluster.kvctl("playground", "start", node, "--timeout", "1s")
    wait_for(lambda: succeed(cluster, "group", "unsafe-recover", source, "--yes", "--wait"), 60)
    wait_for(lambda: reconciliation(cluster)["finished"], 60, "the end of the reconciliation")
    succeed(cluster, "ops", "resume", operation, "--no-wait")
    for event in ("copying the remaining records through the Raft log", "receiving a snapshot"):
        wait_for(lambda event=event: any(logged(cluster, node, event) for node in [ahead, *behind]), 60, event)
        cluster.kill(ahead, *behind)
        for node in [ahead, *behind]:
            cluster.kvctl("playground", "start", node, "--timeout", "1s")

    def has_stopped():
        entry = shown(cluster, operation)
        return entry if entry["finished"] or entry["paused"] else None
    entry = wait_for(has_stopped, 120, "the end of the move")
    assert entry["step"] == "done", entry
    stored = read(cluster)
    assert all(stored[key] in (old[key], new[key]) for key in new)
    for node in [ahead, *behind]:
        lead(cluster, target, node)
        assert not differences(read(cluster), stored), node
