"""Moves and restores copy records in slices, outside the log. An operation ends as `done` only if the digests of all
running replicas agree, so these tests cover followers too."""

import random
import time

import pytest
from conftest import wait_for
from test_data_backup import BackedUp, text
from test_metrics import value
from test_split import shown, wait_for_end

pytestmark = pytest.mark.fault

RECORDS, SIZE = 256, 4 << 20
#: For tests whose commands must arrive during the copy.
LARGE = 24 << 20
NODES = ("node-1", "node-2", "node-3")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    cluster = BackedUp(tmp_path_factory.mktemp("slices") / "cluster", "--nodes", "3", "--spares", "0")
    # A copy takes about four seconds.
    cluster.environment |= {"KVNODE_COPY_RATE": "1MiB", "KVROUTER_REQUEST_DEADLINE": "30s"}
    try:
        cluster.up()
        yield cluster
    finally:
        cluster.kvctl("playground", "down")


class Table:
    """A table of one shard, and a model of it."""

    def __init__(self, cluster, name, engine, size=SIZE):
        self.cluster, self.name, self.random = cluster, f"{name}-{engine}", random.Random(1)
        cluster.wait_until_caught_up()
        cluster.work("table", "create", self.name, "--engine", engine)
        self.client = cluster.redis(timeout=60)
        self.model = {b"k%03d" % number: self.random.randbytes(size // RECORDS) for number in range(RECORDS)}
        self.model |= {key + b"-count": b"7" for key in self.model}
        records = list(self.model.items())
        for start in range(0, len(records), 32):
            self.client.hset(self.name, mapping=dict(records[start:start + 32]))
        cluster.wait_until_equal()

    def start_move(self):
        [shard] = self.cluster.json("shard", "list", self.name)["shards"]
        operation = self.cluster.json("shard", "move", shard["id"], "--no-wait")["id"]
        reach(self.cluster, operation, 1)
        return operation

    def change(self):
        """Deletes, overwrites and increments on both sides of the cursor."""
        for _ in range(10):
            deleted, written, counted = (b"k%03d" % number for number in self.random.sample(range(RECORDS), 3))
            assert self.client.hdel(self.name, deleted) == (self.model.pop(deleted, None) is not None)
            self.client.hset(self.name, written, b"new")
            self.model[written] = b"new"
            count = int(self.model[counted + b"-count"]) + 1
            assert self.client.hincrby(self.name, counted + b"-count") == count
            self.model[counted + b"-count"] = b"%d" % count

    def follower(self):
        leader = self.cluster.group_of(self.name)["leader"]
        return next(node for node in NODES if node != leader)

    def start_restore(self):
        moment = text(int(time.time() * 1000))
        self.cluster.store_everything(self.name)
        return self.cluster.json("table", "restore", self.name, "--at", moment,
                                 "--as", self.name + "-copy", "--no-wait")["id"]

    def check(self, operation, step="done", suffix=""):
        assert wait_for_end(self.cluster, operation, 120)["step"] == step
        self.compare(suffix)

    def read_from(self, node):
        def leads():
            group = self.cluster.group_of(self.name)
            if group["leader"] != node:
                self.cluster.kvctl("group", "transfer-leader", group["id"], node, "--wait")
            return group["leader"] == node
        wait_for(leads, 60, f"{node} to lead")
        self.compare()

    def compare(self, suffix=""):
        stored = self.cluster.records(self.name + suffix)
        assert not [key for key in stored | self.model if stored.get(key) != self.model.get(key)]


def reach(cluster, operation, count):
    wait_for(lambda: (one := shown(cluster, operation))["finished"] or (one.get("bytesDone") or 0) >= count,
             60, f"{count} copied bytes")


def total(cluster, metric, nodes=NODES, **labels):
    # Metrics are renewed every second.
    time.sleep(1.2)
    return sum(value(cluster.daemons[node], metric, **labels) or 0 for node in nodes)


def logged(cluster):
    return total(cluster, "kvnode_wal_written_bytes_total") / len(NODES)


def moved(cluster):
    return total(cluster, "kvnode_background_bytes_total", **{"class": "move"})


def restart(cluster, *nodes):
    cluster.keep_away(*nodes)
    for node in nodes:
        cluster.start(node)


def test_a_move_and_the_restore_of_its_backup_bypass_the_log(cluster):
    table = Table(cluster, "plain", "lsm")
    before = logged(cluster)
    operation = table.start_move()
    table.change()
    table.check(operation)
    table.check(table.start_restore(), suffix="-copy")
    assert logged(cluster) - before < SIZE / 2


def test_a_follower_that_missed_a_move_pulls_from_the_former_copy(cluster):
    table = Table(cluster, "absent", "btree")
    operation = table.start_move()
    table.change()
    away = table.follower()
    cluster.keep_away(away)
    reach(cluster, operation, SIZE * 3 // 4)
    table.change()
    table.check(operation)
    cluster.start(away)
    cluster.wait_until_equal(60)
    assert total(cluster, "kvnode_wal_written_bytes_total", [away]) < SIZE / 2
    assert total(cluster, "kvnode_snapshot_bytes_total", [away], direction="received") == 0
    # The move was verified without this replica.
    table.read_from(away)


@pytest.mark.extended
def test_a_move_resumes_after_kills(cluster):
    table = Table(cluster, "kills", "lsm")
    operation = table.start_move()
    table.change()
    restart(cluster, cluster.group_of(table.name)["leader"])
    reach(cluster, operation, SIZE // 2)
    restart(cluster, *NODES)
    cluster.wait_until_caught_up()
    table.change()
    table.check(operation)


@pytest.mark.extended
def test_a_restore_resumes_after_kills(cluster):
    table = Table(cluster, "restored", "btree")
    before = moved(cluster)
    operation = table.start_restore()
    wait_for(lambda: moved(cluster) > before + SIZE / 4, 60, "the first slices")
    restart(cluster, *NODES)
    table.check(operation, suffix="-copy")


@pytest.mark.extended
def test_a_cancel_sends_back_only_new_writes(cluster):
    table = Table(cluster, "cancelled", "lsm", LARGE)
    initial = moved(cluster)
    operation = table.start_move()
    reach(cluster, operation, SIZE // 3)
    cluster.work("ops", "pause", operation)
    table.change()
    wait_for(lambda: moved(cluster) == moved(cluster), what="the pause to stop all replicas")
    before = moved(cluster)
    assert SIZE <= before - initial
    cluster.work("ops", "cancel", operation)
    table.check(operation, "cancelled")
    assert moved(cluster) - before < (before - initial) / 4


@pytest.mark.extended
def test_a_follower_whose_source_is_gone_gets_a_snapshot(cluster):
    table = Table(cluster, "gone", "btree", LARGE)
    operation = table.start_move()
    away = table.follower()
    cluster.keep_away(away)
    # Beyond the slices that the follower may have.
    reach(cluster, operation, (shown(cluster, operation).get("bytesDone") or 0) + SIZE)
    cluster.work("ops", "cancel", operation)
    table.check(operation, "cancelled")
    log = cluster.directory / "logs" / f"{away}.log"
    snapshots = log.read_text().count("snapshot_installed")
    cluster.start(away)
    cluster.wait_until_equal(120)
    assert log.read_text().count("snapshot_installed") > snapshots
    table.check(table.start_move())
