"""The controller's responses describe the cluster as it is now, and quote requests safely."""

import pytest
from conftest import wait_for
from test_overview import call, overview_when


@pytest.mark.parametrize("command", [("router", "remove"), ("config", "set", "cluster.name")])
def test_a_refusal_escapes_line_breaks(cluster, command):
    result = cluster.kvctl(*command, "one\ntwo")
    assert result.returncode == 7 and r"one\x0Atwo" in result.stderr, result.stderr


@pytest.mark.fault
def test_a_decommissioned_node_is_not_expected_to_be_live(fresh_cluster):
    cluster = fresh_cluster
    result = cluster.kvctl("node", "decommission", "node-4", "--yes")
    assert result.returncode == 0, result.stderr
    cluster.kill("node-3", "node-4")
    overview = overview_when(cluster, lambda now: now["nodes"]["live"] == 2)
    assert overview["nodes"]["total"] == 3
    assert "node-4" in [member["name"] for member in overview["members"]]


@pytest.mark.fault
def test_an_unavailable_group_has_no_rates(fresh_cluster):
    cluster, client = fresh_cluster, fresh_cluster.redis()
    call(cluster, "table.create", name="t")

    def rates():
        lists = [call(cluster, verb)[verb] for verb in ("groups", "tables", "shards")]
        top = call(cluster, "top")
        return [sum(row.get("writes", 0) for row in rows) for rows in (*lists, top["groups"], top["tables"], top["shards"])]

    def is_busy():
        client.hset("t", mapping=dict.fromkeys(range(200), "v"))
        return all(rates())
    wait_for(is_busy, what="write rates")
    cluster.kill("node-1", "node-2", "node-3")
    wait_for(lambda: {group["health"] for group in cluster.groups()} == {"unavailable"}, what="unavailable groups")
    assert not any(rates())
