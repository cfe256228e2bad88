"""How clients are, and whose load a picture shows: in kvctl and in a browser, on the cluster of `test_console`."""

import re
import time

import test_console
from conftest import wait_for
from playwright.sync_api import expect
from test_console import MARKUP, asks, go

cluster, chromium, page = test_console.cluster, test_console.chromium, test_console.page
CLIENT = MARKUP.replace(" ", "/")


def test_clients_are_told_of_with_spans(page, cluster):
    client = cluster.redis()

    def told():
        client.hget("orders", "a1")
        answers = cluster.json("who")["answers"]
        return answers["slowestPercentMs"] and any(one["slow"] for one in answers["troubles"])

    wait_for(told, what="the slow request among the figures of the routers")
    shown = cluster.kvctl("who").stdout.splitlines()
    assert re.fullmatch(r"\d+ requests/s, slowest 1 % from about [\d.]+ m?s, (no errors|\d+ errors? in \d+ commands)", shown[1])
    assert re.match(r"in the last .*: \d+ slow requests?, \d+ errors?; ", shown[-1])
    page.reload()
    expect(page.locator(".facts")).to_contain_text(re.compile(r"In the last \d.*requests/s, slowest 1 % from about .*error"))
    page.locator(".lane.slow a").last.click()
    expect(page.locator("nav a[aria-current]")).to_have_text("Who")


def test_errors_are_no_good_service(page):
    def with_errors(route):
        if asks(route.request, "slow"):
            return route.fulfill(json={"ok": True, "result": {"requests": []}})
        if not asks(route.request, "who"):
            return route.fallback()
        answers = {"commands": 2_000, "errors": 5, "slowestPercentMs": 4, "troubleSeconds": 86_400, "without": ["router-9"],
                   "troubles": [{"at": int(time.time() - 3_600) * 1_000, "slow": 0, "errors": 5}]}
        return route.fulfill(json={"ok": True, "result": {"seconds": 95, "operations": 612, "tables": [], "clients": [], "answers": answers}})

    page.route("**/call", with_errors)
    page.reload()
    expect(page.locator(".facts")).to_contain_text(
        "Some got errors. In the last 1 min 35 s: 612 requests/s, slowest 1 % from about 4.0 ms, 5 errors in 2000 commands (0.25 %) "
        "(times and errors without router-9")
    expect(page.locator(".lane a")).to_have_count(1)
    expect(page.locator(".lane.errors a")).to_have_attribute("title", re.compile("5 errors"))
    page.unroute_all(behavior="ignoreErrors")


def test_slow_answers_stand_at_their_keys_and_nodes(page, cluster):
    def found(*words):
        return [(row["table"], row["start"], row["end"]) for row in cluster.json("heat", "--by", "slow", *words)["rows"]]

    slow = next(one for one in cluster.json("slow", "--table", "orders", "--limit", 128)["requests"] if one["client"] == CLIENT)
    keys = {"a": ("", "f"), "z": ("m", None), "": ("", None)}[slow["key"][:1]]
    node = max(slow["tried"] or [slow], key=lambda stay: stay["took_ms"])["node"]
    assert ("orders", *keys) in found("--client", CLIENT, *(["--node", node] if node else []))
    assert found("--client", "nobody") == []

    go(page, "heat?by=slow")
    expect(page.locator(".heatmap .legend")).to_contain_text("slow answer")
    page.get_by_label("Node", exact=True).select_option("node-1")
    expect(page.locator(".about")).to_contain_text("Only those that node-1 had longest")
    page.get_by_role("link", name="time used").click()
    expect(page.locator(".about")).to_contain_text("Only what node-1 served")


def test_of_a_client_its_tables_are_shown_and_that_is_said(page, cluster):
    client = cluster.redis(client_name=CLIENT)
    client.hget("orders", "a1")
    wait_for(lambda: any(one["name"] == CLIENT and one["tables"] == ["orders"] for one in cluster.json("who")["clients"]), what="its table")
    go(page, "who")
    page.get_by_role("row").filter(has_text=CLIENT).get_by_role("link", name="its tables").click()
    expect(page.locator(".about")).to_contain_text(f"tables that {CLIENT} used most")
    expect(page.locator(".about")).to_contain_text("(orders), with the load of all their clients")
    assert page.locator("img").count() == 0
