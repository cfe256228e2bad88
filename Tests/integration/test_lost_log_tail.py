"""One of the two nodes that acknowledged a write loses the end of its log, while the other one is down."""

import os
import time
from pathlib import Path

import pytest
import redis
from conftest import _running, wait_for
from test_disk_faults import flip_byte
from test_exhaustion import log_of
from test_newer_formats import Log

pytestmark = [pytest.mark.fault, pytest.mark.rules("repair")]


@pytest.fixture
def cluster(tmp_path):
    for cluster in _running(tmp_path / "cluster", "--nodes", "3", "--spares", "0", environment={
            "KVCONTROLLERD_REPAIR_AFTER": "10m"}):
        cluster.wait_until_risen()
        yield cluster


def write_without_node_3(cluster, *options):
    client = cluster.redis()
    client.execute_command("KV.CREATE", "t", *options)
    client.hset("t", "k", "old")
    cluster.kill("node-3")
    wait_for(lambda: all(group.get("leaderless") or group["leader"] in ("node-1", "node-2") for group in cluster.groups()))
    client.hset("t", "k", "NEW-VALUE")


def log_of_node_1(cluster):
    return Log(Path(cluster.daemons["node-1"]["data"][0], "log"))


def start(cluster, *names):
    """Without waiting for leaders."""
    for name in names:
        cluster.kvctl("playground", "start", name, "--timeout", "1s")


def assert_unavailable(cluster):
    with pytest.raises(redis.ResponseError, match="UNAVAILABLE"):
        cluster.redis().hget("t", "k")


def read(cluster):
    return wait_for(lambda: cluster.redis().hget("t", "k"), what="an answer")


def test_a_flipped_bit_in_the_last_batch_loses_no_write(cluster):
    write_without_node_3(cluster)
    cluster.kill("controller-1", "node-1", "node-2")
    log = log_of_node_1(cluster)
    flip_byte(log.path, log.content.rindex(b"NEW-VALUE"))
    start(cluster, "controller-1", "node-1", "node-3")
    assert_unavailable(cluster)
    assert "is damaged" in log_of(cluster, "node-1")
    start(cluster, "node-2")
    assert read(cluster) == b"NEW-VALUE"


def test_a_torn_batch_is_reported_and_needs_no_operator(cluster):
    write_without_node_3(cluster)
    group = cluster.group_of("t")["id"]
    cluster.kill("controller-1", "node-1", "node-2")
    log = log_of_node_1(cluster)
    log.append(group, b"x" * 2_000)
    os.truncate(log.path, log.end + 1_024)
    start(cluster, "controller-1", "node-1", "node-3")
    assert read(cluster) == b"NEW-VALUE"
    wait_for(lambda: "discarded an incomplete batch" in log_of(cluster, "node-1"), what="the warning")


@pytest.mark.parametrize("ending", ["the other owner returns", "the operator accepts the loss"])
@pytest.mark.extended_cases("the operator accepts the loss")
def test_an_owner_with_a_shorter_log_does_not_count_for_a_quorum(cluster, ending):
    write_without_node_3(cluster, "CONSISTENCY", "QUORUM", "VRANGES", 2)
    written = time.monotonic()

    def has_reported():
        waited = (time.monotonic() - written) * 1000
        node = next(one for one in cluster.json("node", "list")["nodes"] if one["name"] == "node-1")
        return node["heartbeatAgeMillis"] + 300 < waited
    wait_for(has_reported, what="a heartbeat after the write")
    cluster.kill("node-1", "node-2")
    log = log_of_node_1(cluster)
    os.truncate(log.path, log.content.index(b"NEW-VALUE"))
    start(cluster, "node-1", "node-3")
    assert_unavailable(cluster)
    markers = list(log.path.parent.parent.glob("rolled-back-*"))
    assert markers
    if ending == "the operator accepts the loss":
        cluster.kill("node-1")
        for marker in markers:
            marker.unlink()
        start(cluster, "node-1")
        assert read(cluster) == b"old"
        return
    cluster.kill("controller-1", "node-1")
    start(cluster, "controller-1", "node-1")
    assert_unavailable(cluster)
    start(cluster, "node-2")
    assert read(cluster) == b"NEW-VALUE"
    cluster.json("config", "set", "repair.after", "2s")
    wait_for(lambda: not any(marker.exists() for marker in markers), 60, "the replacement of the replicas")
    cluster.wait_until_healthy(60)
    cluster.kill("node-2")
    assert read(cluster) == b"NEW-VALUE"
