"""The admin protocol as it is, beyond what kvctl sends: numbers that cannot be, and dry runs of every verb.

RANGEKEEPER_SEED (1) draws other arguments.
"""

import os
import random
import re

import pytest
from admin_client import AdminClient
from conftest import REPOSITORY

SEED = int(os.environ.get("RANGEKEEPER_SEED", "1"))
CALLS = [*sorted((REPOSITORY / "Sources/controller/AdminAPI/Calls").glob("*.swift")),
         REPOSITORY / "Sources/controller/ControllerRuntime/Console/ForecastChild.swift"]
#: For every argument that is a number, or has one in it.
NUMBERS = {
    "group": [0, 2**32 - 1], "shard": [0, 2**32 - 1], "operation": [0, 2**32 - 1],
    "job": [0, 2**64 - 1], "weight": [-1, 2**63 - 1], "seconds": [-1, 1e-300, 1e308],
    "limit": [-(2**63), 2**63 - 1], "virtualRanges": [-(2**63), 2**63 - 1, 0, 1],
    "replicas": [-(2**63), 2**63 - 1], "offset": [-(2**63), 2**63 - 1],
    "columns": [-(2**63), 2**63 - 1], "since": [0, 2**64 - 1], "until": [0, 2**64 - 1],
    "value": [f"{2**64 - 1}:{'0' * 64}", f"0:{'0' * 64}", f"{2**64 - 1}d", "213504d"],
    "at": [f"revision:{2**64 - 1}", f"time:{2**64 - 1}", "revision:0", "hash:65536"],
    "to": [str(2**32), "0"],
}
#: These begin something that the others would have to wait for, or shut the test out.
TOO_MUCH = {"drain", "replace", "rebalance", "backup.now", "backup.verify", "metadata.migrate", "metadata.check",
            "security.require", "security.open", "certs.rotate"}


@pytest.fixture
def backed_up(fresh_cluster):
    """A cluster of its own, for what these tests would do to others."""
    assert fresh_cluster.kvctl("table", "create", "t").returncode == 0
    return fresh_cluster


def verbs(client):
    return client.call("nonsense")["message"].partition("there are ")[2].split(", ")


def address(cluster):
    return cluster.daemons["controller-1"]["rpc"]


def state(cluster):
    # Rates change by themselves.
    tables = [{key: value for key, value in table.items() if key not in ("reads", "writes")}
              for table in cluster.json("table", "list")["tables"]]
    return (cluster.json("config", "list"), tables, cluster.json("ops", "list"), cluster.json("audit", "list"), cluster.json("user", "list"),
            [(node["name"], node["state"], node["weight"], node.get("maintenanceUntil")) for node in cluster.json("node", "list")["nodes"]])


def drawable(cluster):
    """Values for every argument that the protocol has: by its type, or what the cluster has of that name."""
    nodes = [node["name"] for node in cluster.json("node", "list")["nodes"]]
    settings = [setting["name"] for setting in cluster.json("config", "list")["settings"]]
    by_type = {"Bool": [True, False], "Int": [-(2**63), 0, 1, 3, 2**63 - 1], "UInt32": [0, 1, 2, 2**32 - 1], "UInt64": [0, 1, 2**64 - 1],
               "Double": [-1, 60, 1e308], "String": ["", "t", "1"], "[String]": [[], ["t"]], "[[String]]": [[], [["t"]]],
               "JSONValue": [{}, 1], "Question": [{}], "RestoreSecrets": [{}], "[Setting]": [[]], "[Entry]": [[]]}
    source = "".join(path.read_text() for path in CALLS)
    requests = "".join(re.findall(r"^extension API \{$.*?^\}$", source, re.MULTILINE | re.DOTALL))
    arguments = re.findall(r"var (\w+): ([\w\[\]]+)\??$", requests, re.MULTILINE)
    # Those that name a place name none but the cluster's own.
    return {name: by_type[kind] for name, kind in arguments} | {
        "table": ["t"], "name": ["t", "new", *settings[:3]], "node": nodes, "with": nodes, "value": ["default", "off", "77s"],
        "address": [address(cluster)], "endpoints": [[]], "move": [""], "dryRun": [True]}


@pytest.mark.long
def test_a_dry_run_changes_nothing_whatever_its_arguments(backed_up):
    source = random.Random(SEED)
    values = drawable(backed_up)
    backed_up.wait_until_risen()
    before = state(backed_up)
    with AdminClient(address(backed_up)) as client:
        for verb in verbs(client):
            for _ in range(30):
                names = {"dryRun", *source.sample(sorted(values), source.randrange(len(values) // 2))}
                client.call(verb, **{name: source.choice(values[name]) for name in sorted(names)})
            assert state(backed_up) == before, f"a dry run of {verb} has changed something"


def test_no_number_ends_the_acting_controller(backed_up):
    pid = backed_up.pid("controller-1")
    with AdminClient(address(backed_up)) as client:
        for verb in set(verbs(client)) - TOO_MUCH:
            for argument, values in NUMBERS.items():
                for value in values:
                    named = {"table": "t", "name": "repair.after", "node": "nobody",
                             "operation": 4_000_000_000, "shard": 4_000_000_000, argument: value}
                    answer = client.call(verb, **named)
                    assert "ok" in answer, (verb, named)
    status = backed_up.json("status")
    assert status["controllers"][0]["acting"] and backed_up.pid("controller-1") == pid


def test_a_dry_run_changes_nothing_whatever_the_verb(backed_up):
    """What has no plan refuses it."""
    cluster = backed_up
    arguments = {
        "table.create": {"name": "new"}, "table.drop": {"name": "t"},
        "config.set": {"name": "repair.after", "value": "77s"},
        "node.weight": {"node": "node-1", "weight": 50}, "node.spare.end": {"node": "node-4"},
        "node.maintenance": {"node": "node-1", "seconds": 60}, "drain.end": {"node": "node-1"},
        "controller.add": {"name": "c", "address": address(cluster)}, "split": {"table": "t", "at": "k"},
        "drain": {"node": "node-1"}, "move": {"shard": 1}, "metadata.migrate": {"to": "etcd"},
    }

    cluster.wait_until_risen()
    before = state(cluster)
    planned = set()
    with AdminClient(address(cluster)) as client:
        for verb in verbs(client):
            answer = client.call(verb, **arguments.get(verb, {}), dryRun=True)
            if answer["ok"]:
                planned.add(verb)
            elif verb in arguments and verb not in ("split", "drain", "move", "metadata.migrate"):
                assert (answer["code"], "does not support dry runs" in answer["message"]) == ("refused", True), answer
    assert {"split", "drain", "move", "status"} <= planned, planned
    assert not planned & {"table.drop", "config.set", "node.remove", "apply", "ops.cancel"}, planned
    assert state(cluster) == before
