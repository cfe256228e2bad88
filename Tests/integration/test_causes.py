"""`kvctl doctor` names the real cause when a daemon lacks descriptors or memory, or a host dies."""

import contextlib
import os
import resource
from pathlib import Path

import pytest
import redis
import test_machines
from admin_client import AdminClient
from conftest import is_alive, wait_for
from harness.skips import ExpectedSkip, require_privileges
from test_health_checks import cleared, findings, reported
from test_metrics import value

site = test_machines.site

pytestmark = [pytest.mark.fault, pytest.mark.extended]


def test_exhausted_descriptors_explain_a_slow_disk(fresh_cluster):
    cluster = fresh_cluster
    client = cluster.redis(timeout=30)
    client.execute_command("KV.CREATE", "t")
    client.hset("t", "k", "v")
    name = cluster.group_of("t")["leader"]
    pid = cluster.pid(name)
    limits = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (20, limits[1]))

    def slow_disk():
        with contextlib.suppress(redis.RedisError):
            client.hset("t", mapping={number: os.urandom(500_000) for number in range(8)})
        return findings(cluster, "RK021")

    try:
        [effect] = wait_for(slow_disk, 60, "a log that waits for a descriptor")
        assert effect["causedBy"] == "RK086" and "replace" not in effect["advice"]
        reported(cluster, "RK086", first=True, node={name})
        with AdminClient(cluster.info["controllers"][0]["rpc"]) as admin:
            members = admin.call("overview")["result"]["members"]
        assert [one["finding"] for one in members if one["name"] == name] == ["RK086"]
    finally:
        resource.prlimit(pid, resource.RLIMIT_NOFILE, limits)


@pytest.fixture
def memory_group():
    """A new cgroup v1 memory group inside that of the test."""
    own = [line.split(":", 2)[2] for line in Path("/proc/self/cgroup").read_text().splitlines() if ":memory:" in line]
    require_privileges()
    if not own:
        raise ExpectedSkip("needs the memory controller of cgroup v1")
    group = Path(f"/sys/fs/cgroup/memory{own[0]}/rangekeeper-test-{os.getpid()}")
    group.mkdir()
    yield group
    for pid in (group / "cgroup.procs").read_text().split():
        (group.parent / "cgroup.procs").write_text(pid)
    group.rmdir()


def test_an_oom_kill_is_reported_after_the_restart(fresh_cluster, memory_group):
    cluster, name = fresh_cluster, "router-1"

    def restart_in_group():
        # Daemons inherit the group of whoever starts them.
        (memory_group / "cgroup.procs").write_text(str(os.getpid()))
        try:
            cluster.start(name)
        finally:
            (memory_group.parent / "cgroup.procs").write_text(str(os.getpid()))

    cluster.kill(name)
    restart_in_group()
    assert value(cluster.daemons[name], "kv_oom_killed") == 0
    pid, limit = cluster.pid(name), memory_group / "memory.limit_in_bytes"
    (memory_group / "memory.swappiness").write_text("0")
    limit.write_text(str(int((memory_group / "memory.usage_in_bytes").read_text()) + (8 << 20)))

    def is_killed():
        # The router must buffer a request until all of it has arrived.
        with contextlib.suppress(redis.RedisError):
            cluster.redis().mset({number: b"x" * 1_000_000 for number in range(30)})
        return not is_alive(pid)

    wait_for(is_killed, what="the OOM kill")
    limit.write_text("-1")
    restart_in_group()
    assert reported(cluster, "RK088", router={name})["severity"] == "warning"
    assert value(cluster.daemons[name], "kv_oom_killed") == 1
    assert cluster.kvctl("playground", "stop", name).returncode == 0
    cluster.start(name)
    cleared(cluster, "RK088")


def test_a_dead_host_is_one_finding(site):
    site = site("m1", "m2", "m3")
    site.start_all()
    site.start("m2", "kvrouter", test_machines.ROUTER.format(controllers=site.controllers).replace("router-1", "router-2"))
    site.wait_until_served()
    wait_for(lambda: len(site.json("status")["routers"]) == 2, what="both routers")
    for program in ("kvnode", "kvrouter"):
        daemon = site.daemons.pop(("m2", program))
        daemon.kill()
        daemon.wait()

    def report():
        found = site.json("doctor")["findings"]
        return found[0]["code"] == "RK008" and found

    host, *others = wait_for(report, what="the host as the first finding")
    assert [one["name"] for one in host["subjects"][1:]] == ["node-2", "router-2"]
    assert {one["code"] for one in others if one.get("causedBy") == "RK008"} == {"RK020", "RK006"}
    text = site.kvctl("doctor").stdout
    assert text.count("(see RK008)") == 2 and "router remove" not in text, text
