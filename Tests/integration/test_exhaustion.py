"""Descriptors, memory, disks and threads of a machine run out: what lacks them says so, nothing is called
broken, and all goes on once there is more. test_disk_faults.py has what nodes do while they run, test_router.py
the descriptors of routers, test_service_manager.py the starts."""

import itertools
import re
import resource
import socket
from pathlib import Path

import pytest
import redis
from conftest import _running, fill_up, is_alive, preloadable, wait_for
from test_clocks import restart
from test_metrics import fetch, value
from test_storage import fill, follower_of

pytestmark = pytest.mark.fault

NO_ROOM = "No space left on device"
DISK_FAILED = '"event":"disk_failed"'


@pytest.fixture
def patient_cluster(tmp_path):
    """Nobody is replaced for being away."""
    yield from _running(tmp_path / "cluster", environment={"KVCONTROLLERD_REPAIR_AFTER": "10m"})


def log_of(cluster, name):
    return (cluster.directory / "logs" / f"{name}.log").read_text(errors="replace")


class Tables:
    """Creates tables with bounds so long that a few of them fill the log of the controller."""

    def __init__(self, client):
        self.client = client
        self.numbers = itertools.count(1)

    def create(self):
        self.client.execute_command(
            "KV.CREATE", f"long{next(self.numbers)}", "SPLIT", b"k" * 600_000)


@pytest.mark.extended
def test_a_node_that_starts_on_a_full_disk_goes_on_by_itself(patient_cluster, small_disk):
    cluster = patient_cluster
    client = cluster.redis()
    client.execute_command("KV.CREATE", "t")
    fill(client, "t", 500)
    victim = follower_of(cluster, "t")
    directory = Path(cluster.daemons[victim]["data"][0])
    cluster.kill(victim)
    small_disk(directory, "200m")
    # What is kept back for such a start, others have taken too.
    for reserve in directory.glob("reserve*"):
        reserve.unlink()
    fill_up(directory)
    late = cluster.kvctl("playground", "start", victim, "--timeout", "5s")
    assert late.returncode != 0 and f"{victim} is running but not ready" in late.stderr, late
    assert re.search(f"cannot start yet: .*{NO_ROOM}", log_of(cluster, victim))
    pid = cluster.pid(victim)
    Path(directory, "ballast").unlink()
    cluster.wait_until_equal()
    cluster.wait_until_healthy()
    assert cluster.pid(victim) == pid and is_alive(pid)
    assert DISK_FAILED not in log_of(cluster, victim)


def test_a_controller_on_a_full_disk_names_it_and_goes_on_by_itself(patient_cluster, small_disk):
    cluster, name = patient_cluster, "controller-1"
    client = cluster.redis(timeout=30)
    client.execute_command("KV.CREATE", "t")
    client.hset("t", "k", "before")
    directory = cluster.directory / name / "data"
    cluster.kill(name)
    small_disk(directory, "40m")
    cluster.start(name)
    cluster.wait_until_healthy()
    pid = cluster.pid(name)
    fill_up(directory)
    tables = Tables(client)
    with pytest.raises(redis.RedisError):
        for _ in range(40):
            tables.create()
    refused = cluster.kvctl("table", "create", "late")
    assert refused.returncode != 0, refused
    assert re.search(rf"{name} is not active: .*{NO_ROOM}", refused.stderr), refused
    status, _, page = fetch(cluster.daemons[name], "/readyz")
    assert status == 503 and NO_ROOM.encode() in page, page
    # Data is served, and written, without controllers.
    assert client.hget("t", "k") == b"before" and client.hset("t", "k", "after") == 0
    (directory / "ballast").unlink()
    wait_for(lambda: cluster.kvctl("table", "create", "late", "--if-not-exists").returncode == 0,
             what="a table")
    cluster.wait_until_healthy()
    assert cluster.pid(name) == pid and is_alive(pid)
    assert client.hget("t", "k") == b"after"


@pytest.mark.extended
def test_a_controller_without_a_thread_makes_its_snapshot_later(patient_cluster, tmp_path):
    cluster, name = patient_cluster, "controller-1"
    refused = tmp_path / "refused"
    refused.write_text("meta-snapshot")
    restart(cluster, name, LD_PRELOAD=str(preloadable("refused_threads", tmp_path)),
            REFUSE_THREAD=str(refused))
    cluster.wait_until_healthy()
    pid = cluster.pid(name)
    tables = Tables(cluster.redis(timeout=30))

    def create_until(condition, what):
        def check():
            tables.create()
            return condition()
        wait_for(check, what=what)

    create_until(lambda: "thread meta-snapshot: Resource temporarily" in log_of(cluster, name),
                 "a snapshot without a thread")
    refused.unlink()
    create_until(lambda: value(cluster.daemons[name], "kvcontroller_metadata_snapshots_total"),
                 "a snapshot")
    assert cluster.pid(name) == pid and is_alive(pid)


def test_connections_leave_descriptors_to_a_controller(patient_cluster):
    cluster, name = patient_cluster, "controller-1"
    tables = Tables(cluster.redis(timeout=30))
    pid = cluster.pid(name)
    used = max(int(entry.name) for entry in Path(f"/proc/{pid}/fd").iterdir())
    limit = (used + 8) * 4 // 3
    before = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (limit, before[1]))
    host, _, port = cluster.daemons[name]["rpc"].rpartition(":")
    idle = [socket.create_connection((host, int(port))) for _ in range(2 * limit)]
    try:
        refused = cluster.kvctl("table", "list")
        assert refused.returncode != 0 and f"{name} is close to its open file limit" in refused.stderr, refused
        # Who was connected goes on, and the log begins further files.
        for _ in range(10):
            tables.create()
    finally:
        for connection in idle:
            connection.close()
    resource.prlimit(pid, resource.RLIMIT_NOFILE, before)
    cluster.wait_until_healthy()
    assert cluster.pid(name) == pid and is_alive(pid)


@pytest.mark.extended
def test_memory_that_runs_out_costs_a_process_at_most(patient_cluster):
    """Where an allocation fails the process ends, and its next start finds all that it had."""
    cluster = patient_cluster
    client = cluster.redis(timeout=30)
    client.execute_command("KV.CREATE", "t")
    records = fill(client, "t", 500)
    for name in (cluster.group_of("t")["leader"], "controller-1", "router-1"):
        pid = cluster.pid(name)
        status = Path(f"/proc/{pid}/status").read_text()
        size = int(re.search(r"^VmSize:\s+(\d+) kB$", status, re.MULTILINE)[1]) << 10
        _, most = resource.prlimit(pid, resource.RLIMIT_AS, (size, resource.RLIM_INFINITY))
        want_memory(cluster, f"large{pid}")
        # It says where it was before it ends.
        wait_for(lambda pid=pid, name=name: "failed to allocate" not in log_of(cluster, name) or not is_alive(pid),
                 what="its end")
        if is_alive(pid):
            resource.prlimit(pid, resource.RLIMIT_AS, (most, most))
        else:
            cluster.start(name)
        cluster.wait_until_healthy(60)
        log = log_of(cluster, name)
        assert DISK_FAILED not in log and "damaged" not in log, name
    cluster.wait_until_equal(60)
    assert dict(cluster.redis(timeout=30).hgetall("t")) == records


def want_memory(cluster, table):
    """Work that every daemon needs more memory for; it may fail."""
    for number in range(4):
        try:
            client = cluster.redis(timeout=10)
            client.execute_command("KV.CREATE", f"{table}_{number}", "SPLIT", b"k" * 300_000)
            pipeline = client.pipeline(transaction=False)
            for key in range(40):
                pipeline.hset(f"{table}_{number}", key, bytes(300_000))
            pipeline.execute()
        except redis.RedisError:
            continue
