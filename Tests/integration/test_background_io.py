"""The scheduler of background I/O: one limit per disk, and background threads behind clients."""

import os
from pathlib import Path

import pytest
from conftest import wait_for
from test_metrics import value
from test_reload import Reloadable


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    cluster = Reloadable(tmp_path_factory.mktemp("background") / "cluster", kvnode="[copy]\nrate = 4KiB\n")
    try:
        cluster.up()
        yield cluster
    finally:
        cluster.down()


def test_removing_the_copy_rate_frees_a_running_move(cluster):
    def total(family, kind, nodes):
        return sum(value(cluster.daemons[node], f"kvnode_background_{family}", **{"class": kind}) for node in nodes)

    def limit(kind):
        return total("limit_bytes_per_second", kind, ["node-1"])

    def moved():
        return total("bytes_total", "move", [node["name"] for node in cluster.info["nodes"]])

    cluster.wait_until_risen()
    wait_for(lambda: (limit("move"), limit("repair")) == (4 << 10, 8 << 20), what="the configured limits")
    records = {b"%03d" % number: os.urandom(10_000) for number in range(200)}
    client = cluster.redis(timeout=30)
    client.hset("t", mapping=records)
    [shard] = cluster.json("shards", "t")["shards"]
    operation = cluster.json("move", shard["id"], "--no-wait")["id"]
    # The whole copy would take eight minutes.
    assert wait_for(moved, what="the first bytes") < 1_000_000
    cluster.read_again("kvnode", "")
    wait_for(lambda: cluster.json("ops", "show", operation)["step"] == "done", 60, "the end of the move")
    assert moved() >= 2_000_000 and client.hgetall("t") == records
    wait_for(lambda: limit("move") > 1 << 30, what="no limit on an idle node")


def test_threads_that_copy_have_a_lower_priority_than_the_event_loop(cluster):
    pid = cluster.pid("node-1")
    wanted = min(19, os.getpriority(os.PRIO_PROCESS, pid) + 5)
    threads = {(task / "comm").read_text().strip(): int(task.name) for task in Path(f"/proc/{pid}/task").iterdir()}
    assert [os.getpriority(os.PRIO_PROCESS, threads[name]) for name in ("disk0-pull", "disk0-ingest")] == [wanted] * 2
