"""Owners of tables without a leader change while clients write: drains, lost nodes, and what operators are told."""

import json

import pytest
from conftest import _running, wait_for
from test_faults import wait_for_progress
from workload import Inserts, Workload

pytestmark = pytest.mark.fault


@pytest.fixture
def four_nodes(tmp_path):
    yield from _running(tmp_path / "cluster", "--nodes", "4")


@pytest.fixture
def five_nodes(tmp_path):
    yield from _running(tmp_path / "cluster", "--nodes", "5", "--spares", "0")


def owners(cluster):
    """Names of the owners of each group without a leader."""
    return [{replica["node"] for replica in group["replicas"] if replica["role"] == "owner"}
            for group in cluster.groups() if group.get("leaderless")]


@pytest.mark.long
def test_owners_change_under_load(four_nodes):
    cluster = four_nodes
    cluster.wait_until_risen()
    for table in ("register", "inserts"):
        made = cluster.kvctl("table", "create", table, "--consistency", "quorum", "--vranges", "8")
        assert made.returncode == 0, made.stderr
    with Workload(cluster, "register", keys=6) as workload, Inserts(cluster, "inserts") as inserts:
        wait_for_progress(workload, inserts)
        drained = cluster.kvctl("node", "drain", "node-1", "--wait")
        assert drained.returncode == 0, drained.stderr
        assert not any("node-1" in group for group in owners(cluster))
        wait_for_progress(workload, inserts)
        cluster.kvctl("node", "drain", "node-1", "--end")
        cluster.kill("node-2")
        wait_for(lambda: not any("node-2" in group for group in owners(cluster)), 90,
                 "others have taken over from node-2")
        wait_for_progress(workload, inserts)
    workload.check()
    inserts.check()


def test_what_operators_are_told(cluster):
    cluster.wait_until_risen()
    made = cluster.kvctl("table", "create", "loose", "--consistency", "quorum", "--write", "1",
                         "--read", "1", "--weak", "--vranges", "4", "-o", "json")
    assert made.returncode == 0, made.stderr
    assert json.loads(made.stdout)["table"]["quorum"] == {
        "write": 1, "read": 1, "conflicts": "last", "sloppy": False, "weak": True}
    assert "weak" in cluster.kvctl("table", "list").stdout
    assert any("loose" in notice for notice in cluster.json("status")["notices"])
    refused = cluster.kvctl("table", "create", "t", "--consistency", "quorum", "--write", "1")
    assert refused.returncode == 2 and "may not overlap" in refused.stderr
    assert cluster.kvctl("table", "create", "led").returncode == 0
    refused = cluster.kvctl("table", "create", "led", "--if-not-exists", "--consistency", "quorum")
    assert refused.returncode == 7 and "already exists, and is not a quorum table" in refused.stderr
    assert "drop" not in refused.stderr
    shard = cluster.json("table", "describe", "loose")["shards"][0]["id"]
    refused = cluster.kvctl("shard", "move", str(shard))
    assert refused.returncode == 7 and "belongs to a quorum table" in refused.stderr
    assert cluster.kvctl("table", "drop", "loose", "--yes").returncode == 0


@pytest.mark.long
def test_a_group_goes_on_without_owners_that_are_lost_for_good(five_nodes):
    """Two of five nodes are gone with their disks, and a read needs two of three owners."""
    cluster = five_nodes
    cluster.wait_until_risen()
    made = cluster.kvctl("table", "create", "q", "--consistency", "quorum", "--vranges", "16")
    assert made.returncode == 0, made.stderr
    # Others hold nothing back, and let go of nothing.
    assert cluster.kvctl("config", "set", "repair.lost.max", "100").returncode == 0
    client = cluster.redis()
    records = {f"k{number}": f"v{number}" for number in range(200)}
    client.hset("q", mapping=records)
    group = next(group for group in cluster.groups() if group.get("leaderless"))
    lost = [one["node"] for one in group["replicas"] if one["role"] == "owner"][:2]
    bereft = [str(group["id"]) for group in cluster.groups() if group.get("leaderless")
              and set(lost) <= {one["node"] for one in group["replicas"] if one["role"] == "owner"}]
    early = cluster.kvctl("group", "unsafe-recover", bereft[0], "--dry-run")
    assert early.returncode == 7 and "nothing is lost" in early.stderr, early.stderr
    cluster.kill(*lost)
    wait_for(lambda: f"kvctl group unsafe-recover {bereft[0]}" in cluster.kvctl("doctor").stdout, what="the way out")
    assert not next(one for one in cluster.groups() if str(one["id"]) == bereft[0])["served"]

    def plan():
        return cluster.kvctl("group", "unsafe-recover", bereft[0], "--dry-run")

    wait_for(lambda: plan().returncode == 0, what="nodes that are taken for lost")
    assert "had are lost in the tables q" in plan().stdout
    # Nobody is there to say yes.
    refused = cluster.kvctl("group", "unsafe-recover", bereft[0])
    assert refused.returncode == 7 and "--yes" in refused.stderr, refused
    for one in bereft:
        revived = cluster.kvctl("group", "unsafe-recover", one, "--yes", "--wait")
        assert revived.returncode == 0, revived.stderr
    # All owners had all of it, so the one that is left has it.
    wait_for(lambda: cluster.redis().hgetall("q") == {
        key.encode(): value.encode() for key, value in records.items()}, what="all records")
    cluster.redis().hset("q", "k0", "after")
    wait_for(lambda: all(len(group & set(lost)) == 0 and len(group) == 3 for group in owners(cluster)), 120,
             "three owners of each group on the nodes that are left")
    assert cluster.redis().hget("q", "k0") == b"after"
    assert {"type": "quorumRecovered", "fields": {"group": int(bereft[0]), "left": 1, "wanted": 3, "isQuorumTable": True}} in [
            event for entry in cluster.json("cluster", "events")["entries"] for event in entry["events"]]
    assert any(one["verb"] == "group.revive" and one["outcome"] == "done"
               for one in cluster.json("audit", "list")["commands"])

    # What the lost ones have may be nowhere else.
    for node in lost:
        cluster.start(node)
    wait_for(lambda: "kvctl group release" in cluster.kvctl("doctor").stdout, what="what they have")
    for one in bereft:
        assert cluster.kvctl("group", "release", one, "--yes").returncode == 0
    wait_for(lambda: cluster.kvctl("doctor").stdout.startswith("healthy"), 60, "a healthy cluster")
    assert cluster.redis().hget("q", "k0") == b"after"
