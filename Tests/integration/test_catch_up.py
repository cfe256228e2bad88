"""A follower that returns gets the log entries that it missed from its peers' disks, not a copy of its group."""

import random

import pytest
from conftest import _running, wait_for
from test_metrics import value

MIB = 1 << 20
SMALL_LOGS = {"KVNODE_LOG_CHECKPOINT": "256KiB", "KVNODE_LOG_RETAIN": "0"}


@pytest.fixture
def cluster(tmp_path, request):
    yield from _running(tmp_path / "cluster", "--groups", "1", environment=SMALL_LOGS | getattr(request, "param", {}))


class Absence:
    """Table `t` with 8 MiB on all replicas, of which one follower is then stopped."""

    def __init__(self, cluster):
        self.cluster, self.records, self.random = cluster, {}, random.Random(1)
        cluster.wait_until_risen()
        self.client = cluster.redis(timeout=30)
        self.client.execute_command("KV.CREATE", "t")
        self.write(8 * MIB)
        cluster.wait_until_equal()
        group = cluster.group_of("t")
        self.group = group["id"]
        nodes = [replica["node"] for replica in group["replicas"]]
        self.away = next(node for node in nodes if node != group["leader"])
        self.peers = [node for node in nodes if node != self.away]
        wait_for(lambda: not self.files(), what="no spill files in a healthy group")
        cluster.keep_away(self.away)

    def write(self, size):
        for _ in range(size // (128 << 10)):
            key, content = b"%04d" % len(self.records), self.random.randbytes(128 << 10)
            self.client.hset("t", key, content)
            self.records[key] = content

    def metric(self, node, name, **labels):
        return value(self.cluster.daemons[node], name, **labels) or 0

    def files(self, node="*"):
        return list(self.cluster.directory.glob(f"{node}/data*/spill/*.entries"))

    def miss(self, size):
        """Writes until both peers have spilled nearly all of `size` more bytes."""
        before = {node: self.metric(node, "kvnode_log_spill_bytes") for node in self.peers}
        self.write(size)
        wait_for(lambda: all(self.metric(node, "kvnode_log_spill_bytes") > before[node] + size / 2 for node in self.peers),
                 60, "spilled entries")

    def transfer(self, node):
        def leads():
            self.cluster.kvctl("group", "transfer-leader", self.group, node, "--wait")
            return self.cluster.group_of("t")["leader"] == node
        wait_for(leads, 60, f"the leadership of {node}")

    def end(self):
        """Starts the follower and checks its records. Returns the bytes that it was sent from files and in snapshots."""
        def read():
            return sum(self.metric(node, "kvnode_log_spill_read_bytes_total") for node in self.peers)
        before = read()
        self.cluster.start(self.away)
        self.cluster.wait_until_equal(60)
        sent = read() - before, self.metric(self.away, "kvnode_snapshot_bytes_total", direction="received")
        self.transfer(self.away)
        held = dict(self.client.hscan_iter("t", count=10))
        assert not [key for key in held.keys() | self.records.keys() if held.get(key) != self.records.get(key)]
        wait_for(lambda: not self.files(), what="the removal of the spill files")
        return sent


def test_a_returning_follower_receives_what_it_missed(cluster):
    absence = Absence(cluster)
    absence.miss(6 * MIB)
    from_files, from_snapshots = absence.end()
    assert from_snapshots == 0 and 3 * MIB < from_files <= 1.5 * 6 * MIB


@pytest.mark.parametrize("cluster", [{"KVNODE_LOG_CHECKPOINT": "1MiB"}], indirect=True, ids=["1MiB"])
def test_the_entries_survive_a_leader_change_and_restarts(cluster):
    absence = Absence(cluster)
    # More than a segment of the shared log, so that a restart does not find the entries there.
    absence.miss(72 * MIB)
    successor = next(node for node in absence.peers if node != cluster.group_of("t")["leader"])
    cluster.kill(*absence.peers)
    for node in absence.peers:
        cluster.start(node)
    cluster.wait_until_caught_up_but(absence.away, 60)
    absence.transfer(successor)
    absence.miss(4 * MIB)
    from_files, from_snapshots = absence.end()
    assert from_snapshots == 0 and 36 * MIB < from_files <= 1.5 * 76 * MIB


@pytest.mark.extended
def test_a_damaged_file_costs_a_snapshot(cluster):
    absence = Absence(cluster)
    absence.miss(4 * MIB)

    def damage(node):
        try:
            for path in absence.files(node):
                if path.stat().st_size > MIB:
                    with path.open("r+b") as file:
                        file.seek(MIB - 64)
                        return file.write(bytes(64))
        except FileNotFoundError:  # An append renamed it.
            return False
    for node in absence.peers:
        wait_for(lambda node=node: damage(node), what="a file to damage")
    assert absence.end()[1] >= 12 * MIB
    cluster.wait_until_healthy()


@pytest.mark.extended
@pytest.mark.parametrize("cluster", [{"KVNODE_LOG_SPILL": "3MiB"}], indirect=True, ids=["3MiB"])
def test_beyond_the_limit_nothing_is_kept(cluster):
    absence = Absence(cluster)
    absence.miss(2 * MIB)
    absence.write(3 * MIB)
    wait_for(lambda: not absence.files(absence.peers[0]) + absence.files(absence.peers[1]), what="the end of spilling")
    assert absence.end()[1] >= 13 * MIB


@pytest.mark.extended
def test_the_files_go_when_the_absent_replica_is_replaced(cluster):
    absence = Absence(cluster)
    absence.miss(2 * MIB)
    replaced = cluster.kvctl("replace", absence.away, "--wait")
    assert replaced.returncode == 0, replaced.stderr
    wait_for(lambda: not absence.files(), what="the removal of the spill files")
