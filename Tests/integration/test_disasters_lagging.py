"""A group loses its majority for good, and the replica that is left was away while a table was made and another one cut."""

import shutil

import pytest
from conftest import Cluster, wait_for

pytestmark = [pytest.mark.fault, pytest.mark.long]


def succeed(cluster, *words):
    result = cluster.kvctl(*words)
    assert result.returncode == 0, result.stderr
    return result.stdout


@pytest.fixture
def revived(tmp_path):
    cluster = Cluster(tmp_path / "cluster", "--nodes", "3", "--spares", "0", "--groups", "1")
    try:
        cluster.up()
        cluster.wait_until_risen()
        succeed(cluster, "put", "cut", "z", "1")
        cluster.wait_until_equal()
        cluster.kill("node-3")
        wait_for(lambda: succeed(cluster, "put", "made", "k", "v"))
        succeed(cluster, "split", "cut", "--at", "m", "--to", "none", "--wait")
        cluster.kill("node-1", "node-2")
        cluster.kvctl("playground", "start", "node-3", "--timeout", "1s")
        wait_for(lambda: succeed(cluster, "group", "revive", "1", "--yes", "--wait"), 60)
        yield cluster
    finally:
        cluster.kvctl("playground", "down")


@pytest.mark.xfail(strict=True, reason="a revived group is not brought up to the map")
def test_what_the_replica_has_is_served(revived):
    assert revived.kvctl("get", "cut", "z").stdout.strip() == "1"


def test_a_new_map_is_the_way_out(revived):
    """Runbooks/lose-a-quorum.md"""
    revived.kill("controller-1")
    shutil.rmtree(revived.directory / "controller-1/data")
    assert "table made: no group holds any of its shards" in succeed(revived, "recover", "--incomplete")
    revived.kvctl("playground", "start", "controller-1", "--timeout", "1s")
    assert wait_for(lambda: succeed(revived, "get", "cut", "z")).strip() == "1"
