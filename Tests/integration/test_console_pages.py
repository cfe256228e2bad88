"""The console's node, table, operation, settings and backup pages, in a browser against a real cluster."""

import re
from urllib.parse import quote

import pytest
from conftest import Cluster, wait_for
from playwright.sync_api import expect
from test_console import MARKUP, asks, chromium, go, page, setting, wait_until_known  # noqa: F401

# ruff: noqa: F811

#: More than one page of shards.
SPLITS = [f"k{number:02}" for number in range(1, 60)]
#: Special in HTML and in URLs.
ODD_TABLE = "<img/src=x>&op=1#%41"


def succeed(cluster, *words):
    result = cluster.kvctl(*words)
    assert result.returncode == 0, result.stderr


@pytest.fixture(scope="module")
def backup(tmp_path_factory):
    return tmp_path_factory.mktemp("backup")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, backup):
    cluster = Cluster(tmp_path_factory.mktemp("pages") / "cluster", "--routers", "2", "--backup-destination", str(backup))
    try:
        cluster.up()
        cluster.wait_until_risen()
        succeed(cluster, "table", "create", "wide", *(f"--split={key}" for key in SPLITS))
        succeed(cluster, "table", "create", ODD_TABLE, "--split", MARKUP)
        cluster.redis().hset("wide", mapping={f"k55-{number}": "v" * 1_000 for number in range(100)})
        cluster.redis().execute_command("KV.CREATE", "orders")
        cluster.redis().hset("orders", mapping={"a": "1", "z": "2"})
        yield cluster
    finally:
        cluster.kvctl("playground", "down")


def card(page, key):
    return page.locator(f"section[data-key={key}]")


def rows(page, key):
    return card(page, key).locator("tbody tr")


def tile(page, label):
    return page.locator(f"[data-tile='{label}']")


def press(scope, label):
    scope.get_by_role("button", name=label, exact=True).click()


def apply(page, command):
    dialog = page.locator("dialog")
    expect(dialog.locator("code.line")).to_have_text(command)
    press(dialog, "Apply")
    expect(dialog).to_have_count(0)


def respond(page, verb, response):
    """Replaces the responses to one call. Later changes to `response` take effect."""
    page.route("**/call", lambda route: route.fulfill(json=response) if asks(route.request, verb) else route.fallback())


def test_node_page_lists_disks_and_replicas_and_starts_maintenance(page, cluster):
    name = cluster.group_of("orders")["replicas"][0]["node"]

    def node():
        return next(node for node in cluster.json("node", "list")["nodes"] if node["name"] == name)

    go(page, "nodes")
    card(page, "nodes").get_by_role("link", name=name).click()
    expect(rows(page, "disks").locator("td:first-child")).to_have_text([disk["path"] for disk in node()["disks"]])
    expect(rows(page, "replicas")).to_have_count(node()["replicas"])
    expect(tile(page, "Memory")).to_contain_text("MiB")
    press(page, "Maintenance")
    apply(page, f"kvctl node maintenance {name} --for 3600s")
    assert node()["state"] == "maintenance"
    expect(page.locator("[data-code=RK025]")).to_be_visible()
    go(page, "node?node=router-1")
    wait_until_known(page)
    expect(page.locator("[data-code=RK025]")).to_have_count(0)
    page.go_back()
    press(page, "End maintenance")
    apply(page, f"kvctl node maintenance {name} --end")
    cluster.wait_until_healthy()


@pytest.mark.extended
def test_dead_router_can_be_removed(page, cluster):
    go(page, "node?node=router-2")
    expect(card(page, "details")).to_contain_text(cluster.daemons["router-2"]["admin"])
    expect(page.get_by_role("button", name="Remove", exact=True)).to_have_count(0)
    cluster.kill("router-2")
    try:
        press(page, "Remove")
        apply(page, "kvctl router remove router-2")
        assert [router["name"] for router in cluster.json("status")["routerMembers"]] == ["router-1"]
        expect(card(page, "details")).to_have_count(0)
    finally:
        cluster.start("router-2")


def test_shards_are_fetched_one_page_at_a_time(page):
    with page.expect_response(lambda response: asks(response.request, "shards")) as fetched:
        go(page, "table?table=wide")
    assert len(fetched.value.json()["result"]["shards"]) == 50
    starts = rows(page, "shards").locator("td:nth-child(2)")
    expect(starts).to_have_text(["(first)", *SPLITS[:49]])
    press(card(page, "shards"), "Next")
    expect(starts).to_have_text(SPLITS[49:])
    expect(card(page, "shards").get_by_role("button", name="Next")).to_be_disabled()
    page.get_by_role("link", name="Size", exact=True).click()
    expect(starts.first).to_have_text("k55")
    go(page, "table?table=wide&offset=5000&sort=constructor")
    expect(starts).to_have_count(0)
    press(card(page, "shards"), "Previous")
    expect(starts).to_have_text(SPLITS[49:])


def test_table_names_and_keys_stay_text(page):
    go(page, "tables")
    page.get_by_label("Search tables").fill("<img")
    expect(rows(page, "tables")).to_have_count(1)
    expect(page.get_by_label("Search tables")).to_be_focused()
    page.get_by_role("link", name=ODD_TABLE).click()
    expect(page.locator("h1")).to_contain_text(ODD_TABLE)
    expect(rows(page, "shards").last).to_contain_text("<img")
    assert page.locator("main img").count() == 0


@pytest.mark.extended
def test_unknown_objects_show_no_figures(page):
    for place in (f"node?node={quote(MARKUP)}", f"table?table={quote(MARKUP)}", "operations?op=99999", "node", "table", "operations?op=x"):
        go(page, place)
        expect(page.locator("main :is(.empty, .warning)")).to_be_visible()
        expect(page.locator("main :is([data-tile], img)")).to_have_count(0)


def test_split_leads_to_its_operation_and_can_be_reverted(page, cluster):
    go(page, "table?table=orders")
    press(rows(page, "shards"), "Split")
    page.get_by_label("Split key").fill("m")
    page.get_by_label("Move one half to").select_option("none")
    apply(page, "kvctl split orders --at m --to none")
    page.get_by_role("link", name="View operation").click()
    expect(page.locator("h1 .badge")).to_have_text("Succeeded")
    operation = cluster.json("ops", "show", re.search(r"op=(\d+)", page.url)[1])
    assert operation["work"]["cut"] == "m"
    expect(card(page, "reason")).to_contain_text(operation["reason"])
    expect(card(page, "steps")).to_contain_text(cluster.json("cluster", "events", "op", operation["id"])["entries"][-1]["text"])
    press(page, "Revert")
    apply(page, operation["undo"])
    wait_for(lambda: len(cluster.json("shard", "list", "orders")["shards"]) == 1, what="the merge")

    # Links keep working after the controller has dropped the operation's record.
    respond(page, "ops.list", {"ok": True, "result": {"operations": []}})
    page.reload()
    expect(card(page, "steps")).to_contain_text(operation["reason"])


def test_progress_updates_without_a_reload(page):
    operation = {"id": 7, "kind": "drain", "from": "node-1", "step": "moving", "finished": False, "origin": "operator", "reason": "test",
                 "percent": 25, "bytesDone": 1 << 20, "bytesTotal": 4 << 20, "secondsLeft": 30, "startedAt": 1_000}
    respond(page, "ops.list", {"ok": True, "result": {"operations": [operation]}})
    go(page, "operations")
    running = card(page, "running")
    expect(running).to_contain_text(re.compile("1 MiB of 4 MiB.*30 s"))
    operation.update(percent=75, paused=True)
    expect(running.locator("progress")).to_have_js_property("value", 75)
    expect(running).not_to_contain_text("30 s")
    press(running, "Resume")
    expect(page.locator("dialog code.line")).to_have_text("kvctl ops resume 7")


@pytest.mark.extended
def test_invalid_setting_is_refused_and_reset_restores_the_default(page, cluster):
    default = setting(cluster, "split.rate")
    go(page, "settings")
    press(card(page, "all").locator("[data-key='split.rate']"), "Edit")
    page.get_by_label("Value").fill("many")
    page.keyboard.press("Enter")
    expect(page.locator("dialog [role=alert]")).to_contain_text("split.rate")
    page.get_by_label("Value").fill("777")
    apply(page, "kvctl config set split.rate 777")
    press(card(page, "modified").locator("[data-key='split.rate']"), "Reset")
    apply(page, "kvctl config set split.rate default")
    assert setting(cluster, "split.rate") == default


def test_slow_request_count_is_a_lower_bound(page):
    requests = [{"at": at, "took_ms": 5_000, "command": "hget", "result": "timeout", "table": "orders", "key": "a", "router": "router-1"}
                for at in (1_000, 2_000)]
    respond(page, "slow", {"ok": True, "result": {"requests": requests}})
    go(page, "clients")
    expect(card(page, "slow")).to_contain_text("At least 2 ")


def test_missing_data_is_unknown(page):
    for verb in ("groups", "data-backup.status"):
        respond(page, verb, {"ok": False, "code": "overloaded", "message": "busy"})
    go(page, "table?table=orders")
    expect(page.locator("h1 .badge")).to_have_text("Unknown")
    go(page, "backups")
    expect(card(page, "data")).to_contain_text("busy")
    expect(tile(page, "Data backup")).to_contain_text("Unknown")


@pytest.mark.extended
def test_backups_page_follows_the_destination(page, cluster, backup):
    wait_for(lambda: cluster.json("backup", "status", "--scope", "data")["recoveryPoint"], 120, "a recovery point")
    go(page, "backups")
    expect(tile(page, "Data backup")).to_contain_text("Up to date")
    expect(tile(page, "Metadata backup")).to_contain_text("Up to date")
    press(card(page, "windows"), "Load")
    expect(rows(page, "windows").filter(has_text="orders")).to_contain_text(re.compile(r"\d\d:\d\d:\d\d"))
    press(card(page, "data"), "Verify")
    apply(page, "kvctl backup verify --scope data")
    expect(tile(page, "Last data verification")).to_contain_text("Passed")
    moved = backup.rename(backup.with_suffix(".moved"))
    try:
        cluster.redis().hset("orders", "a", "3")
        expect(tile(page, "Data backup")).to_contain_text("Failing")
    finally:
        moved.rename(backup)


@pytest.mark.extended
def test_table_and_node_pages_show_an_outage(page, cluster):
    first, second, _ = (replica["node"] for replica in cluster.group_of("orders")["replicas"])
    go(page, "table?table=orders")
    status = page.locator("h1 .badge")
    expect(status).to_have_text("Available")
    cluster.kill(first)
    expect(status).to_have_text("Under-replicated")
    cluster.kill(second)
    expect(status).to_have_text("Unavailable")
    expect(page.locator("[data-code=RK010]").first).to_be_visible()
    expect(tile(page, "Writes/s")).to_contain_text("Unknown")
    go(page, "whatif?add=1")
    expect(tile(page, "Replicas")).to_contain_text("Incomplete", timeout=60_000)
    go(page, f"node?node={first}")
    expect(rows(page, "disks").first.locator(".badge")).to_have_text("Unknown")
    expect(tile(page, "CPU")).to_contain_text("Unknown")
    for name in (first, second):
        cluster.start(name)
    cluster.wait_until_healthy()


@pytest.mark.extended
def test_heat_map_of_a_new_cluster_starts_with_its_data(page, cluster):
    client = cluster.redis()
    wait_for(lambda: client.hget("orders", "a") and cluster.json("load", "heat")["rows"], 60, "recorded load")
    go(page, "heat?span=7d")
    page.locator(".heatmap canvas").click(position={"x": 1, "y": 1})
    # Without fitting, a column would cover most of an hour.
    expect(card(page, "cell").get_by_role("link", name="Events")).to_be_visible()
    expect(card(page, "cell").get_by_role("link", name="Zoom in")).to_have_count(0)
