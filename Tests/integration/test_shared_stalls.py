"""Disks that are slow for all daemons at once, as on shared storage."""

import threading
import time
from contextlib import contextmanager

import pytest
from conftest import StallableCluster, preloadable, wait_for
from test_faults import wait_for_progress
from test_stalls import decisions, state_of
from workload import Inserts

pytestmark = [pytest.mark.fault, pytest.mark.extended, pytest.mark.gray_detection, pytest.mark.rules("repair")]


@contextmanager
def slow_syncs(cluster, path, seconds):
    """Syncs below `path` finish only once every so many seconds."""
    done = threading.Event()

    def repeat():
        while not done.is_set():
            cluster.stall(path)
            done.wait(seconds)
            cluster.unstall()
            time.sleep(0.01)

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def leaders(cluster):
    return {group["id"]: (group["leader"], group["term"]) for group in cluster.groups()}


def replace_leader(cluster):
    group = cluster.group_of("t")
    result = cluster.kvctl("replace", "--group", group["id"], "--replica", group["leader"], "--wait")
    assert result.returncode == 0, result.stdout + result.stderr


def assert_no_illness(cluster):
    assert not [text for text in decisions(cluster) if "is degraded" in text or "probation" in text]


def test_a_cluster_starts_on_slow_disks(tmp_path):
    cluster = StallableCluster(tmp_path / "cluster", preloadable("stalled_disk", tmp_path))
    try:
        with slow_syncs(cluster, cluster.directory, 0.6):
            cluster.up()
            assert cluster.kvctl("table", "create", "t").returncode == 0
            time.sleep(3)
        replace_leader(cluster)
        assert_no_illness(cluster)
    finally:
        print(cluster.kvctl("cluster", "why").stdout)
        cluster.kvctl("playground", "down")


@pytest.mark.parametrize("seconds", [0.7, 5])
def test_a_stall_of_all_disks_triggers_nothing(stallable_cluster, seconds):
    cluster = stallable_cluster
    cluster.wait_until_risen()
    assert cluster.kvctl("table", "create", "t").returncode == 0
    before = leaders(cluster)
    with Inserts(cluster, "t", threads=2, pause=0.02) as inserts:
        with slow_syncs(cluster, cluster.directory, seconds):
            time.sleep(5)
        wait_for_progress(inserts)
    # Idle nodes report their recovery late.
    time.sleep(2)
    assert leaders(cluster) == before, "\n".join(decisions(cluster))
    assert cluster.kvctl("status").returncode == 0, cluster.kvctl("doctor").stdout
    replace_leader(cluster)
    assert_no_illness(cluster)
    inserts.check()


def test_an_ill_spare_takes_over_if_no_other_node_can(stallable_cluster):
    cluster = stallable_cluster
    assert cluster.kvctl("table", "create", "t").returncode == 0
    with slow_syncs(cluster, cluster.directory / "node-4", 3):
        wait_for(lambda: state_of(cluster, "node-4") == "ill", what="an ill spare")
    replace_leader(cluster)
