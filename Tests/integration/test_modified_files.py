"""Files that change behind a node's back: single writes that land elsewhere or nowhere, and files that are deleted."""

import random
import re
import signal

import pytest
import redis
from conftest import _running, wait_for
from test_faults import wait_for_progress
from workload import Inserts

pytestmark = pytest.mark.fault

BLOCK = 4_096
NODE = "node-1"


@pytest.fixture
def lone_cluster(tmp_path):
    """No other replica hides what this one does."""
    yield from _running(tmp_path / "cluster", "--nodes", "1", "--spares", "0", "--replicas", "1", "--groups", "1")


def write_singly(cluster):
    """Records of one length that cannot be compressed, each in a batch of its own."""
    client, generator = cluster.redis(timeout=30), random.Random(1)
    records = {b"k%03d" % number: generator.randbytes(9_000) for number in range(100)}
    for key, content in records.items():
        client.hset("t", key, content)
    return records


# Each of these has the bytes of a file and places of values in it, and gives an offset and what comes to lie there.

def block(data, source, target):
    return target - target % BLOCK, data[source - source % BLOCK:][:BLOCK]


def unwritten_block(data, source, target):
    return target - target % BLOCK, bytes(BLOCK)


def whole_batch(data, source, target):
    one, other = (slice(data.rindex(b"RKBT", 0, at), data.index(b"RKBT", at)) for at in (source, target))
    assert len(data[one]) == len(data[other])
    return other.start, data[one]


def misplace(directory, pattern, records, what):
    source, target = records[b"k020"], records[b"k070"]
    [path] = [path for path in directory.glob(pattern) if target in path.read_bytes()]
    data = path.read_bytes()
    offset, content = what(data, data.index(source), data.index(target))
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(content)
    return path


@pytest.mark.parametrize("what", [block, whole_batch, unwritten_block])
def test_a_misplaced_write_in_the_log_is_found(lone_cluster, what):
    cluster = lone_cluster
    cluster.redis().execute_command("KV.CREATE", "t")
    records = write_singly(cluster)
    assert cluster.kvctl("node", "scrub", NODE).returncode == 0
    # Only the log has the records.
    cluster.kill(NODE)
    path = misplace(cluster.directory / NODE, "data/log/*.log", records, what)
    assert cluster.kvctl("playground", "start", NODE).returncode != 0
    assert re.search(f"{path.name}.*offset", (cluster.directory / "logs" / f"{NODE}.log").read_text())


@pytest.mark.parametrize("what", [block, unwritten_block])
def test_a_misplaced_write_in_a_table_file_is_not_served(lone_cluster, what):
    cluster = lone_cluster
    cluster.redis().execute_command("KV.CREATE", "t")
    records = write_singly(cluster)
    cluster.kill(NODE, signal_number=signal.SIGTERM)
    path = misplace(cluster.directory / NODE, "data/lsm/*.sst", records, what)
    cluster.start(NODE)
    client = cluster.redis(timeout=30)
    with pytest.raises(redis.ResponseError):
        for key, content in records.items():
            assert client.hget("t", key) == content
    log = cluster.directory / "logs" / f"{NODE}.log"
    wait_for(lambda: re.search(f"disk_failed.*{path.name}", log.read_text()), what="the name of the file")


def test_a_tree_whose_file_was_deleted_is_damaged(lone_cluster):
    (lone_cluster.directory / NODE / "data/btree/data.mdb").unlink()
    assert "data.mdb" in lone_cluster.kvctl("node", "scrub", NODE).stdout
    wait_for(lambda: "disk_failed" in (lone_cluster.directory / "logs" / f"{NODE}.log").read_text(), what="a failed disk")


def test_logs_that_are_deleted_on_all_machines_are_put_back(fresh_cluster):
    cluster = fresh_cluster
    names = ["controller-1", *(node["name"] for node in cluster.info["nodes"])]
    cluster.redis().execute_command("KV.CREATE", "t")
    with Inserts(cluster, "t", threads=2, pause=0.01) as inserts:
        wait_for_progress(inserts)
        for path in [*cluster.directory.glob("*/data/**/log/*.log")]:
            path.unlink()
        for name in names:
            log = cluster.directory / "logs" / f"{name}.log"
            wait_for(lambda log=log: "in use and have been restored" in log.read_text(), what=f"the log of {name}")
        wait_for_progress(inserts)
    assert cluster.kvctl("node", "scrub", NODE).returncode == 0
    cluster.kill(*names)
    for name in names:
        cluster.kvctl("playground", "start", name, "--timeout", "100ms")
    cluster.wait_until_healthy()
    inserts.check()
