"""A disk that the controller must relieve by itself. It follows the rules of faults.py."""

import os
import random
import shutil
import subprocess

import redis
from conftest import wait_for
from harness.skips import require_privileges

from incidents.clients import TABLES, traffic
from incidents.clusters import playground, succeed
from incidents.faults import data_directory

SIX_NODES = playground("--nodes", "6")


def mount_crowded_disk(cluster, request):
    """node-1 gets a sparse disk of 5 GiB, of which other files leave a quarter."""
    require_privileges()
    succeed(cluster, "config", "set", "rebalance", "auto")
    succeed(cluster, "playground", "stop", "node-1")
    directory = data_directory(cluster, "node-1")
    image, content = directory.with_name("disk.img"), directory.rename(directory.with_name("content"))
    directory.mkdir()
    subprocess.run(["mkfs.ext4", "-q", "-m", "0", "-N", "4096", "-J", "size=16", image, "5G"], check=True)
    subprocess.run(["mount", "-o", "loop", image, directory], check=True)
    request.addfinalizer(lambda: subprocess.run(["umount", "-l", directory], check=True))
    # The node makes reserves to fit the new size.
    shutil.copytree(content, directory, dirs_exist_ok=True, ignore=shutil.ignore_patterns("reserve*"))
    with open(directory / "ballast", "wb") as ballast:
        os.posix_fallocate(ballast.fileno(), 0, shutil.disk_usage(directory).free - (1_280 << 20))
    cluster.start("node-1")


def growing_table(cluster):
    """2 MB/s would fill the disk within ten minutes."""
    def is_on_crowded_disk(table):
        return any(replica["node"] == "node-1" for replica in cluster.group_of(table)["replicas"])

    table, refusals = next(filter(is_on_crowded_disk, TABLES)), []

    def write(client):
        try:
            client.hset(table, random.randbytes(8).hex(), random.randbytes(100_000))
        except redis.RedisError as error:
            refusals.append(error)

    with traffic(cluster, "loader", write, connections=2, every=0.1):
        wait_for(lambda: not is_on_crowded_disk(table), 90, "the move off the filling disk")
    assert not refusals
    assert "grows by" in cluster.kvctl("cluster", "why").stdout
