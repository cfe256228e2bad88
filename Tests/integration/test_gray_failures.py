"""Nodes that stall or keep crashing, on real processes."""

import signal
import time
import urllib.request

import pytest
from conftest import Cluster, run, wait_for
from throttling import throttled

pytestmark = [pytest.mark.fault, pytest.mark.gray_detection]


@pytest.fixture
def spared(tmp_path):
    cluster = Cluster(tmp_path / "cluster", "--spares", "1")
    try:
        cluster.up()
        cluster.wait_until_risen()
        assert cluster.kvctl("table", "create", "t").returncode == 0
        cluster.redis().hset("t", "key", "value")
        yield cluster
    finally:
        print(cluster.kvctl("cluster", "why").stdout)
        cluster.kvctl("playground", "down")


def node(cluster, name):
    return next(entry for entry in cluster.json("node", "list")["nodes"] if entry["name"] == name)


def restart(cluster, name, signal_number):
    cluster.kill(name, signal_number=signal_number)
    cluster.start(name)
    # Failures within two seconds count as one.
    time.sleep(2.5)


def crash_until(cluster, name, condition):
    """A crash does not count if it coincides with a stall of the whole machine, so the number is not fixed."""
    for _ in range(10):
        restart(cluster, name, signal.SIGKILL)
        if condition():
            return
    pytest.fail(f"no reaction to ten crashes of {name}")


def test_leaders_leave_a_stalling_node(spared):
    name = spared.group_of("t")["leader"]
    with throttled(spared, name):
        began = time.monotonic()
        wait_for(lambda: node(spared, name)["leaders"] == 0, 60, "the leaders to leave")
        print(f"the leaders left after {time.monotonic() - began:.1f} s")
        wait_for(lambda: f"{name} is degraded: its process is stalled" in spared.kvctl("doctor").stdout, what="a finding")
        wait_for(lambda: spared.redis().hexists("t", "key"), what="a read from the new leader")


@pytest.mark.extended
def test_no_node_is_blamed_when_all_stall(spared):
    with throttled(spared, "node-1", "node-2", "node-3"):
        time.sleep(8)
    time.sleep(3)
    assert "is stalled" not in spared.kvctl("cluster", "why").stdout


@pytest.mark.extended
def test_a_node_that_is_merely_busy_is_not_blamed(spared):
    result = run("kvbench", "--port", spared.resp_port, "--table", "t", "--records", 1000, "--connections", 64,
                 "--workload", "put", "--duration", "8s")
    assert result.returncode == 0, result.stderr
    assert "its peers" not in spared.kvctl("cluster", "why").stdout


@pytest.mark.extended
def test_clean_restarts_do_not_count(spared):
    for _ in range(3):
        restart(spared, "node-1", signal.SIGTERM)
    assert "crash" not in spared.kvctl("cluster", "why").stdout
    refused = spared.kvctl("node", "probation", "node-1", "--end")
    assert refused.returncode != 0 and "node-1 is not on probation" in refused.stderr


@pytest.mark.extended
@pytest.mark.rules("repair", "rebalance")
def test_a_node_in_a_crash_loop_gets_probation_and_is_replaced(spared):
    name = spared.group_of("t")["leader"]
    crash_until(spared, name, lambda: node(spared, name).get("probationUntil"))
    assert f"RK035 notice: {name} is on probation" in spared.kvctl("doctor").stdout
    assert "(probation until " in spared.kvctl("node", "list").stdout
    plan = spared.kvctl("group", "transfer-leader", spared.group_of("t")["id"], name, "--dry-run")
    assert f"{name} is on probation" in plan.stdout + plan.stderr

    def metrics():
        with urllib.request.urlopen(f"http://{spared.info['controllers'][0]['admin']}/metrics", timeout=10) as page:
            return page.read().decode()
    wait_for(lambda: f'kvcontroller_node_probation{{node="{name}"}} 1' in metrics(), what="the metric")

    crash_until(spared, name, lambda: f"{name} keeps failing" in spared.kvctl("cluster", "why").stdout)
    wait_for(lambda: node(spared, name)["replicas"] == 0, 60, "the replacement")
    assert f"RK035 warning: {name} is on probation" in spared.kvctl("doctor").stdout
    assert spared.redis().hexists("t", "key")

    assert spared.kvctl("node", "probation", name).returncode == 2
    assert spared.kvctl("node", "probation", name, "--end").returncode == 0
    assert "RK035" not in spared.kvctl("doctor").stdout
