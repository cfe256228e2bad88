"""A restart during a reversed move, and a pause while an owner of a table without a leader is replaced."""

import pytest
from conftest import _running, wait_for
from test_disturbed_moves import MIB, SLOW, differences, read, start_move, write
from test_quorum_recovery import succeed
from test_slices import NODES, logged, moved, restart, total
from test_split import shards, shown, wait_for_end

pytestmark = [pytest.mark.fault, pytest.mark.extended]


@pytest.fixture
def cluster(tmp_path):
    for cluster in _running(tmp_path / "cluster", environment=SLOW):
        cluster.wait_until_risen()
        yield cluster


def test_a_reversal_bypasses_the_log_after_a_restart(cluster):
    succeed(cluster, "table", "create", "table")
    records = write(cluster, 16 * MIB)
    operation, source, _ = start_move(cluster)
    succeed(cluster, "ops", "pause", operation)
    records |= write(cluster, 10 * MIB, seed=2)
    before = moved(cluster)
    succeed(cluster, "ops", "cancel", operation, "--no-wait")
    # The first slice follows a checkpoint, so the restart does not replay the reversal.
    wait_for(lambda: shards(cluster)[0]["group"] == source and moved(cluster) > before + 3 * MIB, 60, "the reversal")
    restart(cluster, *NODES)
    assert wait_for_end(cluster, operation, 120)["step"] == "cancelled"
    assert logged(cluster) < 2 * MIB
    assert not differences(read(cluster), records)


def test_a_pause_stops_the_copy_to_a_new_owner(cluster):
    def received():
        return total(cluster, "kvnode_wal_written_bytes_total", ["node-4"])

    succeed(cluster, "table", "create", "table", "--consistency", "quorum", "--vranges", "2")
    records = write(cluster, 48 * MIB)
    operation = cluster.json("replace", "node-3", "--no-wait")["id"]
    wait_for(lambda: received() > MIB, 60, "the first pages")
    succeed(cluster, "ops", "pause", operation)
    wait_for(lambda: abs(received() - received()) < MIB / 16, 60, "the copy to stop")
    # Less than one range: each may have its own group, and a pause always keeps the next group from starting.
    assert received() < 20 * MIB
    assert not shown(cluster, operation)["finished"]
    succeed(cluster, "ops", "resume", operation, "--no-wait")
    assert wait_for_end(cluster, operation, 120)["step"] == "done"
    assert 48 * MIB < received() < 54 * MIB
    assert not differences(read(cluster), records)
