"""What operators see of balancing: checked predictions, remaining overloads and metrics."""

import re
import urllib.request

import pytest
from conftest import wait_for


def findings(cluster, code):
    return [one for one in cluster.json("doctor")["findings"] if one["code"] == code]


def metric(cluster, sample):
    """Of the first controller; None if it has no such sample."""
    with urllib.request.urlopen(f"http://{cluster.info['controllers'][0]['admin']}/metrics", timeout=30) as page:
        found = re.search(rf"^{re.escape(sample)} (\S+)$", page.read().decode(), re.MULTILINE)
    return float(found[1]) if found else None


def succeed(cluster, *words):
    done = cluster.kvctl(*words)
    assert done.returncode == 0, done.stderr


def read_until(cluster, keys, condition, what):
    client = cluster.redis()

    def attempt():
        pipeline = client.pipeline(transaction=False)
        for number in range(4_000):
            pipeline.hget(*keys[number % len(keys)])
        pipeline.execute()
        return condition()
    return wait_for(attempt, 90, what)


def test_an_idle_cluster_has_every_series(cluster):
    samples = ['node_cost_cores{node="node-1"}', "imbalance_ratio", "nodes_overloaded", "balance_budget_bytes",
               "balance_budget_used_bytes", 'decision_checks_total{verdict="missed"}']

    def has_all():
        assert [name for name in samples if metric(cluster, "kvcontroller_" + name) is None] == []
        return True
    wait_for(has_all, what="the metrics")


def test_short_copies_are_counted_in_full(fresh_cluster):
    cluster = fresh_cluster
    # Operations that end before the first update of the metrics are not counted.
    wait_for(lambda: metric(cluster, 'kvcontroller_node_cost_cores{node="node-1"}') is not None, what="the first metrics")
    cluster.redis().execute_command("KV.CREATE", "t")
    cluster.redis().hset("t", mapping={f"{number:04}": "v" * 996 for number in range(100)})
    [shard] = cluster.json("shard", "list", "t")["shards"]
    for _ in range(2):
        succeed(cluster, "shard", "move", str(shard["id"]), "--to", "new", "--wait")
    wait_for(lambda: metric(cluster, 'kvcontroller_operations_total{kind="move",result="done"}') == 2, what="both moves")
    wait_for(lambda: metric(cluster, "kvcontroller_copied_records_total") == 200, what="all records")
    assert metric(cluster, "kvcontroller_copied_bytes_total") == 200_000


@pytest.mark.extended
@pytest.mark.rules
def test_why_shows_the_prediction_and_the_result(fresh_cluster):
    cluster = fresh_cluster
    cluster.wait_until_risen()
    succeed(cluster, "config", "set", "balance.cpu.percent", "0")
    keys = [("t", f"{number:04}") for number in range(1_000)]
    cluster.redis().execute_command("KV.CREATE", "t")
    cluster.redis().hset("t", mapping={key: "v" for _, key in keys})

    def measured():
        decisions = cluster.json("cluster", "why", "--limit", "1000")["decisions"]
        return [one for one in decisions if "measuredPermille" in one.get("check", {})]
    # Not in the order of the keys, which no split would divide.
    first = read_until(cluster, [keys[n * 617 % 1_000] for n in range(1_000)], measured, "a verdict")[0]
    check = first["check"]
    shown = re.search(r"expected imbalance ([\d.]+) -> ([\d.]+), measured ([\d.]+)", first["text"])
    assert [float(figure) * 1_000 for figure in shown.groups()] == pytest.approx(
        [check[name + "Permille"] for name in ("before", "expected", "measured")], abs=6)
    assert check["expectedPermille"] < check["beforePermille"]
    wait_for(lambda: metric(cluster, f'kvcontroller_decision_checks_total{{verdict="{check["verdict"]}"}}'), what="the metric")

    cluster.kill("controller-1")
    cluster.start("controller-1")
    cluster.wait_until_healthy()
    assert measured()[0]["check"] == check


@pytest.mark.extended
@pytest.mark.rules
def test_doctor_names_an_overload_and_its_obstacle(fresh_cluster):
    cluster = fresh_cluster
    succeed(cluster, "config", "set", "balance.cpu.percent", "0")
    cluster.redis().execute_command("KV.CREATE", "t")
    cluster.redis().hset("t", "hot", "v" * 10_000)

    def read_until_found(code, words):
        def is_found():
            texts = [one["text"] for one in findings(cluster, code)]
            assert any(words in text for text in texts), cluster.kvctl("doctor").stdout
            return True
        read_until(cluster, [("t", "hot")], is_found, code)

    read_until_found("RK055", "one key has")
    assert findings(cluster, "RK056") == []
    read_until(cluster, [("t", "hot")], lambda: metric(cluster, "kvcontroller_nodes_overloaded") == 1, "the metric")
    assert metric(cluster, "kvcontroller_imbalance_ratio") > 2

    succeed(cluster, "config", "set", "split.rate", "200")
    succeed(cluster, "config", "set", "split.sustain", "3s")
    read_until_found("RK056", "stays above split.rate (200)")
    print(cluster.kvctl("doctor").stdout)
    wait_for(lambda: not findings(cluster, "RK055") + findings(cluster, "RK056"), 120, "their end")
