"""The console's frame, Overview and graphs in a browser. States that take long to reach use canned responses."""

import contextlib
import json
import re
import subprocess
import time

import pytest
import test_console
from conftest import BINARIES, wait_for
from playwright.sync_api import expect
from test_console import MARKUP, go, wait_until_known

chromium, cluster, page = test_console.chromium, test_console.cluster, test_console.page

pytestmark = pytest.mark.rules

STEP = 10_000
GRAPHS = ["Requests", "Errors", "Latency", "Client connections", "Requests by node", "p99 latency by node", "CPU", "Memory",
          "File descriptors", "Disk", "Disk used by node", "Disk reads", "Disk writes", "Replication lag", "Copy traffic"]
NODE_GRAPHS = [title for title in GRAPHS if title != "Client connections" and not title.endswith("by node")]
ROUTER_GRAPHS = GRAPHS[:4] + GRAPHS[6:9]
HEALTHY = {"health": "healthy", "summary": "", "findings": []}


@pytest.fixture
def canned(page):
    """Results by verb, which replace the controller's. A string is an error code; None never responds."""
    results = {}

    def respond(route):
        verb = route.request.post_data_json["verb"]
        if verb not in results:
            route.fallback()
        elif isinstance(results[verb], str):
            route.fulfill(json={"ok": False, "code": results[verb], "message": results[verb]})
        elif results[verb] is not None:
            route.fulfill(json={"ok": True, "result": results[verb]})

    page.route("**/call", respond)
    yield results
    page.unroute_all(behavior="ignoreErrors")


def call(page, verb, **arguments):
    return page.evaluate("async (given) => (await import('./api.js')).call(...given)", [verb, arguments])


def tile(page, label):
    return page.locator(f"[data-tile='{label}'] .value")


def legend(page, line):
    return page.locator(f"[data-line='{line}'] strong")


def series(age=0, **lines):
    """A response to metrics.series whose last step ended `age` milliseconds ago."""
    now = int(time.time()) * 1_000
    return {"start": now - age - len(lines["requests"]) * STEP, "stepMillis": STEP, "now": now, "series": lines}


def test_overview_of_a_running_cluster(page, cluster):
    nodes = cluster.json("node", "list")["nodes"]
    expect(page.locator(".cluster-name strong")).to_have_text(call(page, "overview")["name"])
    expect(tile(page, "Live nodes")).to_have_text(f"{len(nodes)} / {len(nodes)}")
    expect(tile(page, "Unavailable shards")).to_have_text("0")
    expect(tile(page, "Under-replicated shards")).to_have_text("0")
    expect(page.locator(f"tr[data-key='node {nodes[0]['name']}']")).to_contain_text(nodes[0]["zone"])
    wait_for(lambda: page.locator(".banner").get_attribute("data-health") == cluster.json("doctor")["health"])
    expect(page.locator("[data-key=tolerance]")).to_contain_text("Tolerates any single node failure")
    expect(page.locator(".marks .mark.command").first).to_be_visible()
    page.locator(".marks .mark.slow").last.click()
    expect(page.locator(".request").first).to_be_visible()


def test_kvctl_who_reports_latency_and_slow_requests(cluster):
    client = cluster.redis()

    def is_reported():
        client.hget("orders", "a1")
        answers = cluster.json("load", "who")["answers"]
        return answers["slowestPercentMs"] and any(period["slow"] for period in answers["troubles"])

    wait_for(is_reported, what="the slow request in the routers' figures")
    lines = cluster.kvctl("load", "who").stdout.splitlines()
    assert re.fullmatch(r"[\d.]+ requests/s, p99 about [\d.]+ m?s, (no errors|\d+ errors? in \d+ commands)", lines[1])
    assert re.match(r"in the last .*: \d+ slow requests?, \d+ errors?; ", lines[-1])


def test_banner_shows_the_report_and_the_error_rate(page, canned):
    finding = {"code": "RK010", "severity": "critical", "text": MARKUP, "advice": MARKUP,
               "subjects": [{"kind": "node", "name": "node-1"}, {"kind": "table", "name": MARKUP}]}
    canned["overview"] = call(page, "overview") | {"name": MARKUP, "clients": {"requests": 2_000, "errors": 5}}
    canned["doctor"] = {"health": "unavailable", "since": int(time.time()) * 1_000, "summary": "the summary",
                        "findings": [finding] + [finding | {"code": "RK020"}] * 9}
    # A router that hangs must not delay the banner.
    canned["who"] = None
    page.reload()
    expect(page.locator(".banner h1")).to_have_text(re.compile(r"Unavailable since .*\d\d:\d\d:\d\d: the summary"))
    expect(page.locator(".affected a")).to_have_text([MARKUP])
    expect(page.locator("[data-figure=errors].bad")).to_have_text("0.25 %")
    expect(page.locator("[data-code]").first).to_have_attribute("data-code", "RK010")
    expect(page.locator("[data-code]:visible")).to_have_count(3)
    assert page.locator("img").count() == 0
    canned["doctor"] = HEALTHY
    expect(page.locator(".banner")).to_have_attribute("data-health", "healthy")


@pytest.mark.extended
def test_errors_older_than_the_graphs_are_on_the_timeline(page, canned):
    period = {"at": int(time.time() - 7_200) * 1_000, "slow": 0, "errors": 5}
    canned["who"] = {"tables": [], "clients": [], "answers": {"troubleSeconds": 86_400, "troubles": [period]}}
    go(page, "overview?span=24h")
    expect(page.locator(".period")).to_have_count(1)
    expect(page.locator(".period.errors")).to_have_attribute("title", re.compile("5 errors"))


@pytest.mark.parametrize("response", [
    "unreachable", pytest.param("overloaded", marks=pytest.mark.extended),
    pytest.param(None, marks=pytest.mark.extended)])
def test_health_is_unknown_without_a_report(page, canned, response):
    canned["doctor"] = HEALTHY
    expect(page.locator(".banner")).to_have_attribute("data-tone", "good")
    canned["doctor"] = response
    expect(page.locator(".banner:not([data-tone])")).to_have_attribute("data-health", "unknown")
    if response != "overloaded":
        expect(tile(page, "Unavailable shards")).to_have_text("Unknown")


@pytest.mark.extended
def test_a_tab_that_was_hidden_does_not_show_old_health(page, canned):
    def set_hidden(is_hidden):
        return page.evaluate("""(value) => {
            Object.defineProperty(document, 'hidden', {value, configurable: true});
            document.dispatchEvent(new Event('visibilitychange'));
            return document.querySelector('.banner').dataset.health;
        }""", is_hidden)

    canned["doctor"] = HEALTHY
    expect(page.locator(".banner")).to_have_attribute("data-health", "healthy")
    wait_for(lambda: (set_hidden(True), page.wait_for_timeout(3_000), set_hidden(False))[-1] == "unknown")
    expect(page.locator(".banner")).to_have_attribute("data-health", "healthy")


def test_graphs_share_a_cursor_and_show_gaps(page, canned):
    canned["metrics.series"] = series(requests=[7] * 10 + [None, 9], p99=[1_500] * 10 + [None, 2_000_000])
    go(page, "metrics")
    expect(page.locator(".graph h2")).to_have_text(GRAPHS)
    expect(legend(page, "p99")).to_have_text("2 s")
    area = page.locator(".graph-area").first
    area.press("ArrowLeft")
    expect(legend(page, "Requests")).to_have_text("no data")
    area.press("ArrowLeft")
    expect(legend(page, "p99")).to_have_text("1.50 ms")
    area.blur()
    expect(legend(page, "Requests")).to_have_text("9")

    # Two minutes of data fill the graph, although the range is an hour.
    area.hover(position={"x": 130, "y": 80})
    expect(legend(page, "Requests")).to_have_text("7")
    page.mouse.down()
    area.hover(position={"x": 400, "y": 80})
    page.mouse.up()
    expect(page).to_have_url(re.compile(r"#metrics\?since=\d+&until=\d+$"))

    canned["metrics.series"] = series(age=60_000, requests=[7] * 10)
    page.mouse.move(0, 0)
    page.get_by_role("link", name="Live").click()
    expect(legend(page, "Requests")).to_have_text("no data")


@pytest.mark.parametrize("copies", [1, pytest.param(3, marks=pytest.mark.extended)])
def test_a_marker_leads_to_the_reason_of_its_operation(page, canned, copies):
    split = next(one for one in call(page, "ops.list")["operations"] if one["kind"] == "split")
    canned["ops.list"] = {"operations": [split] * copies + [split | {"id": 999, "step": "proposed"}]}
    go(page, f"metrics?since={split['startedAt'] - 60_000}&until={split['startedAt'] + 60_000}")
    expect(page.locator(".marker a")).to_have_count(len(GRAPHS) * copies)
    canned.clear()
    if copies > 1:
        page.locator(".marker summary").first.click()
    page.locator(".marker a").first.click()
    expect(page).to_have_url(re.compile(f"#operations.*op={split['id']}"))
    expect(page.locator("main")).to_contain_text(split["reason"], ignore_case=True)


@pytest.mark.extended
def test_graphs_of_a_node_mark_only_its_operations(page, canned):
    split = next(one for one in call(page, "ops.list")["operations"] if one["kind"] == "split")
    elsewhere = split | {"group": None, "work": split["work"] | {"source": 999, "target": None}}
    canned["groups"] = {"groups": [{"id": split["work"]["source"]}]}
    canned["ops.list"] = {"operations": [split | {"id": 1}, elsewhere | {"id": 2}, elsewhere | {"id": 3},
                                         elsewhere | {"id": 4, "parent": 3, "to": "node-1"}]}
    go(page, "metrics?node=node-1")
    links = page.locator("[data-graph=CPU] .marker a")
    expect(links).to_have_count(2)
    assert [link.get_attribute("href").rpartition("op=")[2] for link in links.all()] == ["1", "3"]


@pytest.mark.extended
def test_graphs_of_one_daemon_and_of_one_table(page):
    go(page, "metrics")
    for source, graphs in (("node-2", NODE_GRAPHS), ("router-1", ROUTER_GRAPHS)):
        with page.expect_request(lambda request, source=source: f'"node":"{source}"' in (request.post_data or "")):
            page.get_by_label("Source").select_option(label=source)
        expect(page.locator(".graph h2")).to_have_text(graphs)
        expect(legend(page, "Resident")).to_contain_text("MiB")
    go(page, "overview?table=orders&span=30d")
    expect(legend(page, "Selected table")).to_be_visible()


@pytest.mark.extended
def test_node_table_sorts_filters_and_pages(page, canned):
    members = [{"name": f"n{number}", "kind": "node", "state": "up", "cpu": number} for number in range(1, 25)]
    canned["overview"] = call(page, "overview") | {
        "members": [*members, {"name": "n25", "kind": "node", "state": "down"}],
        "capacity": {"usedBytes": 85, "totalBytes": 100, "daysUntilFull": 12}}
    card = page.locator("section[data-key=nodes]")
    names = card.locator("td:first-child")
    expect(names).to_have_text([f"n{number}" for number in (25, *range(1, 10))])
    expect(page.locator("[data-tile='Capacity used']:has(.value.warn)")).to_contain_text("12 days")
    card.get_by_role("button", name="CPU").click()
    card.get_by_role("button", name="Next").click()
    expect(names.first).to_have_text("n14")
    page.keyboard.press("/")
    page.keyboard.type("n25")
    expect(names).to_have_text(["n25"])


def test_links_of_earlier_releases(page):
    for link, route in (("story?table=orders", "events"), ("now?span=6h", "overview"), ("who", "clients"),
                        ("cluster", "nodes"), ("cluster?node=node-1", "node"), ("work", "operations")):
        page.evaluate("link => { location.hash = link }", link)
        expect(page.locator(f"main > .{route} h1")).to_be_visible()
        expect(page.locator("nav a[aria-current]")).to_have_count(1)


def test_theme_follows_the_system_until_it_is_switched(page):
    root = page.locator("html")
    page.emulate_media(color_scheme="dark")
    expect(root).to_have_css("color-scheme", "dark")
    page.keyboard.press("t")
    page.reload()
    expect(root).to_have_css("color-scheme", "light")
    page.get_by_role("button", name="Switch to dark theme").click()
    expect(root).to_have_css("color-scheme", "dark")
    page.keyboard.press("?")
    expect(page.get_by_role("dialog")).to_contain_text("Metrics")


@contextlib.contextmanager
def under_load(page, cluster, seconds):
    """Opens the Overview of `cluster` while kvbench writes 100 records per second."""
    cluster.redis().execute_command("KV.CREATE", "bench")
    cluster.redis().hset("bench", "first", "record")
    page.goto(f"http://{cluster.info['controllers'][0]['admin']}/console/")
    wait_until_known(page)
    command = [BINARIES / "kvbench", f"--port={cluster.resp_port}", "--workload=put", "--rate=100",
               f"--duration={seconds}s", "--json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as bench:
        try:
            yield bench
        finally:
            bench.kill()
            page.goto("about:blank")


@pytest.mark.extended
def test_a_real_outage(page, fresh_cluster):
    with under_load(page, fresh_cluster, 120):
        expect(page.locator("[data-figure=errors]")).to_have_text("0 %")
        fresh_cluster.keep_away(*[replica["node"] for replica in fresh_cluster.group_of("bench")["replicas"][:2]])
        expect(page.locator(".banner")).to_have_attribute("data-health", "unavailable")
        expect(page.locator(".banner h1")).to_contain_text("quorum")
        expect(page.locator(".affected")).to_contain_text("bench")
        expect(page.locator("[data-figure=errors]")).to_have_text("100 %")
        expect(tile(page, "Unavailable shards")).to_have_class(re.compile("bad"))

        def dead_nodes(**arguments):
            return [one for one in call(page, "doctor", **arguments)["findings"] if one["code"] == "RK020"]

        wait_for(lambda: len(dead_nodes()) >= 2, what="a finding for each node")
        assert len(dead_nodes(limit=1)) == 1 and call(page, "doctor", limit=1)["omitted"] >= 1
        assert call(page, "doctor", subject="bench")["findings"]
        assert not call(page, "doctor", subject="no such name")["findings"]


@pytest.mark.extended
@pytest.mark.timing
def test_displayed_rates_match_the_load_generator(page, fresh_cluster):
    with under_load(page, fresh_cluster, 35) as bench:
        page.wait_for_timeout(32_000)
        shown = [float(one.inner_text()) for one in (page.locator("[data-figure=requests]"), legend(page, "Requests"))]
        result = json.loads(bench.communicate()[0])
        assert bench.returncode == 0, result
        assert shown == pytest.approx([100, 100], rel=0.1)
