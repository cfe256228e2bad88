"""A planned leader change answers the writes that wait for every replica."""


import pytest
from conftest import _running, wait_for
from mixed_levels import Kind, MixedLevels
from test_node_commands import do
from throttling import throttled


@pytest.fixture
def cluster(tmp_path):
    yield from _running(tmp_path / "cluster")


def slowed(cluster, node):
    """The node answers up to 40 ms late, which is no failure."""
    return throttled(cluster, node, stopped=0.04, running=0.005)


@pytest.mark.extended
@pytest.mark.timing
def test_leader_transfers_leave_no_write_in_doubt(cluster):
    cluster.wait_until_risen()
    with MixedLevels(cluster, {"orders": Kind("", writes=("ACKS ALL",))}, seed=1, threads=12, pause=0) as clients:
        wait_for(lambda: clients.succeeded() > 50, what="writes")
        group = cluster.group_of("orders")
        other, slow = (one["node"] for one in group["replicas"] if one["node"] != group["leader"])
        with slowed(cluster, slow):
            for target in [other, group["leader"]] * 3:
                do(cluster, "group", "transfer-leader", group["id"], target, "--wait")
    assert not clients.errors
    clients.check()
