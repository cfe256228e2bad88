"""A cluster of released programs is upgraded under load, daemon by daemon, and goes the same way back. On the
way it loses a leader, splits a table, replaces a node and backs its metadata up, with both versions at work."""

import json
import shutil
import subprocess
from functools import partial
from pathlib import Path

import pytest
from conftest import BINARIES, Cluster, running, wait_for
from harness.versions import LOWEST_FORMAT, VERSION
from mixed_cluster import MixedCluster
from test_metrics import fetch, programs
from test_quotas import send
from test_split import Traffic, assert_tiled, shards
from test_storage import fill, follower_of

pytestmark = pytest.mark.fault

CONTROLLERS = ["controller-1", "controller-2", "controller-3"]
NODES = ["node-1", "node-2", "node-3", "node-4"]
ROUTERS = ["router-2", "router-1"]
ORDERS = {"controllers-first": CONTROLLERS + NODES + ROUTERS,
          "nodes-first": NODES + CONTROLLERS + ROUTERS}
#: One write of each client may be in doubt when its leader is killed.
CLIENTS = 8

#: Questions to kvctl whose answers programs read.
QUESTIONS = [question.split() for question in (
    "cluster wait", "status", "node list", "group list", "shard list table", "load top --once", "doctor", "cluster why", "version",
    "table list", "table describe table", "record get table a000000", "record list table --limit 2", "ops list",
    "ops show 1", "ops watch 1", "config list", "config get repair", "controller list", "metadata show",
    "backup status", "backup list", "backup show", "backup verify", "audit list", "audit verify",
    "node scrub node-1 --status", "playground status", "split table --dry-run", "replace node-1 --dry-run",
    "node drain node-1 --dry-run", "record get table nowhere", "record get nowhere a",
    "table create table", "table describe nowhere", "ops show 999", "config set repair nonsense",
    "replace nowhere", "split table --shard 999", "shard merge 999", "group transfer-leader 1 nowhere")]


@pytest.fixture
def mixed(tmp_path, latest_release, request):
    """A cluster of released programs alone."""
    cluster = MixedCluster(tmp_path / "cluster", latest_release / "programs",
                           "--backup-to", str(tmp_path / "backup"), *getattr(request, "param", ()))
    try:
        cluster.up()
        cluster.wait_until_risen()
        # While the level of a new cluster rises, its controllers poll each other, with a connection each time.
        cluster.connects.write_text("")
        # What moves away is compared and deleted at once.
        do(cluster, "config", "set", "release.after", "0s")
        yield cluster
    finally:
        cluster.kvctl("playground", "down")
        for data in cluster.directory.glob("*/data*"):
            shutil.rmtree(data, ignore_errors=True)


def do(cluster, *words):
    result = cluster.kvctl(*words)
    assert result.returncode == 0, f"{words}: {result.stdout}{result.stderr}"


def lose_a_leader(cluster, binaries):
    """Kills the leader of a group with the table's records; it comes back with the programs of `binaries`."""
    group = next(one for one in cluster.groups() if one["id"] == shards(cluster)[0]["group"])
    cluster.kill(group["leader"])
    cluster.exchange(binaries, group["leader"])


def move_records(cluster):
    """Splits the table over both groups, and joins it again."""
    do(cluster, "split", "table", "--at", "k012", "--to", 3 - shards(cluster)[0]["group"], "--wait")
    left = min(shards(cluster), key=lambda one: one["start"])
    do(cluster, "shard", "merge", left["id"], "--wait")
    assert_tiled(cluster)


def replace_a_node(cluster):
    """Moves all replicas of a node to the spare; it is the next spare."""
    holders = {replica["node"] for group in cluster.groups() for replica in group["replicas"]}
    node = max(holders)
    do(cluster, "replace", node, "--wait")
    do(cluster, "node", "spare", node)


def back_up(cluster):
    do(cluster, "backup", "now")
    do(cluster, "backup", "verify")


def ask_everything(cluster):
    """The document of each question by its exit code, and the pages of each program."""
    def ask(question):
        result = cluster.kvctl(*question, "-o", "json")
        # Parts of the load's document are there only while enough requests were sampled, and while one key is hot.
        if "top" not in question or ("median" in result.stdout and "hottest" in result.stdout):
            return result
        if "median" in result.stdout:
            shard = next(one for one in json.loads(result.stdout)["shards"] if "median" in one)
            reads = cluster.redis().pipeline(transaction=False)
            for _ in range(500):
                reads.hget(shard["table"], shard["median"])
            reads.execute()
        return None

    answers = {}
    for question in QUESTIONS:
        result = wait_for(partial(ask, question), what="a sampled load")
        answers[" ".join(question)] = {f"exit {result.returncode}": json.loads(result.stdout or "null")}
    for program, daemon in programs(cluster).items():
        pages = fetch(daemon, "/")[2].decode().splitlines()[1:]
        answers[program] = {page: fetch(daemon, page)[0] for page in pages}
    return answers


def differences(old, new, place=""):
    """What a program that reads `old` would miss in `new`: keys, and other kinds of values."""
    if isinstance(old, list) and isinstance(new, list):
        # An element has the keys that it has anything to say for.
        old, new = ({index: one for element in elements for index, one in (
            element.items() if isinstance(element, dict) else [("element", element)])}
                    for elements in (old, new))
        if not new:
            return
    if isinstance(old, dict) and isinstance(new, dict):
        if place.endswith(".event") and old.get("type") != new.get("type"):
            # Each type of event has fields of its own.
            old = old | {"fields": {}}
        for key, value in old.items():
            if key in new:
                yield from differences(value, new[key], f"{place}.{key}")
            else:
                yield f"{place}.{key}"
    elif type(old) is not type(new) and None not in (old, new):
        yield f"{place}: {old!r}, now {new!r}"


def travel(cluster, traffic, binaries, names, stops):
    """Exchanges the programs of `names` in this order, and works in the mixed state behind each of `stops`."""
    for name in names:
        cluster.exchange(binaries, name)
        if name in stops:
            lose_a_leader(cluster, binaries)
            move_records(cluster)
            replace_a_node(cluster)
            back_up(cluster)
        traffic.go_on()
    assert set(cluster.programs().values()) == {binaries}


def check(cluster, traffic, kills):
    traffic.check()
    errors = traffic.workload.errors
    assert all(error.startswith("ResponseError: UNKNOWN") for error in errors), errors
    assert sum(errors.values()) + len(traffic.inserts.unknown) <= kills * CLIENTS, errors
    cluster.wait_until_equal()
    cluster.check_logs()


@pytest.mark.parametrize(
    "order", ["controllers-first", pytest.param("nodes-first", marks=pytest.mark.long)])
def test_upgrade_and_way_back(mixed, order):
    names, released = ORDERS[order], mixed.binaries
    with Traffic(mixed, records=2_000, pause=0.01) as traffic:
        travel(mixed, traffic, BINARIES, names, stops=["node-2"])
        today = ask_everything(mixed)
        travel(mixed, traffic, released, names[::-1], stops=[])
        before = ask_everything(mixed)
    check(mixed, traffic, kills=1)
    lost = list(differences(before, today))
    assert not lost, lost
    old, new = ({one["name"] for one in answers["config list"]["exit 0"]["settings"]}
                for answers in (before, today))
    assert old <= new, old - new


def test_an_engine_ahead_of_its_log_is_a_loss_from_now_on(tmp_path, first_release):
    """The programs of the first release leave one so when they end while they take a snapshot over, and go on from there.
    Today's tell that from a log that was put back, once they have started with the store."""
    cluster = Cluster(tmp_path / "cluster")
    cluster.binaries = first_release / "programs"
    with running(cluster):
        cluster.redis().execute_command("KV.CREATE", "table")
        fill(cluster.redis(), "table", 100)
        node = follower_of(cluster, "table")
        log = Path(cluster.daemons[node]["data"][0], "log")
        said = cluster.directory / "logs" / f"{node}.log"
        do(cluster, "playground", "stop", node)
        old = shutil.copytree(log, cluster.directory / "old-log")

        def write_and_put_back(prefix):
            fill(cluster.redis(), "table", 100, prefix=prefix)
            cluster.wait_until_equal()
            do(cluster, "playground", "stop", node)
            shutil.rmtree(log)
            shutil.copytree(old, log)
        cluster.start(node)
        write_and_put_back("released")
        cluster.down()
        cluster.binaries = BINARIES
        cluster.up()
        write_and_put_back("today")
        assert "replica stopped" not in said.read_text()
        cluster.kvctl("playground", "start", node)
        wait_for(lambda: "replica stopped" in said.read_text(), what="the replica's end")


@pytest.mark.extended
def test_an_old_router_that_misses_the_finalization_stops_serving(mixed):
    new, old = mixed.redis().by_router
    old.execute_command("KV.CREATE", "t")
    old.hset("t", "k", "v")
    mixed.exchange(BINARIES, "router-1", *CONTROLLERS, *NODES)
    assert "router-2" in mixed.kvctl("upgrade", "finalize", "--yes").stderr
    do(mixed, "cluster", "wait")

    # It keeps its map and its connections to the nodes.
    assert old.hget("t", "k") == b"v"
    mixed.pause("router-2")
    try:
        for name in CONTROLLERS:
            do(mixed, "playground", "stop", name)
            mixed.start(name)
        wait_for(lambda: mixed.kvctl("upgrade", "finalize", "--yes").returncode == 0, what="the finalization")
        assert wait_for(lambda: new.hget("t", "k")) == b"v"
    finally:
        mixed.resume("router-2")
    wait_for(lambda: isinstance(send(old, "HGET t k")[0], Exception), 15, "the old router to stop serving")
    mixed.exchange(BINARIES, "router-2")
    assert wait_for(lambda: old.hget("t", "k")) == b"v"


def test_an_old_node_when_the_level_has_risen(upgraded_cluster, latest_release, tmp_path):
    """It is refused by name, loses nothing, and goes on when its new program is back."""
    cluster, data = upgraded_cluster, upgraded_cluster.directory / "node-2/data"
    with Traffic(cluster, records=2_000, pause=0.01) as traffic:
        do(cluster, "upgrade", "finalize", "--yes")
        do(cluster, "playground", "stop", "node-2")
        before = {path: path.read_bytes() for path in data.rglob("*") if path.is_file()}
        cluster.binaries = latest_release / "programs"
        refused = cluster.kvctl("playground", "start", "node-2")
        cluster.binaries = BINARIES
        assert refused.returncode == 1 and f"Install {VERSION} or later" in refused.stderr, refused.stderr
        assert {path: path.read_bytes() for path in data.rglob("*") if path.is_file()} == before
        # One that has no data to tell by.
        log = tmp_path / "node-9.log"
        with log.open("w") as output, subprocess.Popen(
                [latest_release / "programs/kvnode", "--name=node-9", f"--data={tmp_path / 'node-9'}",
                 "--listen-rpc=127.0.0.1:0", f"--controllers={cluster.info['controllers'][0]['rpc']}"],
                stderr=output) as newcomer:
            wait_for(lambda: f"node-9 supports format versions up to {LOWEST_FORMAT}" in log.read_text(), what="the refusal")
            newcomer.kill()
        cluster.start("node-2")
        cluster.wait_until_caught_up()
        traffic.go_on()
    traffic.check()
    traffic.assert_no_errors()


@pytest.mark.long
@pytest.mark.parametrize("mixed", [(), ("--metadata", "etcd")], ids=["embedded", "etcd"], indirect=True)
@pytest.mark.parametrize("order", ORDERS)
def test_work_after_every_step(mixed, order):
    names, released = ORDERS[order], mixed.binaries
    with Traffic(mixed, records=2_000, pause=0.01) as traffic:
        travel(mixed, traffic, BINARIES, names, stops=names)
        travel(mixed, traffic, released, names[::-1], stops=names)
    check(mixed, traffic, kills=2 * len(names))
