"""How long a load, a repair and a split last, and what clients notice of them: a table for each.

    RANGEKEEPER_BIN=.build/release python3 measure_operations.py [load repair split hot churn]

Each line has a new playground of 3 nodes and a spare.
"""

import argparse
import contextlib
import json
import pathlib
import re
import subprocess
import sys
import time
from collections.abc import Iterator

from conftest import Cluster, wait_for
from measuring import RULES, Work, bench, bench_command, playground
from test_node_commands import do
from test_operations import holders

GIGABYTE = Work(records=500_000, bytes=2_000, connections=16)
#: The columns that `clients` fills.
NOTICED = ("requests/s", "errors", "p99 ms", "stall per key, p99 ms", "longest stall ms")


def row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def head(*names: str) -> None:
    print()
    row(*names)
    print("|" + "---|" * len(names))


def noticed(report: dict) -> list[str]:
    errors = ", ".join(f"{count} `{word}`" for word, count in report["errors"].items())
    micros = (report["latencyMicros"]["p99"], report["stallMicros"]["p99"], report["stallMicros"]["max"])
    return [f"{report['throughput']:,.0f}", errors or "0", *(f"{one / 1_000:,.1f}" for one in micros)]


@contextlib.contextmanager
def clients(cluster: Cluster, work: Work, workload: str, *flags: object) -> Iterator[list[str]]:
    """They work while the block runs. Afterwards the list has what they noticed."""
    cells: list[str] = []
    with subprocess.Popen(bench_command(cluster, work, workload, "--duration", "20m", *flags),
                          stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            time.sleep(1)
            yield cells
        finally:
            process.terminate()
        report, remarks = process.communicate()
    # That line would end the table in which it stands.
    sys.stderr.write(remarks.replace("kvbench: interrupted\n", ""))
    cells += noticed(json.loads(report))


def resident(cluster: Cluster, *names: str) -> str:
    """MiB of each."""
    texts = (pathlib.Path(f"/proc/{cluster.pid(name)}/status").read_text() for name in names)
    return ", ".join(str(int(re.findall(r"VmRSS:\s+(\d+)", text)[0]) // 1_024) for text in texts)


def since(began: float) -> str:
    return f"{time.monotonic() - began:.1f} s"


def fill(cluster: Cluster, work: Work, engine: str) -> None:
    do(cluster, "table", "create", "bench", "--engine", engine)
    bench(cluster, work, "load", "--pipeline", 16)
    cluster.wait_until_equal(120)


def load() -> None:
    head("", "")
    work = Work(records=5_000_000)
    with playground() as cluster:
        report = bench(cluster, work, "load", "--pipeline", 16)
        row("the load", f"{report['seconds']:.1f} s: {report['throughput']:,.0f} puts/s, p99 {report['latencyMicros']['p99'] / 1_000:.1f} ms")
        row("resident MiB after it: the nodes", resident(cluster, "node-1", "node-2", "node-3"))
        row("the spare, the router, the controller", resident(cluster, "node-4", "router-1", "controller-1"))
        began = time.monotonic()
        assert cluster.redis(timeout=120).hlen("bench") == work.records
        row("`HLEN`", since(began))
        cluster.kill(*cluster.daemons)
        began = time.monotonic()
        cluster.up()
        wait_for(lambda: cluster.redis().hset("bench", "key", "value") is not None, what="a write")
        row("after `kill -9` of all daemons, from their start to a write", since(began))


def repair() -> None:
    head("engine", "clients", "whole again after", *NOTICED)
    for engine, workload in (("lsm", None), ("lsm", "put"), ("btree", "put")):
        with playground() as cluster:
            fill(cluster, GIGABYTE, engine)
            victim = cluster.group_of("bench")["leader"]
            with clients(cluster, GIGABYTE, workload) if workload else contextlib.nullcontext("-" * len(NOTICED)) as cells:
                began = time.monotonic()
                cluster.kill(victim)
                wait_for(lambda victim=victim: all(victim not in nodes for nodes in holders(cluster).values()), 600, "whole groups")
                took = since(began)
            row(engine, workload or "none", took, *cells)


def split() -> None:
    head("engine", "table", "clients", "split and moved after", *NOTICED)
    small = Work(records=200_000, bytes=500, connections=8)
    for engine, work, workload in (("lsm", small, "mixed"), ("lsm", GIGABYTE, "put"), ("btree", GIGABYTE, "put")):
        with playground() as cluster:
            fill(cluster, work, engine)
            case = (engine, f"{work.records * work.bytes // 10**6:,} MB", workload)
            row(*case, "no split", *noticed(bench(cluster, work, workload, "--duration", "5s")))
            with clients(cluster, work, workload) as cells:
                began = time.monotonic()
                # By itself it cuts by the recent requests, of which the ordered load has made most.
                result = cluster.kvctl("split", "bench", "--at", f"{work.records // 2:016}", "--copy", "--wait", timeout=600)
                took = since(began)
            assert result.returncode == 0, result.stdout + result.stderr
            assert len({shard["group"] for shard in cluster.json("shard", "list", "bench")["shards"]}) == 2
            row(*case, took, *cells)


def hot() -> None:
    head("shards after 45 s", "requests/s of each group then", *NOTICED)
    work = Work(connections=8)
    with playground() as cluster:
        fill(cluster, work, "lsm")
        do(cluster, "config", "set", "split.sustain", "5s")
        do(cluster, "config", "set", "split.rate", "2000")
        with clients(cluster, work, "mixed", "--hot", "0.1:0.9") as cells:
            # The rule must not judge by the ordered load: it would refuse, and rest for a minute.
            time.sleep(15)
            for rule in RULES:
                do(cluster, "config", "set", rule, "default")
            time.sleep(45)
            groups = cluster.json("load", "top", "--once")["groups"]
        rates = sorted((group["reads"] + group["writes"] for group in groups), reverse=True)
        row(sum(group["shards"] for group in groups), "; ".join(f"{rate:,}" for rate in rates), *cells)


def churn() -> None:
    head("tables so far", "resident MiB: the nodes", "the controller")
    with playground() as cluster, cluster.redis(timeout=60) as client:
        for number in range(6_001):
            if number % 1_500 == 0:
                row(f"{number:,}", resident(cluster, "node-1", "node-2", "node-3"), resident(cluster, "controller-1"))
            client.execute_command("KV.CREATE", f"table{number}", "PARTITION", "HASH", "VRANGES", 64)
            client.hset(f"table{number}", mapping=dict.fromkeys(range(20), "value"))
            client.execute_command("KV.DROP", f"table{number}")


def main() -> None:
    known = {one.__name__: one for one in (load, repair, split, hot, churn)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", default=list(known), help="what is measured; default: each in turn")
    names = parser.parse_args().names
    if unknown := set(names) - set(known):
        parser.error(f"nothing is called {', '.join(sorted(unknown))}")
    for name in names:
        known[name]()


if __name__ == "__main__":
    main()
