"""A snapshot that arrives while a reader keeps a B+ tree from reusing its free pages."""

import ctypes
import shutil
import time
from contextlib import contextmanager
from pathlib import Path

import pytest
import test_resumed_snapshots as snapshots
from conftest import wait_for
from test_resumed_snapshots import MIB, MORE_THAN_THE_LOG_FREES, leave_behind, logged

pytestmark = [pytest.mark.fault, pytest.mark.extended]

cluster = snapshots.cluster

MDB_RDONLY = 0x20000


@contextmanager
def reading(directory):
    """Holds a read transaction on the tree, as the view of a backup or a scrub does."""
    lmdb, environment, transaction = ctypes.CDLL("liblmdb.so.0"), ctypes.c_void_p(), ctypes.c_void_p()
    assert lmdb.mdb_env_create(ctypes.byref(environment)) == 0
    try:
        assert lmdb.mdb_env_set_maxreaders(environment, 1024) == 0
        assert lmdb.mdb_env_open(environment, bytes(directory), MDB_RDONLY, 0o640) == 0
        assert lmdb.mdb_txn_begin(environment, None, MDB_RDONLY, ctypes.byref(transaction)) == 0
        yield
    finally:
        lmdb.mdb_txn_abort(transaction)
        lmdb.mdb_env_close(environment)


def test_a_copy_waits_for_the_reader_instead_of_filling_the_disk(small_disk, cluster):
    # The copy fits only into the pages of the old records.
    table, node, ballast = leave_behind(cluster, small_disk, "BTREE", held=MORE_THAN_THE_LOG_FREES, written=220)
    [tree] = Path(cluster.daemons[node]["data"][0]).glob("*/data.mdb")
    free = []
    with reading(tree.parent):
        cluster.start(node)
        wait_for(lambda: logged(cluster, node, "dropping the replica's outdated records"), 60, "the drop")
        for _ in range(400):
            free.append(shutil.disk_usage(ballast).free)
            time.sleep(0.05)
        assert not logged(cluster, node, "snapshot_installed"), "the reader has pinned nothing"
    assert min(free) > 4 * MIB
    wait_for(lambda: logged(cluster, node, "snapshot_installed"), 120, "the snapshot")
    table.check(node)
