"""Four workloads of the scoreboard on real processes. `-s` shows the figures.

The loads are light, so `balance.cpu.percent` is 0. The other balancing settings have their defaults.

Shares of requests come from the nodes' own counters, so they depend neither on the controller's estimates nor on the
speed of the machine.
"""

import json
import os
import random
import statistics
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest
from conftest import BINARIES, _running, run, wait_for
from test_metrics import scrape

pytestmark = [pytest.mark.extended, pytest.mark.rules("split.hot", "rebalance")]

RECORDS = 10_000
#: The busiest node against the mean.
IMBALANCE_MAX = 1.15


@contextmanager
def playground(tmp_path, *flags):
    with contextmanager(_running)(tmp_path / "cluster", "--spares", 0, *flags) as cluster:
        cluster.wait_until_risen()
        kvctl(cluster, "config", "set", "balance.cpu.percent", 0)
        yield cluster


def kvctl(cluster, *arguments):
    result = cluster.kvctl(*arguments)
    assert result.returncode == 0, result.stderr
    return result.stdout


def key(number):
    """As kvbench writes it."""
    return f"{number:016}"


def bench_flags(cluster, table, *flags):
    return [str(flag) for flag in ("--port", cluster.resp_port, "--table", table, "--records", RECORDS, *flags)]


def bench(cluster, table, *flags):
    result = run("kvbench", *bench_flags(cluster, table, *flags))
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


@contextmanager
def load(cluster, table, *flags):
    command = [BINARIES / "kvbench", *bench_flags(cluster, table, "--duration", "10m", *flags)]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            yield
            assert process.poll() is None, "kvbench ended early"
        finally:
            process.kill()


def counters(cluster, family, **labels):
    return [sum(value for _, own, value in scrape(node)[family][1] if labels.items() <= own.items())
            for node in cluster.info["nodes"]]


def shares(cluster, requests):
    """Each node's part of at least so many further requests, in multiples of the mean."""
    before = counters(cluster, "kvnode_requests_total", result="ok")

    def served():
        time.sleep(2)
        now = counters(cluster, "kvnode_requests_total", result="ok")
        counts = [new - old for old, new in zip(before, now, strict=True)]
        return sum(counts) >= requests and counts
    counts = wait_for(served, 120, f"{requests} requests")
    return [round(count / statistics.mean(counts), 2) for count in counts]


def wait_until_balanced(cluster, requests):
    began = time.monotonic()
    while True:
        parts = shares(cluster, requests)
        elapsed = time.monotonic() - began
        print(f"{elapsed:4.0f} s: {parts}")
        if max(parts) <= IMBALANCE_MAX:
            return
        assert elapsed < 180, f"{parts}\n{kvctl(cluster, 'cluster', 'why', '--limit', 100)}"


def test_added_nodes_take_their_share_of_a_hash_table(tmp_path):
    with playground(tmp_path, "--nodes", 3) as cluster:
        kvctl(cluster, "table", "create", "t", "--partition", "hash")
        bench(cluster, "t", "--workload", "load")
        # Few writes: the controller also weighs the work of followers, which the counters leave out.
        with load(cluster, "t", "--workload", "mixed", "--reads", 0.99, "--rate", 6_000, "--connections", 4):
            kvctl(cluster, "playground", "add", "--count", 3)
            wait_until_balanced(cluster, 20_000)
        assert cluster.redis().hlen("t") == RECORDS


def test_busy_leaders_on_one_node_are_spread_without_copying(tmp_path):
    with playground(tmp_path, "--nodes", 3, "--groups", 9) as cluster, ExitStack() as loads:
        # Leader transfers need no shortage of CPU.
        kvctl(cluster, "config", "set", "balance.cpu.percent", "default")
        tables = [f"t{number}" for number in range(9)]
        for table in tables:
            kvctl(cluster, "table", "create", table)

        def three_on_the_first_node():
            led = [table for table in tables if cluster.group_of(table)["leader"] == "node-1"]
            return len(led) == 3 and led
        for table in wait_for(three_on_the_first_node, 60, "evenly spread leaders"):
            loads.enter_context(load(cluster, table, "--workload", "get", "--rate", 200, "--connections", 1))
        wait_until_balanced(cluster, 1_000)
        assert {operation["kind"] for operation in cluster.json("ops", "list")["operations"]} <= {"transfer"}


def test_a_few_costly_scans_are_spread(tmp_path):
    """100 requests/s would never count as load. The scans are short, so that nearly all stay within one shard."""
    stopped = threading.Event()

    def scan(cluster):
        draw = random.Random(1)
        connection = cluster.redis(timeout=30)
        due = time.monotonic()
        while not stopped.wait(max(0, due - time.monotonic())):
            due += 0.01
            connection.execute_command("KV.LIST", "t", "FROM", key(draw.randrange(RECORDS)), "LIMIT", 50)

    with playground(tmp_path, "--nodes", 3) as cluster, ThreadPoolExecutor() as pool:
        # Filling the table is a load too, and must not be what spreads it.
        kvctl(cluster, "config", "set", "split.hot", "off")
        bench(cluster, "t", "--workload", "load", "--value-bytes", 4_000)
        scanning = pool.submit(scan, cluster)
        try:
            assert max(shares(cluster, 2_000)) > 2.9
            kvctl(cluster, "config", "set", "split.hot", "default")
            wait_until_balanced(cluster, 1_000)
        finally:
            stopped.set()
            scanning.result()


def groups_of(cluster, table):
    return {shard["group"] for shard in cluster.json("shard", "list", table)["shards"]}


def spread_over_three_nodes(cluster, table):
    kvctl(cluster, "table", "create", table, "--split", key(RECORDS // 3), "--split", key(2 * RECORDS // 3))
    for shard in cluster.json("shard", "list", table)["shards"]:
        kvctl(cluster, "shard", "move", shard["id"], "--to", "new", "--wait")
    leaders = {group["id"]: group["leader"] for group in cluster.json("group", "list")["groups"]}
    for node, group in zip(("node-1", "node-2", "node-3"), groups_of(cluster, table), strict=True):
        if leaders[group] != node:
            kvctl(cluster, "group", "transfer-leader", group, node, "--wait")


def test_saturated_nodes_on_one_host_get_no_needless_groups(tmp_path):
    """Also prints the put rate against fixed layouts, which means something only on a quiet machine."""
    puts = ("--workload", "put", "--connections", 64)
    with playground(tmp_path, "--nodes", 3) as cluster:
        bench(cluster, "t", "--workload", "load")

        def has_decided():
            return len(groups_of(cluster, "t")) > 1 or "all nodes run on one host" in cluster.kvctl("doctor").stdout
        with load(cluster, "t", *puts):
            wait_for(has_decided, 120, "a split, or the reason for none")
            # Long enough for another round.
            time.sleep(30)
        groups = len(groups_of(cluster, "t"))
        # With more cores, the leader may saturate one of them.
        assert groups <= (1 if len(os.sched_getaffinity(0)) <= 2 else 3), kvctl(cluster, "cluster", "why", "--limit", 100)

        for rule in ("split.hot", "rebalance"):
            kvctl(cluster, "config", "set", rule, "off")
        spread_over_three_nodes(cluster, "three")
        for table in ("one", "three"):
            bench(cluster, table, "--workload", "load")
        rates = {"t": [], "one": [], "three": []}
        for table in 3 * [*rates, *reversed(rates)]:
            rates[table].append(json.loads(bench(cluster, table, *puts, "--duration", "2s", "--json"))["throughput"])
        chosen, one, three = map(statistics.median, rates.values())
        print(f"puts/s: {chosen:.0f} in the controller's {groups} group(s), {one:.0f} in one, {three:.0f} in three; "
              f"{chosen / max(one, three):.2f} of the best fixed layout")
