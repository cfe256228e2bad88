"""A snapshot that is larger than its leader believes."""

import shutil

import pytest
import test_resumed_snapshots as snapshots
from conftest import wait_for
from test_resumed_snapshots import MIB, MORE_THAN_THE_LOG_FREES, leave_behind, logged

pytestmark = [pytest.mark.fault, pytest.mark.extended]

cluster = snapshots.cluster


def test_a_copy_of_unknown_size_leaves_room_to_drop_the_old_records(small_disk, cluster):
    table, node, ballast = leave_behind(cluster, small_disk, "BTREE", held=MORE_THAN_THE_LOG_FREES, written=16)
    # A new leader knows the size of a B-tree group only after it has scanned it.
    leader = cluster.group_of("t")["leader"]
    cluster.kill(leader)
    cluster.start(node)
    wait_for(lambda: logged(cluster, node, "receiving a snapshot"), what="the start of the copy")
    cluster.start(leader)
    free = []

    def is_installed():
        free.append(shutil.disk_usage(ballast).free)
        return logged(cluster, node, "snapshot_installed")

    wait_for(is_installed, 60, "the snapshot")
    assert min(free) > 4 * MIB
    table.check(node)
