"""Dashboards show one cluster, and their tiles are green only on current, good data."""

import json

import pytest
from conftest import REPOSITORY
from prometheus import parse
from promtool_cases import SHIPPED, run

BOARDS = [json.loads(path.read_text()) for path in sorted((REPOSITORY / "dashboards/grafana").glob("*.json"))]
PANELS = [panel for board in BOARDS for panel in board["panels"]]
TILES = {panel["title"]: panel for panel in PANELS if panel["type"] == "stat"}


@pytest.mark.docs
def test_every_query_selects_the_cluster():
    queries = [target for panel in PANELS for target in panel.get("targets", [])]
    queries += [mark for board in BOARDS for mark in board["annotations"]["list"]]
    for query in queries:
        for selector in parse(query["expr"].replace("$__rate_interval", "1m"))[0]:
            assert ("cluster", "=", "$cluster") in selector.matchers, query["expr"]
        assert "without (instance" not in query["expr"]


@pytest.mark.docs
def test_tiles_are_instant_and_red_without_data():
    for title, tile in TILES.items():
        assert [(target["instant"], target["range"]) for target in tile["targets"]] == [(True, False)], title
        assert tile["fieldConfig"]["defaults"]["thresholds"]["steps"][0] == {"color": "red", "value": None}, title


@pytest.mark.docs
@pytest.mark.parametrize(
    ("title", "good", "bad"),
    [
        ("Health", 0, [1, 2, 3, 4]),
        ("Availability", 0.999, [0, 0.998]),
        ("Within 102.4 ms", 0.99, [0, 0.98]),
        ("Active controllers", 1, [0, 2]),
        ("Unavailable shards", 0, [1]),
    ],
)
def test_only_good_values_are_green(title, good, bad):
    def color(value):
        steps = TILES[title]["fieldConfig"]["defaults"]["thresholds"]["steps"]
        return [step["color"] for step in steps if step["value"] is None or step["value"] <= value][-1]

    assert color(good) == "green"
    assert "green" not in map(color, bad)


def test_tiles_lose_their_values_when_the_cluster_dies(tmp_path):
    """The cluster dies after 10 minutes, and another one keeps running."""
    metrics = {
        "kvrouter": [
            'kvrouter_requests_total{result="failed",',
            'kvrouter_request_duration_seconds_bucket{le="0.1024",',
            "kvrouter_request_duration_seconds_count{",
        ],
        "kvcontrollerd": [
            'kvcontroller_health{state="at_risk",',
            'kvcontroller_shards{health="unavailable",',
            'kvcontroller_shards{health="under_replicated",',
            'kvcontroller_groups{health="ok",',
            'kvcontroller_nodes{state="down",',
            'kvcontroller_nodes{state="spare",',
            "kvcontroller_is_leader{",
            "kvcontroller_metadata_members{",
            "kvcontroller_metadata_members_reachable{",
        ],
    }
    series = []
    for cluster, up, values in (("dead", "1x10 0x5", "1x10 stale"), ("alive", "1x15", "1x15")):
        for job, prefixes in metrics.items():
            target = f'job="{job}", instance="a", cluster="{cluster}"}}'
            series.append({"series": "up{" + target, "values": up})
            series += [{"series": prefix + target, "values": values} for prefix in prefixes]
    checks = []
    for tile in TILES.values():
        query = tile["targets"][0]["expr"].replace("$cluster", "dead").replace("$job", ".+").replace("$instance", ".+")
        checks.append({"expr": f"count({query})", "eval_time": "9m", "exp_samples": [{"labels": "{}", "value": 1}]})
        checks.append({"expr": query, "eval_time": "11m", "exp_samples": []})
    case = {"interval": "1m", "input_series": series, "promql_expr_test": checks}
    run({"rule_files": [str(SHIPPED / "rules/*.yml")], "tests": [case]}, tmp_path)
