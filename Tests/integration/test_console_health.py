"""The console's tiles, tables and graphs agree with the health report, and tell daemons apart."""

import re

import pytest
import test_console_overview
from playwright.sync_api import expect
from test_console import go
from test_console_overview import call, series, tile

chromium, page, canned = test_console_overview.chromium, test_console_overview.page, test_console_overview.canned


def finding(code, **fields):
    return {"code": code, "severity": "warning", "text": code, "advice": "", "subjects": []} | fields


def test_tiles_and_tables_follow_the_findings(page, canned):
    node = {"kind": "node", "state": "up", "diskUsed": 1, "diskTotal": 10}
    canned["overview"] = call(page, "overview") | {
        "members": [node | {"name": "a"}, node | {"name": "b", "finding": "RK087"}, node | {"name": "c", "diskState": "failed"},
                    node | {"name": "d", "state": "ill", "diskState": "slow", "finding": "RK086"}],
        "backup": {"dataConfigured": True, "metadataConfigured": True, "dataAgeMillis": 20_000}}
    canned["doctor"] = {"health": "degraded", "summary": "", "findings": [
        finding("RK008"), finding("RK020", causedBy="RK008"), finding("RK006", causedBy="RK008"), finding("RK062")]}
    page.reload()
    rows = page.locator("section[data-key=nodes] tbody tr")
    expect(rows.locator(".badge")).to_have_text(["Disk failed", "Slow, at a limit", "Up, low on memory", "Up"])
    expect(rows.locator(".badge")).to_have_class([re.compile(tone) for tone in ("bad", "bad", "warn", "good")])
    expect(rows.first.locator(".meter")).to_have_count(0)
    expect(tile(page, "Data backup age")).to_have_class(re.compile("warn"))
    assert [row.get_attribute("data-code") for row in page.locator("[data-code]:visible").all()] == ["RK008", "RK062"]


def test_a_spike_does_not_flatten_the_latency_graph(page, canned):
    canned["metrics.series"] = series(requests=[7] * 4, p50=[200] * 4, p99=[300, 0, 5_000_000, 300])
    go(page, "metrics")
    expect(page.locator("[data-graph=Latency] .dygraph-axis-label-y")).to_contain_text(["100 µs", "1 ms", "10 ms", "100 ms", "1 s"])


@pytest.mark.extended
def test_graphs_have_a_line_per_daemon(page, cluster):
    nodes = [node["name"] for node in cluster.info["nodes"]]
    go(page, "metrics")
    for graph, names in (("CPU", [*nodes, "router-1"]), ("Disk writes", nodes), ("Client connections", ["router-1"])):
        expect(page.locator(f"[data-graph='{graph}'] [data-line]")).to_have_text([re.compile(rf"{name} \d") for name in names])
