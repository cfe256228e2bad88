"""The web console in a browser: Debian's chromium, without the internet, on a cluster with a history."""

import os
import re
import shutil
import time

import pytest
from conftest import Cluster, preloadable, wait_for
from playwright.sync_api import expect, sync_playwright

pytestmark = pytest.mark.rules

#: Long, because other tests keep the processors busy. It applies to the whole process, so restore it after a change.
EXPECT_TIMEOUT_MS = 30_000
expect.set_options(timeout=EXPECT_TIMEOUT_MS)

#: In the order of the menu.
PAGES = ["overview", "metrics", "nodes", "tables", "operations", "events", "heat", "clients", "backups", "whatif", "settings"]
#: A desk, a wall and a telephone.
SIZES = [(1280, 800), (3840, 2160), (390, 844)]
#: What would be markup if anybody took it for that.
MARKUP = "<img src=x onerror=document.title='taken'>"
#: The same as a name of a client, which may have any characters but spaces.
CLIENT = MARKUP.replace(" ", "/")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """With load, a slow request, a split, a setting and a table that somebody wanted."""
    cluster = Cluster(tmp_path_factory.mktemp("console") / "cluster", "--zones", "3")
    cluster.up()
    cluster.wait_until_risen()
    for words in (("table", "create", "orders", "--split", "m"), ("config", "set", "split.rate", "900")):
        done = cluster.kvctl(*words)
        assert done.returncode == 0, done.stderr
    client = cluster.redis()
    client.execute_command("CLIENT", "SETNAME", CLIENT)
    client.hset("orders", mapping={f"{letter}{number}": "v" * 100 for letter in "az" for number in range(200)})
    group = cluster.json("shard", "list", "orders")["shards"][0]["group"]
    # Others may take over before it counts as slow.
    while not cluster.json("load", "slow", "--table", "orders")["requests"]:
        leader = next(one["leader"] for one in cluster.groups() if one["id"] == group)
        cluster.pause(leader)
        try:
            client.hset("orders", f"a{MARKUP}", "slow")
        finally:
            cluster.resume(leader)
        cluster.wait_until_healthy()
    split = cluster.kvctl("split", "orders", "--at", "f", "--to", "none", "--wait")
    assert split.returncode == 0, split.stderr
    yield cluster
    cluster.down()


@pytest.fixture(scope="module")
def chromium(tmp_path_factory):
    calm = {"LD_PRELOAD": str(preloadable("calm_network", tmp_path_factory.mktemp("chromium")))}
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium-headless-shell"), args=["--no-sandbox"],
                                             env=os.environ | calm)
        yield browser
        browser.close()


@pytest.fixture
def page(cluster, chromium):
    """One that complains about nothing."""
    context = chromium.new_context(viewport={"width": 1280, "height": 800})
    page = context.new_page()
    complaints = []
    page.on("console", lambda message: complaints.append(message.text) if message.type in ("error", "warning") else None)
    page.on("pageerror", lambda error: complaints.append(str(error)))
    page.set_default_timeout(30_000)
    page.goto(f"http://{cluster.info['controllers'][0]['admin']}/console")
    expect(page.locator("nav a[aria-current]")).to_have_text("Overview")
    yield page
    context.close()
    assert complaints == []


def go(page, place):
    page.evaluate("place => { location.hash = place }", place)
    expect(page.locator(f"main > .{place.partition('?')[0]}")).to_be_visible()


def wait_until_known(page):
    """Until every answer is there."""
    expect(page.locator("main .waiting")).to_have_count(0)


@pytest.mark.extended
def test_each_page_fits_each_screen(page):
    for place in (*PAGES, "runbook?code=KVNodeDown&node=node-1", "events?compare=1000", "node?node=node-1", "table?table=orders", "operations?op=1"):
        go(page, place)
        wait_until_known(page)
        for width, height in SIZES:
            page.set_viewport_size({"width": width, "height": height})
            for scheme in ("light", "dark"):
                page.emulate_media(color_scheme=scheme)
                # Graphs adapt to a new size in the next frame.
                page.evaluate("new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve)))")
                assert page.evaluate("document.documentElement.scrollWidth") <= width, (place, width)


@pytest.mark.extended
def test_the_menu_shows_where_one_is_on_a_telephone(page):
    page.set_viewport_size({"width": 390, "height": 844})
    for place in PAGES:
        go(page, place)
        expect(page.locator("nav a[aria-current]")).to_be_in_viewport(ratio=0.99)


def test_strangers_bring_text_only(page):
    go(page, "clients")
    slow = page.locator(".request").filter(has_text=MARKUP)
    expect(slow.first).to_be_visible()
    slow.first.locator("summary").click()
    expect(slow.first.locator(".stages li").first).to_be_visible()
    for place in PAGES:
        go(page, f"{place}?table={MARKUP}&client={MARKUP}")
        expect(page.locator(".chip").first).to_contain_text(MARKUP)
    assert page.locator("img").count() == 0 and page.title() != "taken"


def test_slow_answers_stand_at_their_keys_and_nodes(page, cluster):
    def found(*words):
        return [(row["table"], row["start"], row["end"]) for row in cluster.json("load", "heat", "--by", "slow", *words)["rows"]]

    slow = next(one for one in cluster.json("load", "slow", "--table", "orders", "--limit", 128)["requests"] if one["client"] == CLIENT)
    keys = {"a": ("", "f"), "z": ("m", None), "": ("", None)}[slow["key"][:1]]
    node = max(slow["tried"] or [slow], key=lambda stay: stay["took_ms"])["node"]
    assert ("orders", *keys) in found("--client", CLIENT, *(["--node", node] if node else []))
    unknown = cluster.kvctl("load", "heat", "--by", "slow", "--client", "nobody")
    assert unknown.returncode == 7 and "no load is recorded for client nobody" in unknown.stderr

    go(page, "heat?by=slow")
    expect(page.locator(".heatmap .legend")).to_contain_text("slow request")
    page.get_by_label("Node", exact=True).select_option("node-1")
    expect(page.locator(".about")).to_contain_text("Only requests that waited longest at node-1")
    page.get_by_role("link", name="Processing time").click()
    expect(page.locator(".about")).to_contain_text("Only load on node-1")


def test_from_a_client_to_its_own_keys(page, cluster):
    client = cluster.redis(client_name=CLIENT)
    client.hget("orders", "a1")
    wait_for(lambda: any(one["name"] == CLIENT and one["tables"] == ["orders"] for one in cluster.json("load", "who")["clients"]), what="its table")
    wait_for(lambda: cluster.json("load", "heat", "--client", CLIENT)["rows"], 60, "its load")
    go(page, "clients?node=node-1")
    page.get_by_role("row").filter(has_text=CLIENT).get_by_role("link", name="Heat map").click()
    expect(page.locator(".about")).to_contain_text(f"Only load from {CLIENT}")
    expect(page.locator("main")).to_contain_text(f"for client {CLIENT}")
    expect(page.locator(".heatmap .rows")).to_contain_text("orders")
    expect(page.locator(".chip.idle")).to_contain_text("node-1")
    assert cluster.kvctl("load", "heat", "--client", CLIENT).stdout.startswith(f"requests of {CLIENT} to all tables")
    assert page.locator("img").count() == 0


def test_from_the_picture_to_a_split(page, cluster):
    wait_for(lambda: cluster.json("load", "heat", "orders")["rows"], 60, "a history of load")
    go(page, "heat?table=orders&span=1h&by=writes")
    page.locator("canvas").focus()
    for _ in range(3):
        page.keyboard.press("ArrowLeft")
    page.get_by_role("button", name="Plan a split").click()
    dialog = page.locator("dialog")
    expect(dialog.locator("code.line")).to_contain_text(re.compile("kvctl split orders --(shard|at) "))
    dialog.get_by_label("Split key").fill("t")
    dialog.get_by_label("Move one half to").select_option("none")
    expect(dialog.locator("code.line")).to_have_text("kvctl split orders --at t --to none")
    expect(dialog.locator(".plan li").first).to_be_visible()
    assert len(cluster.json("shard", "list", "orders")["shards"]) == 3, "nothing is done before somebody wants it"
    dialog.get_by_role("button", name="Apply").click()
    expect(dialog).to_have_count(0)
    wait_for(lambda: len(cluster.json("shard", "list", "orders")["shards"]) == 4, what="the split")
    last = cluster.json("audit", "list")["commands"][-1]
    assert (last["verb"], last["caller"], last["outcome"]) == ("apply", "console", "done")


def test_a_wrong_setting_is_found_and_taken_back(page, cluster):
    page.locator(".marks .mark.command").last.click()
    entry = page.locator(".log details").filter(has_text="split.rate is 900 now")
    entry.locator("summary").click()
    entry.get_by_role("button", name="Revert").click()
    expect(page.locator("dialog code.line")).to_contain_text("kvctl config set split.rate")
    page.locator("dialog").get_by_role("button", name="Apply").click()
    expect(page.locator("dialog")).to_have_count(0)
    setting = next(one for one in cluster.json("config", "list")["settings"] if one["name"] == "split.rate")
    assert setting["value"] == setting["default"], setting


def test_the_loss_of_a_node_is_foretold(page):
    go(page, "nodes")
    page.locator(".zone-node").first.click()
    page.locator("[data-key=details]").get_by_role("link", name="Simulate failure").click()
    expect(page.locator("code.line")).to_contain_text("kvctl cluster whatif --lose node:")
    expect(page.locator("[data-tile=Replicas]")).to_contain_text("Fully replicated after", timeout=60_000)
    page.get_by_role("button", name="Review plan").first.click()
    expect(page.locator("dialog .plan")).to_be_visible()
    page.keyboard.press("Escape")
    expect(page.locator("dialog")).to_have_count(0)


def test_what_one_fills_in_stays(page):
    go(page, "events")
    page.get_by_role("searchbox").fill("orders")
    expect(page).to_have_url(re.compile("words=orders"))
    expect(page.locator(".log details").first).to_contain_text("orders")
    page.locator(".menu summary").click()
    page.get_by_label("From", exact=True).fill("2026-03-01T18:30")
    page.get_by_label("To", exact=True).fill("2026-03-02T07:00")
    # Everything is drawn anew.
    page.set_viewport_size({"width": 1000, "height": 800})
    page.wait_for_timeout(200)
    page.get_by_role("button", name="Show").click()
    expect(page.locator(".menu summary")).to_have_text("2026-03-01 18:30 to 2026-03-02 07:00")
    expect(page.get_by_role("searchbox")).to_have_value("orders")


def test_the_keyboard_is_enough(page):
    for key, place in zip("1234567890s", PAGES, strict=True):
        page.keyboard.press(key)
        expect(page.locator(f"main > .{place}")).to_be_visible()
    page.keyboard.press("5")
    expect(page.locator("main > .operations")).to_be_visible()
    wait_until_known(page)
    page.keyboard.press("Tab")
    expect(page.locator(":focus")).to_have_text("Skip to content")
    page.keyboard.press("Enter")
    expect(page.locator("main")).to_be_focused()
    # The browser moves the focus first, and the console once more when it puts the address back.
    wait_for(lambda: page.evaluate("location.hash") != "#main", what="the address of the page")
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    expect(page.locator("dialog h2")).to_contain_text("Rebalance")


def test_a_link_shows_the_same(page, cluster):
    moment = int(time.time() * 1000)
    go(page, f"events?since={moment - 3_600_000}&until={moment}&table=orders")
    wait_until_known(page)
    told = page.locator(".log").first.inner_text()
    link = page.url
    page.goto("about:blank")
    page.goto(link)
    wait_until_known(page)
    assert page.locator(".log").first.inner_text() == told


def setting(cluster, name):
    return next(one for one in cluster.json("config", "list")["settings"] if one["name"] == name)["value"]


@pytest.mark.parametrize("value, by_mouse", [("7", True), ("8", False)])
def test_what_was_typed_is_done_at_the_first_try(page, cluster, value, by_mouse):
    go(page, "settings")
    page.locator("[data-key=all] tr[data-key='moves.max']").get_by_role("button", name="Edit").click()
    page.get_by_label("Value").fill(value)
    expect(page.locator("dialog code.line")).to_have_text(f"kvctl config set moves.max {value}")
    page.locator("dialog").get_by_role("button", name="Apply").click(delay=100) if by_mouse else page.keyboard.press("Enter")
    expect(page.locator("dialog")).to_have_count(0)
    assert setting(cluster, "moves.max") == value


def test_an_operation_is_taken_back_by_what_takes_it_back(page):
    for place, rows in (("operations", "main tr"), ("events?kind=operation", "main details")):
        go(page, place)
        entry = page.locator(rows).filter(has_text=re.compile("[Ss]plit.*orders")).first
        if place != "operations":
            entry.locator("summary time").click()
        entry.get_by_role("button", name="Revert").click()
        expect(page.locator("dialog code.line")).to_contain_text("kvctl shard merge ")


def asks(request, verb):
    return request.url.endswith("/call") and request.post_data_json["verb"] == verb


def test_no_answer_stands_under_another_question(page):
    go(page, "whatif?lose=a;b")
    expect(page.locator("code.line")).to_have_text("kvctl cluster whatif --lose 'a;b'")
    expect(page.locator("main .warning")).to_contain_text("a;b")
    page.route("**/call", lambda route: None if asks(route.request, "forecast") else route.fallback())
    go(page, "whatif?add=2")
    expect(page.locator("main .waiting")).to_be_visible()
    expect(page.locator("main .warning")).to_have_count(0)
    page.unroute_all(behavior="ignoreErrors")


def test_a_forecast_that_is_lost_is_asked_for_again(page):
    lost = {"ok": False, "code": "unreachable", "message": "the controller does not answer"}
    asked = []

    def lose_one(route):
        if not asks(route.request, "forecast") or not route.request.post_data_json["arguments"]["question"]["load"]:
            return route.fallback()
        asked.append(route.request.post_data_json["arguments"]["question"]["load"])
        return route.fulfill(json=lost if len(asked) == 1 else lost | {"code": "refused", "message": "the second"})

    page.route("**/call", lose_one)
    go(page, "whatif?load=a,c?d=2x,3x")
    expect(page.locator("main .warning")).to_have_text("the second")
    assert asked[1] == [{"table": "a,c?d", "percent": 200}, {"percent": 300}]
    page.unroute_all(behavior="ignoreErrors")


def test_what_is_no_number_is_said_to_be_none(page):
    for place in ("events?group=abc", "events?op=-1", "whatif?add=1.5"):
        go(page, place)
        expect(page.locator("main .warning")).to_contain_text(re.compile("(group|operation|add) (is|must be) a .*(number|integer)"))


def test_the_next_page_of_the_story_leaves_nothing_out(page):
    entries = [{"at": at, "kind": "decision", "text": "so", "nodes": [], "groups": []} for at in (5_000, 6_000)]
    page.route("**/call", lambda route: route.fulfill(json={"ok": True, "result": {"entries": entries, "omitted": 1}})
               if asks(route.request, "story") else route.fallback())
    go(page, "events")
    expect(page.get_by_role("link", name="older event")).to_have_attribute("href", re.compile("until=5001"))
    page.unroute_all(behavior="ignoreErrors")


@pytest.mark.extended
def test_a_held_time_does_not_hide_the_present_nor_a_controller_that_hangs(page):
    page.clock.install()
    go(page, "overview?since=1000&until=2000")
    page.reload()
    wait_until_known(page)
    page.route("**/call", lambda route: None)
    wait_for(lambda: page.clock.run_for(5_000) or page.get_by_role("alert").count(), what="a warning")
    expect(page.get_by_role("alert")).to_contain_text("the controller does not answer; as of")
    page.unroute_all(behavior="ignoreErrors")


def test_times_are_those_of_the_controller(page):
    page.clock.install(time=time.time() + 3 * 86_400)
    go(page, "events?span=1h&table=orders")
    page.reload()
    # A later change of the table's leader does not name it.
    expect(page.locator(".log details").filter(has_text="orders").first).to_be_visible()


def test_a_router_that_is_not_heard_is_named(page, cluster):
    def without_one(route):
        if not asks(route.request, "slow"):
            return route.fallback()
        return route.fulfill(json={"ok": True, "result": {"requests": [], "without": [{"name": "router-9", "reason": "refused"}]}})

    page.route("**/call", without_one)
    for place in ("clients", "overview"):
        go(page, place)
        expect(page.locator("main")).to_contain_text("No data from router-9")


def test_a_refusal_of_the_address_is_shown(page):
    page.route("**/session", lambda route: route.fulfill(json={"ok": False, "code": "refused", "message": "it is not called so"}))
    page.reload()
    expect(page.get_by_role("alert")).to_contain_text("it is not called so")


def test_a_change_is_found_behind_much_else(cluster):
    assert cluster.kvctl("config", "set", "moves.max", "5").returncode == 0
    cluster.redis().execute_command("KV.CREATE", "job")
    events = cluster.json("cluster", "events", "--kind", "change", "--limit", "1")["entries"][0]["events"]
    assert ("moves.max", "5") in [(one["fields"]["name"], one["fields"]["to"]) for one in events if one["type"] == "settingChanged"]
    told = cluster.json("cluster", "events", "--kind", "operation", "--limit", "1")
    assert [one["kind"] for one in told["entries"]] == ["operation"]
    assert told["omitted"] == sum(one["kind"] == "operation" for one in cluster.json("cluster", "events", "--since", "1h")["entries"]) - 1
    assert "kind must be one of" in cluster.kvctl("cluster", "events", "--kind", "commands").stderr


def test_slow_requests_are_chosen_by_the_controller(page):
    go(page, "clients?client=nobody")
    expect(page.locator("main")).to_contain_text("No slow requests")
    go(page, f"clients?client={MARKUP.replace(' ', '/').replace('=', '%3D')}")
    expect(page.locator(".request").first).to_be_visible()
    go(page, "clients?since=1000&until=2000")
    expect(page.locator("main")).to_contain_text("No slow requests")


def test_now_is_compared_with_yesterday(page, cluster):
    assert cluster.kvctl("config", "set", "split.rate", "901").returncode == 0
    go(page, "events")
    page.get_by_role("link", name="Compare with yesterday 18:00").click()
    expect(page.locator("main code.line")).to_contain_text(re.compile(r"TZ=\S+ kvctl cluster events --compare '[\d-]+ 18:00:00'"))
    expect(page.locator("[data-key=table] .differences")).to_contain_text("table orders")
    row = page.locator(".differences tr").filter(has_text="split.rate")
    expect(row).to_contain_text("901")
    row.get_by_role("button", name="Revert").click()
    page.locator("dialog").get_by_role("button", name="Apply").click()
    expect(row).to_have_count(0)


def test_a_finding_leads_to_its_runbook_with_answers(page, cluster):
    assert cluster.kvctl("config", "set", "repair", "off").returncode == 0
    page.reload()
    link = page.locator("[data-code=RK031] a").filter(has_text="RK031")
    # Several notices are folded.
    link.dispatch_event("click")
    expect(page.locator(".runbook .verdict")).to_contain_text(re.compile(r"Action needed now\?.*automatic repair is off"))
    expect(page.locator(".step").filter(has_text="kvctl config get repair").locator("td").nth(1)).to_have_text("off")
    assert cluster.kvctl("config", "set", "repair", "default").returncode == 0


def test_the_runbooks_of_alerts_only_look(page):
    verbs = set()
    page.on("request", lambda request: request.url.endswith("/call") and verbs.add(request.post_data_json["verb"]))
    # As Prometheus makes the link.
    page.evaluate("location.hash = 'runbook/KVBackupDamaged.md'")
    expect(page.locator(".step").filter(has_text="kvctl backup verify").first).to_contain_text("run this in a terminal")
    go(page, f"runbook?code=KVNodeDown&node={MARKUP}")
    expect(page.locator(".runbook > .warning")).to_contain_text(f"there is no node named {MARKUP}")
    go(page, "runbook?code=KVNodeDown&node=node-1")
    expect(page.locator(".step td").filter(has_text="node-1").first).to_be_visible()
    assert page.locator("img").count() == 0 and not verbs & {"backup.verify", "replace", "node.remove"}


# Last in this file: a node is gone afterwards.
@pytest.mark.extended
def test_the_steps_of_a_runbook_are_done_one_by_one(page, cluster):
    assert cluster.kvctl("config", "set", "repair", "off").returncode == 0
    cluster.wait_until_healthy()
    lost = max(cluster.json("node", "list")["nodes"], key=lambda node: node["replicas"])["name"]
    go(page, f"runbook?code=KVNodeDown&node={lost}")
    expect(page.locator(".step.needless")).to_contain_text(f"Not applicable now: {lost} is up and healthy")
    cluster.kill(lost)
    wait_for(lambda: cluster.json("debug", "runbook", "RK020")["names"].get("node") == lost, what="the finding")
    wait_for(lambda: cluster.kvctl("replace", lost, "--dry-run").returncode == 0, what="a spare that is well")
    go(page, "runbook?code=RK020")
    button = page.get_by_role("button", name=f"Replace {lost}")
    expect(button).to_be_attached()
    page.get_by_role("button", name="Go to step").click()
    expect(button).to_be_in_viewport()
    button.click()
    expect(page.locator("dialog code.line")).to_have_text(f"kvctl replace {lost}")
    expect(page.locator("dialog .plan")).to_be_visible()
    page.locator("dialog").get_by_role("button", name="Apply").click()
    expect(page.locator(".step.done")).to_contain_text(f"kvctl replace {lost}")
    assert cluster.kvctl("debug", "runbook", "RK020", "node", lost).stdout.endswith(f": kvctl node remove {lost} --yes\n")
    page.get_by_role("button", name=f"Remove {lost}").click()
    page.get_by_label(f"Type {lost}").fill(lost)
    page.locator("dialog").get_by_role("button", name="Apply").click()
    expect(page.locator(".step.done")).to_have_count(2)
    # The browser has kept nothing of it.
    page.reload()
    expect(page.locator(".verdict")).to_contain_text("2 of 2 steps done")
    assert cluster.kvctl("load", "heat", "--node", lost).returncode == 0
    # The playground does not wait for it.
    again = cluster.kvctl("playground", "up", "--detach")
    assert again.returncode == 0 and f"not waiting for {lost}" in again.stderr, again.stderr
