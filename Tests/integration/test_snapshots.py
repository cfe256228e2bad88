"""Snapshots of a group that clients go on writing to."""

import json
import random

import pytest
from conftest import BINARIES, Cluster, _running, wait_for

SLOW_COPIES = {"KVNODE_LOG_CHECKPOINT": "4MiB", "KVNODE_LOG_RETAIN": "0", "KVNODE_COPY_RATE": "8MiB"}


@pytest.fixture
def cluster(tmp_path):
    yield from _running(tmp_path / "cluster", "--groups", "1", environment=SLOW_COPIES | {"KVNODE_LOG_SPILL": "0"})


class Table:
    """Table `t` with `count` records of 16 KiB, all of which one follower has missed."""

    def __init__(self, cluster, engine, count):
        self.cluster, self.count = cluster, count
        self.random = random.Random(1)
        self.client = cluster.redis(timeout=30)
        self.client.execute_command("KV.CREATE", "t", "ENGINE", engine)
        group = cluster.group_of("t")
        self.lagging = next(replica["node"] for replica in group["replicas"] if replica["node"] != group["leader"])
        cluster.keep_away(self.lagging)
        self.records = {}
        self.written = 0
        for first in range(0, count, 32):
            self.put(range(first, first + 32))

    def put(self, numbers):
        new = {b"%06d" % number: self.random.randbytes(16) * 1024 for number in numbers}
        self.client.hset("t", mapping=new)
        self.records |= new
        self.written += len(new) << 14

    def logged(self, message):
        """The indexes that the follower has logged with it."""
        lines = (self.cluster.directory / "logs" / f"{self.lagging}.log").read_text().split("\n")[:-1]
        return [int(json.loads(line)["index"]) for line in lines if message in line]

    def catch_up(self):
        """Starts the follower, and writes until it has installed a snapshot."""
        self.cluster.start(self.lagging)
        wait_for(lambda: self.logged("receiving a snapshot"), what="the start of a snapshot")
        self.written = 0
        while not self.logged("snapshot_installed"):
            assert self.written < 8 << 30, "the snapshot does not end"
            # The first keys, so that all that is written has to be sent again.
            self.put(self.random.sample(range(512), 32))
            gone = b"%06d" % self.random.randrange(self.count)
            self.client.hdel("t", gone)
            self.records.pop(gone, None)
        self.cluster.wait_until_equal(120)

    def check_follower(self):
        done = self.cluster.kvctl("group", "transfer-leader", self.cluster.group_of("t")["id"], self.lagging, "--wait")
        assert done.returncode == 0, done.stderr
        held = dict(self.client.hscan_iter("t", count=100))
        assert not [key for key in held.keys() | self.records.keys() if held.get(key) != self.records.get(key)]


def test_a_snapshot_takes_in_what_is_written_meanwhile(cluster):
    table = Table(cluster, "LSM", 2048)
    table.catch_up()
    assert table.logged("snapshot_installed")[0] > table.logged("receiving a snapshot")[0]
    table.check_follower()


@pytest.mark.parametrize("engine", ["LSM", "BTREE"])
@pytest.mark.extended
@pytest.mark.timing
def test_one_snapshot_is_enough_beside_more_writes_than_a_leader_keeps(cluster, engine):
    table = Table(cluster, engine, 32768)
    table.catch_up()
    assert table.written > 300 << 20, "too little was written to show it"
    assert len(table.logged("receiving a snapshot")) == 1
    table.check_follower()


def test_doctor_advises_to_wait_for_a_snapshot(cluster):
    table = Table(cluster, "LSM", 2048)
    cluster.start(table.lagging)

    def is_restoring():
        return any(replica["state"] == "restoring" for replica in cluster.group_of("t")["replicas"])
    wait_for(is_restoring, what="a snapshot")
    said = cluster.kvctl("doctor").stdout
    assert f"behind on {table.lagging}" in said and "kvctl cluster wait" in said and "start it" not in said


@pytest.mark.parametrize("older", ["sender", "receiver"])
@pytest.mark.extended_cases("receiver")
def test_snapshots_between_versions(tmp_path, latest_release, older):
    # Spilled log entries would make the snapshot unnecessary.
    no_spill = {"KVNODE_LOG_SPILL": "0"}
    cluster = Cluster(tmp_path / "cluster", "--groups", "1", environment=SLOW_COPIES | no_spill)
    cluster.binaries = latest_release / "programs"
    try:
        cluster.up()
        cluster.wait_until_risen()
        table = Table(cluster, "LSM", 2048)
        cluster.binaries = BINARIES
        if older == "receiver":
            for node in {replica["node"] for replica in cluster.group_of("t")["replicas"]} - {table.lagging}:
                cluster.kill(node)
                cluster.start(node)
            cluster.binaries = latest_release / "programs"
        table.catch_up()
        begun, installed = table.logged("receiving a snapshot")[0], table.logged("snapshot_installed")[0]
        assert installed > begun
        table.check_follower()
    finally:
        cluster.down()
