"""A start on empty data directories does not lock out the nodes' real data."""

import pytest
from conftest import BINARIES, Cluster, wait_for

NODES = ("node-1", "node-2", "node-3")


def succeeds(cluster, *words):
    wait_for(lambda: cluster.kvctl(*words).returncode == 0, what=" ".join(words))


def start_empty_once(cluster):
    """Leaves the nodes stopped, with their real data back in place."""
    cluster.up()
    succeeds(cluster, "table", "create", "t")
    succeeds(cluster, "record", "put", "t", "key", "value")
    cluster.kill(*NODES)
    for node in NODES:
        (cluster.directory / node / "data").rename(cluster.directory / node / "real")
        cluster.kvctl("playground", "start", node, "--timeout", "1s")
    wait_for(lambda: sum("~" in node["name"] for node in cluster.json("node", "list")["nodes"]) == 3, what="three new nodes")
    cluster.kill(*NODES)
    for node in NODES:
        (cluster.directory / node / "data").rename(cluster.directory / node / "interim")
        (cluster.directory / node / "real").rename(cluster.directory / node / "data")


def check_recovered(cluster):
    succeeds(cluster, "doctor")
    assert cluster.kvctl("record", "get", "t", "key").stdout == "value\n"
    assert {replica["node"] for replica in cluster.group_of("t")["replicas"]} == set(NODES)


@pytest.mark.parametrize("rotates", [False, pytest.param(True, marks=pytest.mark.extended)])
def test_real_nodes_return_with_their_certificates(tmp_path, rotates):
    cluster = Cluster(tmp_path / "cluster", "--secure")
    try:
        start_empty_once(cluster)
        advice = cluster.kvctl("doctor").stdout
        succeeds(cluster, "node", "remove", "node-1", "--yes")
        for node in NODES:
            cluster.kvctl("playground", "start", node, "--timeout", "1s")
        check_recovered(cluster)
        assert "start node-1 on the data directories of node" in advice
        if not rotates:
            return
        # A rotation ends only when every node has renewed its certificate.
        rotation = cluster.kvctl("certs", "rotate")
        assert rotation.returncode == 0, rotation.stderr
        wait_for(lambda: [one["number"] for one in cluster.json("certs", "list")["authorities"]] == [2], 60, "the new CA")
        check_recovered(cluster)
    finally:
        cluster.down()


@pytest.mark.parametrize("released", ["0.3"], indirect=True)
def test_an_upgrade_readmits_nodes_that_were_locked_out(tmp_path, released):
    cluster = Cluster(tmp_path / "cluster")
    cluster.binaries = released / "programs"
    try:
        start_empty_once(cluster)
        cluster.down()
        cluster.binaries = BINARIES
        cluster.up()
        check_recovered(cluster)
    finally:
        cluster.down()
