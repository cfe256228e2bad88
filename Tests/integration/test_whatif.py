"""`kvctl cluster whatif`: what the controller would do, and what it does when that happens."""

import json

import pytest
from conftest import Cluster, wait_for

pytestmark = [pytest.mark.rules, pytest.mark.real_timers]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("whatif") / "cluster")
    cluster.up()
    # From level 3 on the controllers note who leads.
    cluster.wait_until_risen()
    assert cluster.kvctl("table", "create", "orders", "--split", "m").returncode == 0
    cluster.wait_until_healthy()
    yield cluster
    cluster.down()


def leader(cluster):
    """A node that leads a group."""
    return cluster.json("group", "list")["groups"][0]["leader"]


def test_wrong_names_are_refused_with_those_that_there_are(cluster):
    for words, known in ((("--lose", "node-9"), "node-1, node-2"), (("--lose", "zone:attic"), "no running zone named attic"),
                         (("--load", "carts=2x"), "orders"), (("--set", "speed=9"), "split.rate")):
        refused = cluster.kvctl("cluster", "whatif", *words)
        assert refused.returncode == 7 and known in refused.stderr, (words, refused)


def test_asking_changes_nothing_and_gives_a_plan(cluster, tmp_path):
    node, plan = leader(cluster), tmp_path / "plan.json"
    shown = cluster.kvctl("cluster", "whatif", "--lose", node, "--plan", plan)
    assert shown.returncode == 0, shown.stderr
    assert f"{node} is suspect" in shown.stdout and f"kvctl node drain {node}" in shown.stdout
    assert json.loads(plan.read_text())["verb"] == "drain"
    assert cluster.json("ops", "list")["operations"] == []
    grown = cluster.json("cluster", "whatif", "--load", "3x", "--data", "orders=2x", "--add", "2", "--until", "30d")
    assert [one["state"] for one in grown["nodes"]].count("added") == 2
    assert grown["until"] - grown["madeAt"] == pytest.approx(30 * 86_400_000, abs=10_000)


def test_a_kept_answer_may_have_any_numbers(cluster, tmp_path):
    file, most = tmp_path / "forecast.json", 2**64 - 1
    forecast = cluster.json("cluster", "whatif", "--lose", leader(cluster))
    forecast["madeAt"] = most
    forecast["course"] |= {"missedAt": most, "ledAfter": most, "wholeAfter": most}
    file.write_text(json.dumps(forecast))
    compared = cluster.kvctl("cluster", "whatif", "--compare", file)
    assert compared.returncode == 0 and "replicas replaced" in compared.stdout, compared


@pytest.mark.extended
def test_a_node_dies_as_foretold(cluster, tmp_path):
    node, file = leader(cluster), tmp_path / "forecast.json"
    forecast = cluster.json("cluster", "whatif", "--lose", node)
    file.write_text(json.dumps(forecast))
    assert forecast["course"]["left"] == 0 and forecast["outages"], forecast
    early = cluster.kvctl("cluster", "whatif", "--compare", file)
    assert early.returncode == 0 and "has not happened since" in early.stdout, early
    cluster.kill(node)

    def compared():
        answer = cluster.json("cluster", "whatif", "--compare", file)
        return answer["fact"].get("wholeAfter") and answer

    answer = wait_for(compared, 60, "the end of the repair")
    told, fact = answer["forecast"], answer["fact"]
    assert fact["replaced"] == told["replaced"] and fact["left"] == 0
    assert fact["wholeAfter"] == pytest.approx(told["wholeAfter"], abs=5_000), answer
    assert told["ledAfter"] < 500 and fact["ledAfter"] < 3_000, answer
    for one in answer["nodes"]:
        assert (one.get("forecast") or {}).get("replicas") == (one.get("fact") or {}).get("replicas"), answer
    assert "fully replicated after" in cluster.kvctl("cluster", "whatif", "--compare", file).stdout
