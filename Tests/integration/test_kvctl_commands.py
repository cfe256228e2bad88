"""kvctl's hints, inspection commands and `node decommission`."""

import json

import pytest
from conftest import _running, run, wait_for
from fake_controller import FakeController

USAGE, UNHEALTHY, REFUSED = 2, 5, 7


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


@pytest.mark.parametrize("verdict, code", [("healthy", 0), ("degraded", UNHEALTHY)])
def test_health(verdict, code):
    health = {"verdict": verdict, "isWhole": True, "findings": [], "notices": []}
    with FakeController(status=health | {"nodes": []}) as fake:
        text, document = run("kvctl", "cluster", "health", *fake.flags), run("kvctl", "cluster", "health", "-o", "json", *fake.flags)
    assert text.returncode == document.returncode == code
    assert text.stdout.startswith(verdict) and text.stdout.count("\n") == 1
    assert json.loads(document.stdout) == health


def test_routers_and_node_describe(pool):
    assert [router["name"] for router in pool.json("router", "list")["routers"]] == ["router-1"]
    described = pool.json("node", "describe", "node-3")
    assert [group["id"] for group in described["groups"]] == [group["id"] for group in pool.groups()]
    assert described["node"]["disks"][0]["path"] in succeed(pool, "node", "describe", "node-3")
    assert pool.json("node", "describe", "node-4")["groups"] == []
    assert pool.kvctl("node", "describe", "node-9").returncode == REFUSED


def test_decommission_several_nodes(pool):
    succeed(pool, "record", "put", "t", "k", "v")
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
    assert members(pool) == before and {node["weight"] for node in pool.json("node", "list")["nodes"]} == {10}

    assert [line.split()[2] for line in succeed(pool, *command, "--yes").splitlines()[1:]] == ["drained"] * 3
    assert members(pool) == [["node-3", "node-5", "node-6"]] * len(before)
    copies = [one for one in pool.json("ops", "list")["operations"] if one["kind"] == "replaceReplica"]
    assert {copy["to"] for copy in copies} == {"node-5", "node-6"}
    again = {node["name"]: node["state"] for node in pool.json(*command, "--yes")["nodes"]}
    assert again == {"node-1": "draining", "node-2": "draining", "node-4": "up"}
    assert pool.json("record", "get", "t", "k")["value"] == "v"


@pytest.mark.extended
@pytest.mark.real_timers
def test_decommission_a_dead_node(fresh_cluster):
    cluster = fresh_cluster
    succeed(cluster, "record", "put", "t", "k", "v")
    succeed(cluster, "playground", "stop", "node-2", "--kill")
    wait_for(lambda: cluster.json("node", "describe", "node-2")["node"]["state"] == "down")
    [node] = cluster.json("node", "decommission", "node-2", "--yes")["nodes"]
    assert node["replicas"] == 0
    assert "as last reported" in succeed(cluster, "node", "describe", "node-2")
    succeed(cluster, "node", "remove", "node-2", "--yes")
    cluster.wait_until_healthy()
    assert cluster.json("record", "get", "t", "k")["value"] == "v"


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
    assert "(1 spare)" not in succeed(cluster, "cluster", "health")
    succeed(cluster, "node", "weight", "node-2", "10")
    assert "(1 spare)" in succeed(cluster, "cluster", "health")
    assert "weight" not in cluster.kvctl("node", "spare", "node-2", "--end").stderr
