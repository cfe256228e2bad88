"""`kvctl node decommission` as an operation of the controller."""

import subprocess

import pytest
from conftest import BINARIES, _running, run, wait_for
from fake_controller import FakeController

REFUSED = 7
LEAVING = ["node-1", "node-2", "node-4"]


@pytest.fixture
def pool(tmp_path):
    """Three nodes with replicas, and three spares."""
    # A paused node has to count as up for two runs of kvctl.
    patient = {"KVCONTROLLERD_NODE_SUSPECT_AFTER": "10s", "KVCONTROLLERD_NODE_DOWN_AFTER": "11s"}
    for cluster in _running(tmp_path / "pool", "--nodes", "6", "--spares", "3", environment=patient):
        cluster.wait_until_risen()
        assert cluster.kvctl("record", "put", "t", "k", "v").returncode == 0
        cluster.wait_until_caught_up()
        yield cluster


def decommissions(cluster):
    return [one for one in cluster.json("ops", "list")["operations"] if one["kind"] == "decommission"]


def nodes(cluster):
    return {node["name"]: node for node in cluster.json("node", "list")["nodes"]}


def block_the_drain(cluster):
    """Starts a copy in a group of node-1 and pauses it. Returns its ID."""
    group = cluster.groups()[0]["id"]
    cluster.pause("node-6")
    try:
        copy = cluster.json("replace", "--group", str(group), "--replica", "node-1", "--with", "node-6", "--no-wait")
        assert cluster.kvctl("ops", "pause", str(copy["id"])).returncode == 0
    finally:
        cluster.resume("node-6")
    cluster.wait_until_healthy()
    return str(copy["id"])


@pytest.mark.fault
def test_a_decommission_outlives_kvctl_and_its_controller(pool):
    copy = block_the_drain(pool)
    command = [BINARIES / "kvctl", "node", "decommission", *LEAVING, "--yes", "--dir", pool.directory]
    with subprocess.Popen(command) as client:
        try:
            [operation] = wait_for(lambda: decommissions(pool), what="the operation")
        finally:
            client.kill()
    assert operation["nodes"] == LEAVING and not operation["finished"]
    assert "node-1, node-2, node-4" in pool.kvctl("ops", "list").stdout
    assert pool.json("node", "decommission", *LEAVING, "--yes", "--no-wait")["id"] == operation["id"]

    [active] = [one["name"] for one in pool.json("status")["controllers"] if one["acting"]]
    pool.kill(active)
    pool.start(active)
    wait_for(lambda: pool.kvctl("ops", "resume", copy).returncode == 0, what="an active controller")
    assert pool.json("ops", "watch", str(operation["id"]))["step"] == "done"
    after = nodes(pool)
    assert [(after[name]["replicas"], after[name]["weight"]) for name in LEAVING] == [(0, 0)] * 3
    assert pool.json("record", "get", "t", "k")["value"] == "v"
    assert "node.decommission" in [entry["verb"] for entry in pool.json("audit", "list")["commands"]]


@pytest.mark.extended
def test_a_cancelled_decommission_restores_weights_and_spares(pool):
    assert pool.kvctl("node", "weight", "node-2", "20").returncode == 0
    block_the_drain(pool)
    command = [BINARIES / "kvctl", "node", "decommission", *LEAVING, "--yes", "--dir", pool.directory]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as client:
        try:
            [operation] = wait_for(lambda: decommissions(pool), what="the operation")
            assert pool.kvctl("ops", "pause", str(operation["id"])).returncode == 0
            overlapping = pool.kvctl("node", "decommission", "node-1", "node-3", "--dry-run")
            assert overlapping.returncode == 7 and "is paused" in overlapping.stderr, overlapping.stderr
            assert pool.kvctl("ops", "cancel", str(operation["id"]), "--wait").returncode == 0
            _, messages = client.communicate(timeout=30)
        finally:
            client.kill()
    assert client.returncode == 1 and "the node weights are restored" in messages, messages
    after = nodes(pool)
    assert [after[name]["weight"] for name in LEAVING] == [10, 20, 10]
    assert after["node-4"]["state"] == "spare"


def test_a_decommission_that_fails_before_its_first_drain_exits_as_refused():
    failed = {"operation": {"id": 7, "step": "failed", "finished": True, "outcome": "no node is left; no drain was started"}}
    with FakeController(node_decommission_check={"nodes": ["n"], "durable": True}, node_decommission=failed,
                        ops_show=failed, ops_list={"operations": []}) as fake:
        result = run("kvctl", "node", "decommission", "n", "--yes", *fake.flags)
    assert result.returncode == REFUSED and "no drain was started" in result.stderr, result
