"""Dropping a table frees its space, also when the disks of all its replicas are full."""

import os
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

import pytest
import redis
from conftest import _running, fill_up, wait_for

pytestmark = pytest.mark.fault


@pytest.fixture
def cluster(tmp_path, small_disk):
    for cluster in _running(tmp_path / "cluster", "--nodes", "3", "--spares", "0"):
        cluster.wait_until_risen()
        directories = disks(cluster)
        cluster.down()
        for directory in directories:
            small_disk(directory, "420m")
            (directory / "other-files").write_bytes(bytes(120 << 20))
        cluster.up()
        yield cluster


def disks(cluster):
    return [Path(node["data"][0]) for node in cluster.info["nodes"]]


def has_room(directory):
    free = shutil.disk_usage(directory).free >> 20
    assert free > 100, subprocess.run(
        ["du", "-am", "--threshold=1M", "."], cwd=directory, capture_output=True, text=True, check=False).stdout
    return True


def take_every_byte(directory):
    """Also what compactions free, and what the node gives up when it notices."""
    def has_taken_the_reserve():
        is_released = not (directory / "reserve").exists()
        fill_up(tempfile.mkdtemp(dir=directory))
        return is_released
    wait_for(has_taken_the_reserve, what="the release of the reserve")


@pytest.mark.parametrize("engine", ["LSM", "BTREE"])
@pytest.mark.parametrize("filler", ["clients", "others"])
@pytest.mark.extended_cases("clients-BTREE", "others-BTREE", "clients-LSM")
def test_a_drop_frees_full_disks(cluster, engine, filler):
    client = cluster.redis(timeout=30)
    for table in ("kept", "dropped"):
        client.execute_command("KV.CREATE", table, "ENGINE", engine)
    client.hset("kept", "before", "1")
    with pytest.raises(redis.ResponseError, match="is full"):
        while True:
            client.hset("dropped", mapping={os.urandom(8): os.urandom(12_000) for _ in range(100)})
    if filler == "others":
        for directory in disks(cluster):
            take_every_byte(directory)
    began = time.monotonic()
    client.execute_command("KV.DROP", "dropped")
    wait_for(lambda: all(has_room(one) for one in disks(cluster)), what="free space")
    wait_for(lambda: client.execute_command("KV.PUT", "kept", "after", "2", "ACKS", "ALL"), what="a write to all replicas")
    print(f"writable {time.monotonic() - began:.1f} s after the drop")
    assert client.hgetall("kept") == {b"before": b"1", b"after": b"2"}
