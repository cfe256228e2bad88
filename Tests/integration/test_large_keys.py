"""The operator finds large keys, growing keys, and the script behind slow requests."""

import pytest
from conftest import Cluster, running, wait_for
from playwright.sync_api import expect
from test_console import chromium, go, page  # noqa: F401

# ruff: noqa: F811

JOB = b"j" * 20_000
SCRIPT = "local n = 0 for i = 1, 1000000 do n = n + i end return n"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    # Every request is slow.
    with running(Cluster(tmp_path_factory.mktemp("keys"), environment={"KVROUTER_SLOW_REQUEST": "1us"})) as cluster:
        cluster.wait_until_risen()
        yield cluster


def keys(cluster, ranking="largestKeys"):
    return {(one["database"], one["key"]): one for one in cluster.json("load", "who", "--limit", 50)[ranking]}


def test_a_script_executes_and_a_plain_write_only_waits(cluster):
    client = cluster.redis()
    client.set("plain", 1)
    client.eval(SCRIPT, 1, "report")

    def entries():
        by_command = {one["command"]: one for one in cluster.json("load", "slow")["requests"]}
        return "eval" in by_command and by_command

    slow = wait_for(entries, what="the script in the slow log")
    assert slow["eval"]["executed_ms"] > 0 and slow["set"]["executed_ms"] == 0
    assert slow["eval"]["executed_ms"] + slow["eval"]["waited_ms"] == pytest.approx(slow["eval"]["took_ms"], abs=1)
    assert (slow["eval"]["key"], slow["eval"]["script"]) == ("report", client.script_load(SCRIPT))
    assert "executed for 0 ms, waited for" in cluster.kvctl("load", "slow").stdout


def test_who_lists_large_and_growing_keys(cluster):
    client = cluster.redis()
    client.execute_command("KV.CREATE", "orders")
    client.set(b'blob:"\xff', JOB * 10)
    client.sadd("seen:ids", *range(20_000))
    client.rpush("queue:small", JOB)

    def growing():
        client.rpush("queue:mail", JOB)
        client.hset("orders", str(client.llen("queue:mail")), JOB)
        return keys(cluster, "growingKeys").keys() >= {(0, "queue:mail"), (0, "orders")}

    wait_for(growing, what="the growth of the queue and the table")
    largest = keys(cluster)
    assert {key: one["type"] for (database, key), one in largest.items() if database == 0} == {
        'blob:"\\xFF': "string", "seen:ids": "set", "queue:mail": "list", "orders": "table"}
    assert largest[0, "seen:ids"]["bytes"] == client.memory_usage("seen:ids", samples=0)
    assert "queue:mail" in cluster.kvctl("load", "who").stdout.partition("FASTEST-GROWING KEY")[2]


@pytest.mark.extended
def test_the_console_shows_large_keys_and_execution_times(cluster, page):
    client = cluster.redis(db=2)
    client.rpush("<b>jobs", *[JOB] * 100)
    client.eval(SCRIPT, 1, "report")
    wait_for(lambda: (2, "<b>jobs") in keys(cluster), what="the list")
    go(page, "clients")
    expect(page.get_by_role("region", name="Largest keys").get_by_role("row").filter(has_text="<b>jobs")).to_contain_text("1.91 MiB")
    request = page.locator(".request").filter(has_text="executed for").filter(has_text="eval").first
    request.locator("summary").click()
    expect(request).to_contain_text("Waiting")


@pytest.mark.extended
def test_idle_keys_survive_a_failover_and_follow_renames_and_deletions(fresh_cluster):
    cluster = fresh_cluster
    cluster.wait_until_risen()
    cluster.kvctl("database", "create", "5", "--sharded")
    client = cluster.redis(db=5)
    for name in ("{a}old", "{b}gone", "{c}idle"):
        client.rpush(name, *[JOB] * 100)
    wait_for(lambda: len(keys(cluster)) == 3, what="the three lists")
    client.rename("{a}old", "{a}new")
    client.delete("{b}gone")
    expected = {(5, name): client.memory_usage(name, samples=0) for name in ("{a}new", "{c}idle")}

    def is_listed():
        return {key: one["bytes"] for key, one in keys(cluster).items()} == expected

    wait_for(is_listed, what="the new name, without the deleted key")
    nodes = [name for name in cluster.daemons if name.startswith("node")]
    cluster.kill(*nodes)
    for name in nodes:
        cluster.start(name)
    wait_for(is_listed, what="the same keys from the new leaders")
