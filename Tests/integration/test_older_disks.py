"""A node's whole disk is put back from an older copy, as with a snapshot of its machine."""

import shutil
import time
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from conftest import _running, wait_for

pytestmark = [pytest.mark.fault, pytest.mark.rules("repair")]

#: Replicas elect by themselves after 3 s at the latest.
ELECTIONS = 4
#: Witnesses store what they have heard every 2 s.
WITNESSED = 3


def empty(directory):
    for path in directory.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()


def is_frozen(pid):
    """All threads: one that is in a system call ends that first."""
    with suppress(FileNotFoundError, ProcessLookupError):
        return {path.read_text().rpartition(")")[2].split()[0] for path in Path(f"/proc/{pid}/task").glob("*/stat")} == {"T"}
    return False


@contextmanager
def older_disk(cluster, node):
    """Afterwards the node is killed, and its disk is as it was before."""
    disk, copy, pid = cluster.directory / node, cluster.directory.with_name(f"copy-of-{node}"), cluster.pid(node)
    cluster.pause(node)
    try:
        wait_for(lambda: is_frozen(pid), what=f"{node} frozen")
        shutil.copytree(disk, copy, ignore=shutil.ignore_patterns("reserve*"))
    finally:
        cluster.resume(node)
    yield
    cluster.kill(node)
    empty(disk)
    shutil.copytree(copy, disk, dirs_exist_ok=True)
    shutil.rmtree(copy)


@pytest.fixture
def cluster(fresh_cluster):
    fresh_cluster.redis().execute_command("KV.CREATE", "t")
    fresh_cluster.redis().hset("t", "old", "1")
    fresh_cluster.wait_until_equal()
    return fresh_cluster


def write_and_be_heard(cluster):
    """Nodes tell the controller every 150 ms how far their logs have come."""
    cluster.redis().hset("t", "new", "2")
    time.sleep(0.5)


def start_without_leaders(cluster, *names):
    """kvctl would wait for them."""
    for name in names:
        cluster.kvctl("playground", "start", name, "--timeout", "1s")
    time.sleep(ELECTIONS)


def revive_all(cluster):
    for group in cluster.groups():
        if not group["leader"]:
            result = cluster.kvctl("group", "unsafe-recover", group["id"], "--yes")
            assert result.returncode == 0, result.stdout + result.stderr


def advice(cluster):
    return " ".join(one["advice"] for one in cluster.json("doctor")["findings"] if one["code"] == "RK010")


def test_a_rollback_is_detected_after_a_power_failure(cluster):
    keeper, victim, laggard = (one["node"] for one in cluster.group_of("t")["replicas"])
    cluster.kill(laggard)
    with older_disk(cluster, victim):
        cluster.redis(timeout=30).hset("t", "new", "2")
        time.sleep(WITNESSED)
        cluster.kill("controller-1", keeper)
    start_without_leaders(cluster, "controller-1", victim, laggard)
    assert not cluster.group_of("t")["leader"]
    cluster.start(keeper)
    assert wait_for(lambda: cluster.redis().hgetall("t"), 30, "the table") == {b"old": b"1", b"new": b"2"}


def test_a_controller_with_older_metadata_halts_until_it_is_recovered(cluster):
    with older_disk(cluster, "controller-1"):
        cluster.redis().execute_command("KV.CREATE", "later")
        cluster.redis().hset("later", "k", "v")
        time.sleep(0.5)
    cluster.kvctl("playground", "start", "controller-1", "--timeout", "1s")

    def status():
        result = cluster.kvctl("status")
        return result.stdout + result.stderr

    wait_for(lambda: "the metadata has gone back in time" in status(), what="the reason")
    assert "kvctl metadata recover" in status()
    cluster.kill("controller-1")
    shutil.rmtree(cluster.directory / "controller-1" / "data")
    result = cluster.kvctl("metadata", "recover")
    assert result.returncode == 0, result.stdout + result.stderr
    cluster.start("controller-1")
    assert wait_for(lambda: cluster.redis().hget("later", "k"), 30, "the table") == b"v"


def test_what_two_nodes_had_is_waited_for(cluster):
    """One of them has it no more, the other is away, and the third one never got it."""
    group = cluster.group_of("t")
    keeper, victim, laggard = (one["node"] for one in group["replicas"])
    with older_disk(cluster, victim):
        cluster.kill(laggard)
        write_and_be_heard(cluster)
        cluster.kill(keeper)
    start_without_leaders(cluster, victim, laggard)
    assert not cluster.group_of("t")["leader"]
    said = f"writes are missing on {victim}, possibly because a disk was restored from an older copy: start {keeper};"
    wait_for(lambda: said in advice(cluster), what="the advice")
    assert f"{victim} has lost log entries of group {group['id']}," in cluster.kvctl("cluster", "why").stdout
    # The node knows it by now.
    cluster.kill("controller-1", victim)
    start_without_leaders(cluster, "controller-1", victim)
    assert not cluster.group_of("t")["leader"] and said in advice(cluster)
    cluster.start(keeper)
    assert wait_for(lambda: cluster.redis().hgetall("t"), 30, "the table") == {b"old": b"1", b"new": b"2"}
    wait_for(lambda: cluster.kvctl("doctor").returncode == 0, 30, "a healthy cluster")


@pytest.mark.extended
def test_what_no_node_has_is_given_up_by_an_operator(cluster):
    cluster.wait_until_risen()
    nodes = [one["node"] for one in cluster.group_of("t")["replicas"]]
    with older_disk(cluster, nodes[0]), older_disk(cluster, nodes[1]), older_disk(cluster, nodes[2]):
        write_and_be_heard(cluster)
    start_without_leaders(cluster, *nodes)
    group = cluster.group_of("t")["id"]
    assert f"if no node has them any more: kvctl group unsafe-recover {group}" in advice(cluster)
    assert "known entries, and any later ones" in cluster.kvctl("group", "unsafe-recover", group, "--dry-run").stdout
    revive_all(cluster)
    assert wait_for(lambda: cluster.redis().hgetall("t"), 30, "the table") == {b"old": b"1"}
    wait_for(lambda: cluster.kvctl("doctor").returncode == 0, 60, "a healthy cluster")


@pytest.mark.extended
def test_a_revival_keeps_what_the_copy_has(cluster):
    """The one that is left whole has less."""
    cluster.wait_until_risen()
    group = cluster.group_of("t")
    lost, victim, laggard = (one["node"] for one in group["replicas"])
    cluster.kill(laggard)
    cluster.redis().hset("t", "copied", "1")
    with older_disk(cluster, victim):
        write_and_be_heard(cluster)
        cluster.kill(lost)
    start_without_leaders(cluster, victim, laggard)
    plan = wait_for(lambda: cluster.kvctl("group", "unsafe-recover", group["id"], "--dry-run").stdout, what="a plan")
    assert f"from its replica on {victim}" in plan and f"make sure that {lost} are stopped" in plan
    revive_all(cluster)
    assert wait_for(lambda: cluster.redis().hgetall("t"), 30, "the table") == {b"old": b"1", b"copied": b"1"}


def test_replicas_that_were_deleted_since_are_deleted_again(cluster):
    """Else two of them would be a second group, and the node could never have a replica of the first."""
    group = cluster.group_of("t")
    node = group["replicas"][0]["node"]

    def replace(old, deletions):
        result = cluster.kvctl("replace", "--group", group["id"], "--replica", old, "--wait")
        assert result.returncode == 0, result.stdout + result.stderr
        wait_for_deletions(deletions)

    def wait_for_deletions(count):
        wait_for(lambda: cluster.kvctl("cluster", "why").stdout.count("has deleted its retired replica") == count, 30, "a deletion")

    with older_disk(cluster, node):
        replace(node, deletions=1)
    cluster.kill("controller-1")
    for name in ("controller-1", node):
        cluster.start(name)
    wait_for_deletions(2)
    replace(group["replicas"][1]["node"], deletions=3)
    assert node in [one["node"] for one in cluster.group_of("t")["replicas"]]


@pytest.mark.extended
def test_a_new_owner_that_is_lost_is_not_waited_for(tmp_path):
    slow_copies = {"KVNODE_COPY_RATE": "256KiB"}
    with contextmanager(_running)(tmp_path / "cluster", "--nodes", "5", "--spares", "2", environment=slow_copies) as cluster:
        cluster.wait_until_risen()
        cluster.json("table", "create", "t", "--consistency", "quorum", "--vranges", "2")
        group = cluster.json("shard", "list", "t")["shards"][0]["group"]
        records = {b"%d" % number: b"v" * 2_000 for number in range(1_000)}
        cluster.redis(timeout=30).hset("t", mapping=records)

        def operation():
            return cluster.json("ops", "list")["operations"][-1]

        with older_disk(cluster, "node-4"):
            # It stood still while its disk was copied. If that took long, it counts as ill for a while.
            replace = ("replace", "--group", group, "--replica", "node-1", "--with", "node-4", "--no-wait")
            wait_for(lambda: cluster.kvctl(*replace).returncode == 0, what="a replacement by node-4")
            wait_for(lambda: operation()["step"] == "catchingUp", what="the copy")
        cluster.start("node-4")
        wait_for(lambda: operation()["step"] == "done", 60, "the end of the replacement")
        replicas = next(one["replicas"] for one in cluster.groups() if one["id"] == group)
        assert {one["node"] for one in replicas} == {"node-2", "node-3", "node-5"}
        assert cluster.redis(timeout=30).hgetall("t") == records


def test_nodes_that_came_back_empty_are_not_waited_for(cluster):
    group = cluster.group_of("t")
    nodes = [one["node"] for one in group["replicas"][:2]]
    cluster.kill(*nodes)
    for node in nodes:
        empty(cluster.directory / node / "data")
        cluster.kvctl("playground", "start", node, "--timeout", "1s")
    said = f"only if that data is lost for good: kvctl group unsafe-recover {group['id']}"
    wait_for(lambda: said in advice(cluster), what="the advice")
    assert "came back empty, so no majority is left: start " in advice(cluster)
    remedies = [one["advice"] for one in cluster.json("doctor")["findings"] if one["code"] == "RK020"]
    assert len(remedies) == 2 and all(one.startswith("it came back empty") for one in remedies), remedies
