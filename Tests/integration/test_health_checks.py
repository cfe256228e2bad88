"""Limits, traffic and partitions as `kvctl doctor` reports them. test_incident_matrix.py adds alerts and the console."""

import contextlib
import os
import resource
import shutil
import socket
import time
from pathlib import Path

import pytest
from conftest import Cluster, StallableCluster, preloadable, wait_for
from harness import tuning
from incidents.clients import TABLES, application, repeating
from incidents.clusters import succeed
from incidents.faults import active_controller
from incidents.observer import poll
from test_partitions import NetworkCluster


def reported(cluster, code, seconds=30, *, first=False, **names):
    """Waits for a finding with exactly these subjects of the given kinds. Returns it with the cluster's health."""
    def check():
        doctor = cluster.json("doctor")
        found = [one for one in doctor.get("findings", [])[:1 if first else None] if one["code"] == code
                 and all({subject["name"] for subject in one["subjects"] if subject["kind"] == kind} == wanted
                         for kind, wanted in names.items())]
        assert found, doctor
        return found[0] | {"health": doctor["health"]}
    return poll(check, seconds, code)


def findings(cluster, code):
    return [one for one in cluster.json("doctor")["findings"] if one["code"] == code]


def cleared(cluster, code):
    def check():
        assert not findings(cluster, code)
    poll(check, 30, f"the end of {code}")


def assert_only_announced(cluster):
    def check():
        assert cluster.json("status")["health"] == "at_risk"
        assert [cluster.kvctl("cluster", command).returncode for command in ("doctor", "status", "health")] == [0, 0, 0]
    poll(check, 30, "at_risk with exit code 0")


@contextlib.contextmanager
def running(cluster):
    try:
        cluster.up()
        yield cluster
    finally:
        cluster.down()


def create_tables(cluster, names=TABLES):
    with cluster.redis(timeout=60) as client, client.pipeline(transaction=False) as pipeline:
        for name in names:
            pipeline.execute_command("KV.CREATE", name)
        pipeline.execute()


# Limits


def test_connections_are_announced_at_80_percent(tmp_path):
    with running(Cluster(tmp_path / "cluster", environment={"KVROUTER_CLIENTS_MAX": "20"})) as cluster:
        with contextlib.ExitStack() as stack:
            def connect(count):
                for _ in range(count):
                    stack.enter_context(socket.create_connection(("127.0.0.1", cluster.resp_port)))

            connect(16)
            assert reported(cluster, "RK086", router={"router-1"})["severity"] == "notice"
            assert_only_announced(cluster)
            connect(4)
            wait_for(lambda: [one["severity"] for one in findings(cluster, "RK086")] == ["warning"], what="a warning")
        cleared(cluster, "RK086")


@pytest.mark.extended
def test_descriptors_are_announced(fresh_cluster):
    pid = fresh_cluster.pid("node-1")
    limits = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (len(os.listdir(f"/proc/{pid}/fd")) * 100 // 86, limits[1]))
    reported(fresh_cluster, "RK086", node={"node-1"})
    resource.prlimit(pid, resource.RLIMIT_NOFILE, limits)
    cleared(fresh_cluster, "RK086")


@pytest.mark.extended
def test_tables_are_announced(fresh_cluster):
    cluster = fresh_cluster
    succeed(cluster, "config", "set", "health.limit.percent", "1")
    create_tables(cluster, [f"a{number}" for number in range(48)])
    assert not findings(cluster, "RK085")
    create_tables(cluster, ["b", "c"])
    assert reported(cluster, "RK085")["severity"] == "notice"
    # The harness sets disk.notice.percent, which takes precedence.
    assert not findings(cluster, "RK022")
    for name in ("b", "c"):
        succeed(cluster, "table", "drop", name, "--yes")
    cleared(cluster, "RK085")


@pytest.fixture
def default_disk_notice(monkeypatch):
    monkeypatch.setattr(tuning, "NO_DISK_NOTICE", {})


@pytest.mark.extended
def test_a_disk_is_announced_at_80_percent(default_disk_notice, small_disk, fresh_cluster):
    cluster = fresh_cluster
    directory = Path(cluster.daemons["node-2"]["data"][0])
    succeed(cluster, "playground", "stop", "node-2")
    small_disk(directory, "420m")
    cluster.start("node-2")
    cluster.wait_until_healthy()
    with (directory / "ballast").open("wb") as ballast:
        usage = shutil.disk_usage(directory)
        size = usage.free - usage.total * 18 // 100
        os.posix_fallocate(ballast.fileno(), 0, size)
        assert reported(cluster, "RK022", node={"node-2"})["severity"] == "notice"
        assert_only_announced(cluster)
        ballast.truncate(size - usage.total * 4 // 100)
        wait_for(lambda: all({"kind": "node", "name": "node-2"} not in one["subjects"]
                             for one in findings(cluster, "RK022")), what="no notice at 78 %")


# Traffic


@pytest.mark.extended
@pytest.mark.traffic_detection
def test_errors_are_attributed_to_a_lost_quorum(fresh_cluster):
    cluster = fresh_cluster
    create_tables(cluster)
    with application(cluster):
        cluster.kill("node-1", "node-2")
        assert reported(cluster, "RK090", 25, router={"router-1"})["causedBy"] == "RK010"
        cluster.start("node-1")
        cluster.start("node-2")
        cleared(cluster, "RK090")


@pytest.mark.extended
@pytest.mark.timing
@pytest.mark.traffic_detection
def test_latency_without_a_faulty_node_survives_a_controller_failover(tmp_path):
    """All disks slow down together, within their fixed threshold."""
    library = preloadable("stalled_disk", tmp_path)
    with running(StallableCluster(tmp_path / "cluster", library, "--controllers", "3")) as cluster:
        def delay_syncs():
            cluster.stall(cluster.directory)
            time.sleep(0.3)
            cluster.unstall()
            time.sleep(0.02)

        create_tables(cluster)
        with application(cluster):
            # The baseline needs 30 s.
            time.sleep(35)
            assert not findings(cluster, "RK091")
            active = active_controller(cluster)
            cluster.kill(active)
            cluster.start(active)
            cluster.wait_until_healthy()
            with repeating(delay_syncs, every=0):
                assert reported(cluster, "RK091", 25, first=True, router={"router-1"})["health"] == "degraded"
                succeed(cluster, "cluster", "wait")
            cleared(cluster, "RK091")


@pytest.mark.extended
def test_a_frozen_router_explains_its_missing_telemetry(fresh_cluster):
    fresh_cluster.pause("router-1")
    try:
        assert reported(fresh_cluster, "RK092", router={"router-1"})["causedBy"] == "RK006"
    finally:
        fresh_cluster.resume("router-1")
    cleared(fresh_cluster, "RK092")


# Operations


@pytest.mark.extended
def test_a_move_without_a_quorum_is_stuck_unless_paused(tmp_path):
    with running(Cluster(tmp_path / "cluster", environment={"KVNODE_COPY_RATE": "64KiB"})) as cluster:
        create_tables(cluster, ["t"])
        for start in range(0, 8_000, 1_000):
            cluster.redis().hset("t", mapping={f"{key:04}": os.urandom(1_000) for key in range(start, start + 1_000)})
        succeed(cluster, "config", "set", "health.stuck.after", "8s")
        [shard] = cluster.json("shard", "list", "t")["shards"]
        succeed(cluster, "shard", "move", shard["id"], "--no-wait")
        time.sleep(12)
        [move] = cluster.json("ops", "list", "--open")["operations"]
        assert move["step"] == "copying" and not findings(cluster, "RK045")
        cluster.kill("node-1", "node-2")
        reported(cluster, "RK045", operation={str(move["id"])}, table={"t"})
        succeed(cluster, "ops", "pause", move["id"])
        cleared(cluster, "RK045")


# Partitions


@pytest.mark.extended
@pytest.mark.fault
@pytest.mark.parametrize("sender, receivers, subjects", [
    ("node-2", ["controller-1"], {"node": {"node-2"}, "controller": {"controller-1"}}),
    ("router-1", ["node-2"], {"node": {"node-2"}, "router": {"router-1"}}),
    ("node-2", ["node-1", "node-3"], {"node": {"node-1", "node-2", "node-3"}}),
], ids=["node-controller", "router-node", "node-peers"])
def test_a_one_way_partition_names_both_ends(tmp_path, sender, receivers, subjects):
    with running(NetworkCluster(tmp_path / "cluster")) as cluster:
        cluster.wait_until_healthy()
        for receiver in receivers:
            cluster.cut(sender, receiver)
        assert reported(cluster, "RK026", 23, first=True, **subjects)["subjects"][0]["name"] == "node-2"
        cluster.heal()
        cleared(cluster, "RK026")
