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


def shrink_to_its_files(directory):
    """Takes all free space at once, and that of the first reserve, as another program would."""
    (directory / "reserve").unlink()
    used = shutil.disk_usage(directory).used
    # The node may write a little in between.
    subprocess.run(["mount", "-o", f"remount,size={used + (64 << 10)}", directory], check=True)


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
    client = cluster.redis(timeout=30)
    write(client, 22)
    cluster.wait_until_equal()
    assert 32 << 20 < table_bytes(directory) < 34 << 20
    shrink_to_its_files(directory)
    wait_for(lambda: "RK022" in cluster.kvctl("doctor").stdout, what="a report of the full disk")

    if remedy == "drop":
        client.execute_command("KV.DROP", "dropped")
    else:
        replaced = cluster.kvctl("replace", victim, "--wait")
        assert replaced.returncode == 0, replaced.stdout + replaced.stderr
    wait_for(lambda: table_bytes(directory) < 1 << 20, what="the deletion of the table's files")
