"""`kvctl cluster why` explains the leader transfers that the controller makes."""

import pytest
from conftest import _running, wait_for
from test_rebalance import do


@pytest.fixture
def many_groups(tmp_path):
    yield from _running(tmp_path / "cluster", "--nodes", "3", "--groups", "9")


@pytest.mark.extended
def test_leaders_leave_and_return_with_their_reasons(many_groups):
    cluster = many_groups

    def led():
        return sum(group["leader"] == "node-1" for group in cluster.groups())

    def reasons():
        events = [one["event"] for one in cluster.json("cluster", "why", "node", "node-1")["decisions"]]
        return [event["fields"]["reason"] for event in events if event["type"] == "leadersChanged"]

    def explained(reason):
        wait_for(lambda: reason in reasons(), 45, what=reason)

    wait_for(led, what="a leader on node-1")
    wait_for(lambda: cluster.kvctl("node", "maintenance", "node-1", "--for", "10m").returncode == 0, what="maintenance")
    wait_for(lambda: led() == 0, what="no leader on node-1")
    explained("it is in maintenance")
    do(cluster, "node", "maintenance", "node-1", "--end")
    wait_for(lambda: led() == 3, 60, what="its share of leaders")
    explained("to spread leaders evenly")
