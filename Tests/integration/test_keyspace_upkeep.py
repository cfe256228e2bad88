"""Removed collections free their pages, INFO counts the keys with a TTL, and random keys come from the whole database."""

import time

from conftest import wait_for
from test_metrics import value

REWRITE = """local s = string.rep('x', 700)
for i = 1, 50 do redis.call('DEL', 'list' .. i) redis.call('RPUSH', 'list' .. i, s, s, s) end"""


def records(cluster, table):
    return cluster.json("table", "verify", table)["verification"]["records"]


def test_pages_are_deleted_as_fast_as_a_client_replaces_lists(cluster):
    client = cluster.redis(db=1, timeout=30)
    nodes = cluster.info["nodes"]
    began, rewrites = time.monotonic(), 0
    while time.monotonic() - began < 6 or rewrites < 2_000:
        client.eval(REWRITE, 0)
        rewrites += 50
    # A list has its key, a key page and three leaves.
    swept = sum(value(node, "kvnode_swept_pages_total") for node in nodes)
    assert swept > 0.8 * 4 * rewrites
    wait_for(lambda: records(cluster, "_db1") == 5 * 50, what="only live pages")
    wait_for(lambda: all(value(node, "kvnode_page_sweep_backlog") == 0 for node in nodes), what="an empty backlog")
    assert all(client.lrange(f"list{i}", 0, -1) == [b"x" * 700] * 3 for i in range(1, 51))


def test_info_counts_keys_with_a_ttl(cluster):
    client = cluster.redis(db=2)
    for number in range(30):
        client.set(number, 1, ex=3_600 if number % 3 else None)
    wait_for(lambda: client.info("keyspace")["db2"]["keys"] == 30, what="the count")
    line = client.info("keyspace")["db2"]
    assert line["expires"] == 20 and 3_500_000 < line["avg_ttl"] <= 3_600_000


def test_random_keys_come_from_the_whole_database(cluster):
    client, count = cluster.redis(db=3, timeout=30), 20_000
    for first in range(0, count, 1_000):
        client.mset({f"{number:05}": "x" * 100 for number in range(first, first + 1_000)})
    # An exact count scans what has changed.
    assert client.dbsize() == count
    quarters = [4 * int(client.randomkey()) // count for _ in range(200)]
    # The mean is 50, and the standard deviation 6.
    assert all(20 <= quarters.count(quarter) <= 85 for quarter in range(4))
