"""A flush that does not fit on a full disk leaves the reserve to the drop or removal that frees space."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest
from conftest import _running, wait_for
from test_storage import follower_of, table_bytes

pytestmark = pytest.mark.fault


@pytest.fixture
def cluster(tmp_path):
    yield from _running(tmp_path / "cluster", "--nodes", "4", "--spares", "1", "--groups", "1")


def write(client, megabytes):
    for _ in range(megabytes):
        client.hset("dropped", os.urandom(8), os.urandom(1 << 20))


def fill_the_memtable(cluster, directory, written):
    """Writes until 22 MiB are unflushed, in addition to `written` MiB so far. A checkpoint may intervene."""
    client = cluster.redis(timeout=30)
    for _ in range(10):
        missing = 22 - (written - (table_bytes(directory) >> 20))
        if missing <= 0:
            return
        write(client, missing)
        written += missing
        cluster.wait_until_equal()
    pytest.fail("the node keeps flushing its memtable")


def shrink_to_its_files(directory):
    """Takes all free space at once, and that of the first reserve, as another program would."""
    (directory / "reserve").unlink()

    def shrink():
        size = shutil.disk_usage(directory).used + (64 << 10)
        # It fails if the node has written more than that in between.
        return subprocess.run(["mount", "-o", f"remount,size={size}", directory], check=False).returncode == 0

    wait_for(shrink, what="a smaller file system")


@pytest.mark.parametrize("remedy", ["drop", "replace"])
@pytest.mark.extended_cases("replace")
def test_unflushed_records_larger_than_the_reserve(cluster, small_disk, remedy):
    client = cluster.redis(timeout=30)
    client.execute_command("KV.CREATE", "dropped", "ENGINE", "LSM")
    write(client, 32)
    cluster.wait_until_equal()
    victim = follower_of(cluster, "dropped")
    directory = Path(cluster.daemons[victim]["data"][0])
    cluster.down()
    # So large that the node has full-size reserves, and no reason for an early checkpoint.
    small_disk(directory, "16g")
    cluster.up()
    reserve = directory / "reserve"
    wait_for(lambda: reserve.exists() and reserve.stat().st_blocks * 512 == 128 << 20, what="the reserves")
    fill_the_memtable(cluster, directory, written=32)
    shrink_to_its_files(directory)
    wait_for(lambda: "RK022" in cluster.kvctl("doctor").stdout, what="a report of the full disk")

    if remedy == "drop":
        cluster.redis(timeout=30).execute_command("KV.DROP", "dropped")
    else:
        replaced = cluster.kvctl("replace", victim, "--wait")
        assert replaced.returncode == 0, replaced.stdout + replaced.stderr
    wait_for(lambda: table_bytes(directory) < 1 << 20, what="the deletion of the table's files")
