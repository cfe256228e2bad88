"""Today's rules in a real Prometheus, with daemons of the latest release."""

import re
import shutil

import pytest
from conftest import Cluster, wait_for
from prometheus import Prometheus
from promtool_cases import SHIPPED


@pytest.mark.extended
def test_an_outage_fires_until_it_is_over(latest_release, tmp_path):
    rules = shutil.copytree(SHIPPED, tmp_path / "rules")
    outage = rules / "alerts" / "outage.yml"
    outage.write_text(re.sub(r"keep_firing_for: \w+", "keep_firing_for: 2s", outage.read_text()))
    outage.write_text(re.sub(r" for: \w+", " for: 14s", outage.read_text()).replace("[45s]", "[6s]"))
    cluster = Cluster(tmp_path / "cluster", "--nodes", "3", "--with-prometheus", "--rules", rules)
    cluster.binaries = latest_release / "programs"
    try:
        cluster.up()
        prometheus = Prometheus(cluster.info["prometheus"]["url"])
        cluster.redis().execute_command("KV.CREATE", "stocks")
        cluster.redis().hset("stocks", "key", "value")

        def firing():
            return {
                alert["labels"]["alertname"]: alert["annotations"]["description"]
                for alert in prometheus.ask("alerts")["alerts"]
                if alert["state"] == "firing" and f"alert: {alert['labels']['alertname']}\n" in outage.read_text()
            }

        wait_for(lambda: len(prometheus.query("up == 1")) == len(cluster.daemons), 60, "all targets")
        wait_for(lambda: prometheus.query("job:kv_targets_up:sum{job='kvrouter'}"), 30, "an evaluation")
        victims = ("controller-1", "node-1", "node-2")
        cluster.kill(*victims)
        wait_for(lambda: {"KVClusterOutage", "KVShardsUnavailable"} <= set(firing()), 60, "the page")
        assert all(name in firing()["KVClusterOutage"] for name in victims)

        cluster.kill("router-1")
        wait_for(lambda: "KVNoRouter" in firing(), 60, "the router's alert")
        for name in victims:
            cluster.start(name)
        wait_for(lambda: set(firing()) == {"KVClusterOutage", "KVNoRouter"}, 60, "only the router missing")

        cluster.start("router-1")
        wait_for(lambda: not firing(), 60, "recovery")
        assert {rule["health"] for named in prometheus.rules("alert").values() for rule in named} == {"ok"}
    finally:
        cluster.down("--wipe", "--yes")
