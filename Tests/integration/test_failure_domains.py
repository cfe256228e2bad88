"""Replicas are spread over zones and hosts, and a group that depends on one of them is reported."""

import pytest
from conftest import Cluster, wait_for
from test_balance_reports import findings, metric
from test_machines import CONTROLLER, ROUTER, site  # noqa: F401

AT_RISK = 'kvcontroller_groups_domain_majority{domain="zone",avoidable="true"}'


def test_losing_zone_redundancy_is_reported_until_it_is_restored(tmp_path):
    cluster = Cluster(tmp_path / "cluster", "--zones", "3")
    try:
        cluster.up()
        assert findings(cluster, "RK036") == []
        # The spare is in the zone of node-1.
        assert "warning" not in cluster.json("replace", "node-1", "--dry-run")
        for verb in ("replace", "drain"):
            assert "losing zone zone-1 would stop groups 1, 2" in cluster.json("node", verb, "node-2", "--dry-run")["warning"]
        done = cluster.kvctl("replace", "node-2", "--wait")
        assert done.returncode == 0, done.stderr

        # Scripts that wait after a replacement go on.
        cluster.wait_until_healthy()
        [finding] = findings(cluster, "RK036")
        assert finding["text"].startswith("zone zone-1 holds a majority of the replicas of groups 1, 2")
        assert finding["severity"] == "warning" and cluster.kvctl("doctor").returncode == 5
        assert finding["text"] in cluster.json("status")["notices"]
        assert "losing zone zone-1 would stop group 1" in cluster.kvctl("cluster", "why", "group", "1").stdout
        wait_for(lambda: metric(cluster, AT_RISK) == 2, what="the metric")

        assert cluster.kvctl("node", "drain", "node-2", "--end").returncode == 0

        def is_restored():
            # Refused while one runs, or while node-2 still deletes its old replicas.
            cluster.kvctl("cluster", "rebalance")
            return metric(cluster, AT_RISK) == 0
        wait_for(is_restored, 60, "three zones")
        assert findings(cluster, "RK036") == []
    finally:
        cluster.down("--wipe", "--yes")


def test_a_playground_without_zones_has_no_risk(cluster):
    assert findings(cluster, "RK036") == []
    wait_for(lambda: metric(cluster, AT_RISK.replace("zone", "host")) == 0, what="the metric")


@pytest.mark.extended
def test_a_machine_with_two_nodes_can_fail(site):  # noqa: F811
    one = site("m1", "m2", "m3")
    one.start("m1", "kvcontrollerd", CONTROLLER.format(name="controller-1"))
    one.start("m1", "kvrouter", ROUTER.format(controllers=one.controllers))

    def start_nodes(machine, count):
        for number in range(count):
            name = f"{machine}-{number}"
            one.daemons[machine, name] = one[machine].start(
                "kvnode", "--name", name, "--data", f"/srv/{name}", "--zone", "rack-1",
                "--listen-rpc", f":74{number}0", "--controllers", one.controllers, log=name)

    start_nodes("m2", 2)
    start_nodes("m1", 1)
    one.wait_until_served()
    [finding] = findings(one, "RK036")
    host = one.rpc()["m2-0"].rpartition(":")[0].strip("[]")
    assert finding["severity"] == "notice" and finding["text"].startswith(f"host {host} holds")

    start_nodes("m3", 2)
    wait_for(lambda: findings(one, "RK036") == [], 60, "three hosts")
    assert f"2 replicas of group 1 are on host {host}" in one.kvctl("cluster", "why").stdout
    for name in ("m2-0", "m2-1"):
        one.stop("m2", name)
    wait_for(lambda: one.redis("HSET", "t", "k", "after") == "0", what="a write without m2")
