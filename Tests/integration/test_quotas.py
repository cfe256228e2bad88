"""Quotas through kvctl and two routers. Most cases run up a debt of hours, so that no result depends on speed."""

import re
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from conftest import _running, wait_for

LARGE = b"x" * 100_000


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    for cluster in _running(tmp_path_factory.mktemp("quotas"), "--routers", "2"):
        cluster.wait_until_risen()
        yield cluster


def kvctl(cluster, words, **options):
    result = cluster.kvctl(*words.split(), **options)
    assert result.returncode == 0, result.stderr
    return result


def metric(cluster, family, name, resource, router=0):
    with urllib.request.urlopen(f"http://{cluster.info['routers'][router]['admin']}/metrics", timeout=10) as page:
        lines = page.read().decode().splitlines()
    parts = (f"kvrouter_quota_{family}{{", f'name="{name}"', f'resource="{resource}"')
    return next((float(line.split()[-1]) for line in lines if all(part in line for part in parts)), None)


def limit(cluster, kind, name, resource, value):
    kvctl(cluster, f"quota set --{kind} {name} --{resource} {value}")
    wait_for(lambda: all(metric(cluster, "limit", name, resource, router) == value for router in (0, 1)),
             what="both routers to have the quota")


def is_refusal(reply):
    return isinstance(reply, redis.ResponseError) and "quota exceeded" in str(reply)


def send(client, *commands):
    pipeline = client.pipeline(transaction=False)
    for command in commands:
        pipeline.pipeline_execute_command(*command.split())
    return pipeline.execute(raise_on_error=False)


def is_refused(client, command):
    return is_refusal(send(client, command)[0])


def test_setting_listing_and_removing(cluster):
    assert "there is no table later" in kvctl(cluster, "quota set --table later --requests 5").stdout
    quota = cluster.json("quota", "set", "--table", "later", "--bytes", "2MiB")
    assert quota == {"kind": "table", "name": "later", "exists": False, "requestsLimit": 5, "bytesLimit": 2 << 20,
                     "requests": 0, "bytes": 0, "refused": 0}
    assert cluster.json("quota", "set", "--table", "later", "--requests", "none")["requestsLimit"] is None
    assert re.search(r"table +later +0 +none .* 2\.0 MiB", kvctl(cluster, "quota list").stdout)
    for words, cause in [("set --requests 1", "exactly one"), ("set --user a --table b --requests 1", "exactly one"),
                         ("set --table later", "--requests"), ("set --table later --requests 0", "positive"),
                         ("set --table later --bytes lots", "10MiB"), ("set --table later --bytes 2TiB", "at most"),
                         ("set --table later --bytes 1.5", "needs a unit"),
                         ("set --table later --bytes none", "quota remove"), ("remove --user later", "no quota")]:
        result = cluster.kvctl("quota", *words.split())
        assert result.returncode != 0 and cause in result.stderr, (words, result.stderr)
    kvctl(cluster, "quota remove --table later")
    assert "later" not in kvctl(cluster, "quota list").stdout
    assert {"quota.set", "quota.remove"} <= {entry["verb"] for entry in cluster.json("audit", "list")["commands"]}


def test_refused_commands_have_no_effect(cluster):
    client = cluster.redis()
    for table in ("free", "limited"):
        client.execute_command("KV.CREATE", table)
    client.hset("free", "k", "old")
    limit(cluster, "table", "limited", "bytes", 10)
    # It is far larger than the quota.
    assert client.hset("limited", "k", LARGE) == 1
    with pytest.raises(redis.exceptions.TryAgainError, match="table limited is limited to 10 bytes/s; retry in"):
        client.hget("limited", "k")
    replies = send(client, "HSET limited k new", "HGET free k", "HGETALL limited", "PING", "DEL free limited",
                   "KV.DESCRIBE limited", "HGET limited")
    assert [is_refusal(reply) for reply in replies] == [True, False, True, False, True, False, False], replies
    *_, executed, after = send(client, "MULTI", "KV.PUT free k new", "KV.PUT limited k new", "EXEC", "HGET free k")
    assert is_refusal(executed) and after == b"old"
    wait_for(lambda: metric(cluster, "refusals_total", "limited", "bytes") == 5)
    kvctl(cluster, "quota remove --table limited")
    wait_for(lambda: not is_refused(client, "HLEN limited"))
    assert client.hget("limited", "k") == LARGE


def test_a_user_pays_for_each_key_and_for_replies(cluster):
    kvctl(cluster, "user add shop --password-file - --allow shop*=all", input="a long password")
    other, client = cluster.redis(), cluster.redis(username="shop", password="a long password")
    other.mset({"shop:a": 1, "shop:large": LARGE})
    other.execute_command("KV.CREATE", "shop")
    other.hset("shop", "k", 1)
    limit(cluster, "user", "shop", "requests", 100_000)
    client.mget("shop:a", "shop:b", "shop:c")
    client.hmget("shop", "k", "l")
    client.pipeline().incr("shop:a").get("shop:a").execute()
    wait_for(lambda: metric(cluster, "used_total", "shop", "requests") == 7)
    limit(cluster, "user", "shop", "bytes", 10)
    assert client.get("shop:large") == LARGE
    assert all(map(is_refusal, send(client, "GET shop:a", "HGET shop k", "SCAN 0")))
    with pytest.raises(redis.exceptions.NoPermissionError):
        client.get("forbidden")
    assert other.get("shop:a") == b"2"


@pytest.mark.extended
@pytest.mark.parametrize(("name", "flags", "commands"), [
    ("listed", "", ["HGETALL listed"]),
    ("stale", "", ["KV.GET stale k STALE 10s"]),
    ("quorum", "--consistency quorum", ["HGET quorum k"]),
    ("quorum-list", "--consistency quorum", ["KV.LIST quorum-list"]),
    ("second", "", ["MULTI", "HGET first k", "HGET second k", "EXEC"])])
def test_every_kind_of_read_is_charged_and_a_drop_keeps_the_debt(cluster, name, flags, commands):
    client = cluster.redis()
    kvctl(cluster, f"table create {name} {flags}")
    client.hset(name, "k", LARGE)
    if "MULTI" in commands:
        # A transaction needs its tables in one group.
        client.execute_command("KV.CREATE", "first", "IFMISSING")
        client.hset("first", "k", 1)
        first, second = (cluster.json("shard", "list", table)["shards"][0] for table in ("first", name))
        if first["group"] != second["group"]:
            kvctl(cluster, f"shard move {first['id']} --to {second['group']}")
    limit(cluster, "table", name, "bytes", 10)
    reply = send(client, *commands)[-1]
    assert not isinstance(reply, Exception), reply
    wait_for(lambda: metric(cluster, "used_total", name, "bytes") >= len(LARGE))
    assert metric(cluster, "used_total", name, "bytes") < len(LARGE) + 1_000
    client.execute_command("KV.DROP", name)
    assert is_refused(client, f"HSET {name} k v")


@pytest.mark.extended
def test_pipelines_overshoot_by_one_reply_per_connection(cluster):
    client = cluster.redis()
    client.execute_command("KV.CREATE", "piped")
    client.hset("piped", mapping={"k": LARGE, "n": 0})
    limit(cluster, "table", "piped", "bytes", 100_000)
    # The initial estimate of a reply exceeds the quota. That must neither refuse nor reorder commands.
    assert send(client, *["HINCRBY piped n 1"] * 50) == list(range(1, 51))
    limit(cluster, "table", "piped", "bytes", 100)
    with ThreadPoolExecutor(8) as pool:
        batches = pool.map(lambda _: send(cluster.redis(), *["HGET piped k"] * 64), range(8))
        served = [len(reply) for batch in batches for reply in batch if not is_refusal(reply)]
    assert set(served) == {len(LARGE)} and len(served) <= 8
    assert int(re.search(r"retry in (\d+) ms", str(send(client, "HGET piped k")[0]))[1]) > 500_000
    for invalid in ("NOSUCH", "HGET piped", "KV.DROP piped"):
        replies = send(client, "MULTI", "HGET piped k", invalid, "HGET piped k", "EXEC")
        assert isinstance(replies[-1], redis.exceptions.ExecAbortError), replies
    kvctl(cluster, "quota remove --table piped")
    for verb in ("why", "events"):
        text = " ".join(kvctl(cluster, f"cluster {verb} table piped").stdout.split())
        assert "limited table piped to 100 bytes/s" in text and "removed the quota of table piped" in text, text


@pytest.mark.extended
def test_plain_keys_and_a_refused_watch(cluster):
    client = cluster.redis()
    client.execute_command("KV.CREATE", "beside")
    client.hset("beside", "k", 1)
    limit(cluster, "table", "_keys", "bytes", 10)
    try:
        client.set("plain", LARGE)
        assert all(map(is_refusal, send(client, "GET plain", "HSET small:1 k v", "KEYS *", "WATCH plain")))
        assert client.hget("beside", "k") == b"1"
    finally:
        kvctl(cluster, "quota remove --table _keys")
        wait_for(lambda: not is_refused(client, "GET other"))
    assert send(client, "MULTI", "APPEND plain x", "EXEC")[-1] is None


@pytest.mark.extended
def test_import_and_export_slow_down(cluster):
    kvctl(cluster, "table create files")
    limit(cluster, "table", "files", "requests", 200)
    rows = "".join(f"k{number % 510:03},{number}\n" for number in range(700))
    assert "slowing down" in kvctl(cluster, "table import files -", input="key,value\n" + rows).stderr
    exported = kvctl(cluster, "table export files --ttl until").stdout.splitlines()
    records = [row.rpartition(",")[0] for row in exported[1:]]
    assert records == sorted(f"k{number % 510:03},{number}," for number in range(190, 700))


@pytest.mark.extended
def test_routers_share_a_quota_by_demand_during_a_split(cluster):
    clients = [cluster.redis(port=int(router["resp"].rpartition(":")[2])) for router in cluster.info["routers"]]
    clients[0].execute_command("KV.CREATE", "shared")
    clients[0].hset("shared", "n", 0)
    limit(cluster, "table", "shared", "requests", 200)
    admitted, start = 0, time.monotonic()

    def share_under_load(busy):
        nonlocal admitted
        for client in busy:
            replies = send(client, *["HINCRBY shared n 1"] * 250)
            assert all(isinstance(reply, int) or is_refusal(reply) for reply in replies), replies
            admitted += sum(isinstance(reply, int) for reply in replies)
        return metric(cluster, "share_ratio", "shared", "requests")

    wait_for(lambda: share_under_load(clients[:1]) > 0.95)
    kvctl(cluster, "split shared --at m")
    wait_for(lambda: share_under_load(clients) == 0.5 and time.monotonic() > start + 8)
    wait_for(lambda: share_under_load(clients[1:]) < 0.05)
    seconds = time.monotonic() - start
    print(f"{admitted} requests in {seconds:.1f} s under a quota of 200/s")
    # One second of burst, and one for shares in transit.
    assert admitted <= 200 * (seconds + 2)
    kvctl(cluster, "quota remove --table shared")
    wait_for(lambda: metric(cluster, "limit", "shared", "requests") is None)
    assert int(clients[0].hget("shared", "n")) == admitted


@pytest.mark.extended
def test_quotas_outlast_controllers_and_routers(fresh_cluster):
    cluster = fresh_cluster
    cluster.wait_until_risen()
    client = cluster.redis()
    client.execute_command("KV.CREATE", "t")
    client.hset("t", "k", LARGE)
    kvctl(cluster, "quota set --table t --bytes 10")
    wait_for(lambda: is_refused(client, "HGET t k"))
    controllers = [name for name in cluster.daemons if name.startswith("controller")]
    cluster.kill(*controllers)
    assert is_refused(client, "HGET t k")
    for name in controllers:
        cluster.start(name)
    cluster.wait_until_healthy()
    wait_for(lambda: is_refused(client, "HGET t k") and cluster.json("quota", "list")["quotas"][0]["refused"])
    cluster.kill("router-1")
    cluster.start("router-1")
    client = cluster.redis()
    assert client.hget("t", "k") == LARGE
    assert is_refused(client, "HGET t k")
