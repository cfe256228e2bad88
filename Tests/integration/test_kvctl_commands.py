"""kvctl's aliases, hints, inspection commands and `node decommission`."""

import json
import signal
import subprocess

import pytest
from conftest import BINARIES, _running, run, wait_for
from fake_controller import FakeController, Refusal

USAGE, UNHEALTHY, REFUSED, INTERRUPTED = 2, 5, 7, 130


@pytest.fixture(scope="module")
def pool(tmp_path_factory):
    """Three nodes with replicas, and three spares. Only one test changes it."""
    yield from _running(tmp_path_factory.mktemp("pool"), "--nodes", "6", "--spares", "3")


def succeed(cluster, *words):
    result = cluster.kvctl(*words)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def members(cluster):
    return [sorted(replica["node"] for replica in group["replicas"]) for group in cluster.groups()]


@pytest.mark.parametrize("typed, suggested", [
    ("decommission node-1", "node decommission"), ("cordon", "node weight"), ("node status", "node describe"),
    ("pitr", "table restore"), ("help mTLS", "security require"), ("rollback", "upgrade hold"),
    ("table undrop orders", "table restore"), ("unsplit orders", "ops reverse"), ("throttle", "copy.rate"),
    ("clients", "load who")])
def test_familiar_terms_lead_to_commands(typed, suggested):
    result = run("kvctl", *typed.split())
    assert result.returncode == USAGE and suggested in result.stderr, result


@pytest.mark.parametrize("alias, released", [
    ("events --search split", "story --words split"), ("node drain n --end", "drain n --end"),
    ("group unsafe-recover 3 --yes", "group revive 3 --yes"), ("upgrade finalize --yes", "upgrade finish --yes"),
    ("certs ca", "certs authority"), ("certs rotate --new-root-secret --yes", "certs rotate --new-seal --yes"),
    ("table create t --if-not-exists", "table create t --if-missing"),
    ("user password u --keep-old --password-file -", "user password u --beside --password-file -"),
    ("user password u --revoke-old", "user password u --end-old"),
    ("join-token --role node --ttl 2h", "join-token --role node --for 2h")])
def test_an_alias_sends_the_same_request(alias, released):
    def requests(line):
        with FakeController() as fake:
            result = run("kvctl", *line.split(), *fake.flags, input="a password of some length")
        assert fake.asked, result
        return fake.asked

    assert requests(alias) == requests(released)


@pytest.mark.parametrize("verdict, code", [("healthy", 0), ("degraded", UNHEALTHY)])
def test_health(verdict, code):
    health = {"verdict": verdict, "isWhole": True, "findings": [], "notices": []}
    with FakeController(status=health | {"nodes": []}) as fake:
        text, document = run("kvctl", "health", *fake.flags), run("kvctl", "health", "-o", "json", *fake.flags)
    assert text.returncode == document.returncode == code
    assert text.stdout.startswith(verdict) and text.stdout.count("\n") == 1
    assert json.loads(document.stdout) == health


def test_routers_and_node_describe(pool):
    assert [router["name"] for router in pool.json("routers")["routers"]] == ["router-1"]
    described = pool.json("node", "describe", "node-3")
    assert [group["id"] for group in described["groups"]] == [group["id"] for group in pool.groups()]
    assert described["node"]["disks"][0]["path"] in succeed(pool, "node", "describe", "node-3")
    assert pool.json("node", "describe", "node-4")["groups"] == []
    assert pool.kvctl("node", "describe", "node-9").returncode == REFUSED


def test_decommission_several_nodes(pool):
    succeed(pool, "put", "t", "k", "v")
    pool.wait_until_caught_up()
    before = members(pool)
    # A plain drain of node-1 would choose node-4.
    leaving = ["node-1", "node-2", "node-4"]
    command = ["node", "decommission", *leaving]
    for extra in (["node-5", "--yes"], ["node-9", "--yes"], []):
        assert pool.kvctl(*command, *extra).returncode == REFUSED, extra
    plan = pool.json(*command, "node-1", "--dry-run")
    assert plan["nodes"] == leaving and len(plan["moves"]) == 2 * len(before)
    assert {move["to"] for move in plan["moves"]} == {"node-5", "node-6"}
    assert members(pool) == before and {node["weight"] for node in pool.json("nodes")["nodes"]} == {10}

    assert [line.split()[2] for line in succeed(pool, *command, "--yes").splitlines()[1:]] == ["drained"] * 3
    assert members(pool) == [["node-3", "node-5", "node-6"]] * len(before)
    copies = [one for one in pool.json("ops", "list")["operations"] if one["kind"] == "replaceReplica"]
    assert {copy["to"] for copy in copies} == {"node-5", "node-6"}
    again = {node["name"]: node["state"] for node in pool.json(*command, "--yes")["nodes"]}
    assert again == {"node-1": "draining", "node-2": "draining", "node-4": "up"}
    assert pool.json("get", "t", "k")["value"] == "v"


@pytest.mark.extended
@pytest.mark.real_timers
def test_decommission_a_dead_node(fresh_cluster):
    cluster = fresh_cluster
    succeed(cluster, "put", "t", "k", "v")
    succeed(cluster, "playground", "stop", "node-2", "--kill")
    wait_for(lambda: cluster.json("node", "describe", "node-2")["node"]["state"] == "down")
    [node] = cluster.json("node", "decommission", "node-2", "--yes")["nodes"]
    assert node["replicas"] == 0
    assert "as last reported" in succeed(cluster, "node", "describe", "node-2")
    succeed(cluster, "node", "remove", "node-2", "--yes")
    cluster.wait_until_healthy()
    assert cluster.json("get", "t", "k")["value"] == "v"


@pytest.mark.extended
def test_a_decommissioned_node_needs_its_weight_back(fresh_cluster):
    cluster, remedy = fresh_cluster, "kvctl node weight node-2 10"
    cluster.wait_until_caught_up()
    assert "can be decommissioned" in succeed(cluster, "node", "decommission", "node-2", "--dry-run")
    succeed(cluster, "node", "decommission", "node-2", "--yes")
    assert "node-2: is drained" in cluster.kvctl("doctor").stdout
    for command in (["drain", "node-2", "--end"], ["spare", "node-2"]):
        result = cluster.kvctl("node", *command)
        assert result.returncode == 0 and remedy in result.stderr, result
    assert remedy in cluster.kvctl("doctor").stdout
    cluster.wait_until_healthy()
    assert "(1 spare)" not in succeed(cluster, "health")
    succeed(cluster, "node", "weight", "node-2", "10")
    assert "(1 spare)" in succeed(cluster, "health")
    assert "weight" not in cluster.kvctl("node", "spare", "node-2", "--end").stderr


DECOMMISSION = ["node", "decommission", "n", "--yes"]
DRAIN = {"id": 7, "kind": "drain", "from": "n", "step": "moving", "finished": False}


def controller_with(operations, **answers):
    """Node n holds one replica."""
    nodes = {"nodes": [{"name": "n", "state": "up", "weight": 0}]}
    return FakeController(node_decommission_check={"nodes": ["n"]}, nodes=nodes, ops_list={"operations": operations},
                          status=nodes | {"groups": [{"id": 1, "replicas": [{"node": "n"}]}]}, **answers)


@pytest.mark.parametrize("step, code", [("done", 0), ("cancelled", 1)])
def test_an_interrupted_decommission_rejoins_its_drain(step, code):
    operations = []
    with controller_with(operations, drain={"operation": DRAIN}, ops_show={"operation": DRAIN}) as fake:
        with subprocess.Popen([BINARIES / "kvctl", *DECOMMISSION, *fake.flags]) as first:
            try:
                wait_for(lambda: "ops.show" in fake.verbs())
            finally:
                first.send_signal(signal.SIGINT)
        assert first.returncode == INTERRUPTED
        operations.append(DRAIN)
        fake.answers["ops.show"] = {"operation": DRAIN | {"step": step, "finished": True}}
        assert run("kvctl", *DECOMMISSION, *fake.flags).returncode == code
    assert fake.verbs().count("drain") == 1


def test_decommission_waits_for_an_operation_on_its_group():
    operations = [{"id": 6, "kind": "replaceReplica", "group": 1, "step": "copying"}]

    def drain(_):
        if operations:
            raise Refusal("group 1 is busy")
        return {"operation": DRAIN}

    def show(arguments):
        operations.clear()
        return {"operation": {"id": arguments["operation"], "step": "done", "finished": True}}

    with controller_with(operations, drain=drain, ops_show=show) as fake:
        result = run("kvctl", *DECOMMISSION, *fake.flags)
    assert result.returncode == 0, result.stderr
    assert [arguments["operation"] for verb, arguments in fake.asked if verb == "ops.show"] == [6, 7]


def test_decommission_fails_if_a_replica_returns():
    done = {"operation": DRAIN | {"step": "done", "finished": True}}
    with controller_with([], drain={"operation": DRAIN}, ops_show=done) as fake:
        fake.answers["nodes"] = {"nodes": [{"name": "n", "state": "up", "weight": 0, "replicas": 1}]}
        result = run("kvctl", *DECOMMISSION, *fake.flags)
    assert result.returncode == 1 and "still holds replicas" in result.stderr, result


@pytest.mark.extended
@pytest.mark.parametrize("verb, weights", [("node.decommission.check", [0, 20]), ("drain", [0, 20]), ("ops.show", [0])])
def test_a_refused_decommission_restores_the_weight_unless_a_drain_started(verb, weights):
    def refuse_after_the_first_check(_):
        if "node.weight" in fake.verbs():
            raise Refusal("the target is taken")
        return {"nodes": ["n"]}

    with controller_with([], node_weight={}, drain={"operation": DRAIN}) as fake:
        fake.answers["nodes"] = {"nodes": [{"name": "n", "state": "up", "weight": 20}]}
        fake.answers[verb] = refuse_after_the_first_check
        result = run("kvctl", *DECOMMISSION, *fake.flags)
    assert result.returncode == REFUSED, result
    assert [arguments["weight"] for asked, arguments in fake.asked if asked == "node.weight"] == weights
    assert ("run the same command" in result.stderr) == (weights == [0])
