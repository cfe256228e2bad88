"""Routers stay members of the cluster until they are removed."""

import contextlib
import json
import shutil
import signal
import subprocess
import urllib.error
import urllib.request

import pytest
from conftest import BINARIES, Cluster, free_port, running, wait_for
from mixed_cluster import MixedCluster

pytestmark = pytest.mark.fault
BOTH = ["router-1", "router-2"]


@pytest.fixture
def pair(request, tmp_path):
    flags = getattr(request, "param", "").split()
    with running(Cluster(tmp_path / "cluster", "--routers", "2", *flags)) as cluster:
        cluster.wait_until_risen()
        yield cluster


def succeed(cluster, *words):
    done = cluster.kvctl(*words)
    assert done.returncode == 0, done.stdout + done.stderr


def members(cluster):
    return cluster.json("router", "list")["routerMembers"]


def wait_for_states(cluster, *states):
    def check():
        assert tuple(member["state"] for member in members(cluster)) == states
        return True
    wait_for(check, what=f"routers that are {states}")


def findings(cluster, code):
    return [(one["severity"], [subject["name"] for subject in one["subjects"]])
            for one in cluster.json("doctor")["findings"] if one["code"] == code]


def get(controller, path):
    try:
        with urllib.request.urlopen(f"http://{controller['admin']}{path}", timeout=30) as page:
            return page.read().decode()
    except urllib.error.HTTPError as error:
        # `wait_for` retries this: a controller serves no targets in its first seconds.
        assert error.code != 503
        raise


def wait_for_targets(cluster, names):
    def check():
        for controller in cluster.info["controllers"]:
            assert [one["labels"]["instance"] for one in json.loads(get(controller, "/targets/kvrouter"))] == names
        return True
    wait_for(check, what=f"the targets {names}")


@contextlib.contextmanager
def extra_router(cluster, name):
    """Yields its admin address, and kills it at the end."""
    admin = f"127.0.0.1:{free_port()}"
    command = [BINARIES / "kvrouter", "--name", name, "--controllers", cluster.daemons["controller-1"]["rpc"],
               "--listen-resp", f"127.0.0.1:{free_port()}", "--listen-admin", admin]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
        try:
            wait_for(lambda: admin in [member["admin"] for member in members(cluster)], what="the new member")
            yield admin
        finally:
            process.kill()


def test_dead_routers_are_remembered_across_a_controller_restart(pair):
    wait_for_targets(pair, BOTH)
    pair.kill(*BOTH, "controller-1")
    pair.start("controller-1")
    wait_for_targets(pair, BOTH)
    wait_for_states(pair, "down", "down")
    assert findings(pair, "RK003") == [("critical", BOTH)]

    pair.start("router-1")
    wait_for_states(pair, "up", "down")
    assert findings(pair, "RK006") == [("warning", ["router-2"])]
    assert [router["name"] for router in pair.json("status")["routers"]] == ["router-1"]
    succeed(pair, "cluster", "wait")
    wait_for(lambda: 'kvcontroller_router_members{state="down"} 1\n' in get(pair.daemons["controller-1"], "/metrics"))

    for name in ("router-1", "unknown"):
        assert pair.kvctl("router", "remove", name).returncode == 7
    assert pair.json("router", "remove", "router-2") == {"name": "router-2", "removed": True}
    assert findings(pair, "RK006") == []
    wait_for_targets(pair, ["router-1"])


@pytest.mark.extended_cases("secure")
@pytest.mark.parametrize("pair", ["", "--secure"], ids=["open", "secure"], indirect=True)
def test_a_clean_stop_is_a_notice_and_can_expire(pair):
    pair.kill("router-2", signal_number=signal.SIGTERM)
    wait_for_states(pair, "up", "stopped")
    assert findings(pair, "RK006") == [("notice", ["router-2"])]
    succeed(pair, "config", "set", "routers.remove.after", "1s")
    wait_for_states(pair, "up")
    pair.start("router-2")
    wait_for_states(pair, "up", "up")


@pytest.mark.extended
@pytest.mark.parametrize("pair", ["--controllers 3", "--controllers 3 --metadata etcd"], ids=["embedded", "etcd"], indirect=True)
def test_a_failover_changes_no_member(pair):
    pair.kill("router-2")
    wait_for_states(pair, "up", "down")
    # Stored after the change of state, so that is durable too.
    succeed(pair, "config", "set", "cluster.name", "prod")
    before = members(pair)
    [active] = [one["name"] for one in pair.json("status")["controllers"] if one["acting"]]
    pair.kill(active)
    wait_for_states(pair, "up", "down")
    pair.start(active)
    wait_for_targets(pair, BOTH)
    assert members(pair) == before
    succeed(pair, "router", "remove", "router-2")
    wait_for_targets(pair, ["router-1"])


@pytest.mark.extended
def test_frozen_routers_are_down(pair):
    wait_for_targets(pair, BOTH)
    try:
        for name in BOTH:
            pair.pause(name)
        wait_for_states(pair, "down", "down")
        assert findings(pair, "RK003") == [("critical", BOTH)]
    finally:
        for name in BOTH:
            pair.resume(name)
    wait_for_states(pair, "up", "up")


@pytest.mark.extended
def test_a_shared_name_and_a_changed_address(fresh_cluster):
    cluster = fresh_cluster
    cluster.wait_until_risen()
    with extra_router(cluster, "router-1"):
        wait_for_states(cluster, "up", "up")
        wait_for_targets(cluster, ["router-1", f"router-1@{members(cluster)[1]['admin']}"])
    wait_for(lambda: findings(cluster, "RK006") == [("warning", ["router-1"])])
    with extra_router(cluster, "router-1"):
        wait_for_states(cluster, "up", "up")
    wait_for(lambda: findings(cluster, "RK006"))
    succeed(cluster, "router", "remove", "router-1")
    assert [member["admin"] for member in members(cluster)] == [cluster.daemons["router-1"]["admin"]]


@pytest.mark.extended
def test_restored_metadata_has_only_the_routers_that_reconnect(tmp_path):
    with running(Cluster(tmp_path / "cluster", "--routers", "2", "--backup-to", tmp_path / "backup")) as cluster:
        cluster.wait_until_risen()
        cluster.kill("router-2")
        wait_for_states(cluster, "up", "down")
        succeed(cluster, "config", "set", "cluster.name", "prod")
        succeed(cluster, "backup", "now")
        cluster.kill("controller-1")
        shutil.rmtree(cluster.directory / "controller-1/data")
        succeed(cluster, "metadata", "restore", "--from", tmp_path / "backup")
        cluster.start("controller-1")
        wait_for_states(cluster, "up")
        assert cluster.kvctl("config", "get", "cluster.name").stdout.strip() == "prod"


@pytest.mark.extended
def test_members_do_not_prevent_a_rollback(tmp_path, latest_release):
    controllers = [f"controller-{number}" for number in (1, 2, 3)]
    with running(MixedCluster(tmp_path / "cluster", latest_release / "programs")) as cluster:
        cluster.wait_until_risen()
        # While a new cluster forms, its controllers poll each other, with a connection each time.
        cluster.connects.write_text("")
        cluster.exchange(BINARIES, *controllers)
        wait_for_states(cluster, "up", "up")
        succeed(cluster, "config", "set", "cluster.name", "prod")
        wait_for_targets(cluster, BOTH)
        cluster.kill("router-2")
        wait_for_states(cluster, "up", "down")
        succeed(cluster, "router", "remove", "router-2")
        wait_for(lambda: "router-2" not in [one["name"] for one in cluster.json("upgrade", "status")["daemons"]])
        cluster.exchange(latest_release / "programs", *controllers)
        cluster.wait_until_healthy()
        cluster.check_logs()
        cluster.binaries = BINARIES
        wait_for_states(cluster, "up")
        assert cluster.daemons["router-1"]["resp"] in cluster.kvctl("router", "list").stdout
