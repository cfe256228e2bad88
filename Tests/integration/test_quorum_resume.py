"""The copy to a new owner of a quorum table resumes after its nodes are killed."""

import pytest
from conftest import _running, wait_for
from test_disturbed_moves import MIB, SLOW, differences, read, write
from test_quorum_recovery import succeed
from test_slices import NODES, restart, total
from test_split import wait_for_end

pytestmark = [pytest.mark.fault, pytest.mark.extended]


@pytest.fixture
def cluster(tmp_path):
    yield from _running(tmp_path / "cluster", environment=SLOW)


def test_stored_pages_are_not_sent_again(cluster):
    def received():
        """Since the new owner's last start."""
        return total(cluster, "kvnode_wal_written_bytes_total", ["node-4"])

    cluster.wait_until_risen()
    succeed(cluster, "table", "create", "table", "--consistency", "quorum", "--vranges", "2")
    records = write(cluster, 48 * MIB)
    operation = cluster.json("replace", "node-3", "--no-wait")["id"]
    wait_for(lambda: received() > 12 * MIB, 120, "a quarter of the copy")
    before = received()
    assert before < 44 * MIB, "the copy ended before the kill"
    # All at once, so that no process remembers the progress.
    restart(cluster, "node-4", *NODES)
    assert wait_for_end(cluster, operation, 180)["step"] == "done"
    after = received()
    assert MIB < after < 56 * MIB - before, (before, after)
    assert not differences(read(cluster), records)
