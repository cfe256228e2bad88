"""Compares the costs of clients and shards with the operating system's CPU times. Takes about two minutes.

    RANGEKEEPER_BIN=.build/release .build/venv/bin/python Tests/integration/measure_costs.py [--together]

Each client has a shard of its own. The clients take turns, so that the operating system measures the very requests that
the nodes attribute. With --together, the nodes' figures come from a second run of all clients at once. Their true cost
is then lower than in turns, because they share wake-ups and log entries.
"""

import random
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from conftest import Cluster, _running
from redis import Redis

SCRIPT = "local n = 0 for i = 1, 500000 do n = n + i end return n"
RECORDS = 5000
ROUNDS = 4


def cpu_seconds(cluster: Cluster) -> list[float]:
    """Reads each node's process clock, whose id is that of clock_getcpuclockid(3). /proc counts only whole ticks."""
    return [time.clock_gettime(~node["pid"] << 3 | 2) for node in cluster.info["nodes"]]


def gets(client: Redis, table: str, count: int) -> None:
    pipeline = client.pipeline(transaction=False)
    for _ in range(count):
        pipeline.hget(table, f"k{random.randrange(RECORDS):05}")
    pipeline.execute()


def puts(client: Redis, table: str, count: int) -> None:
    pipeline = client.pipeline(transaction=False)
    for _ in range(count):
        pipeline.hset(table, f"k{random.randrange(RECORDS):05}", "v" * 100)
    pipeline.execute()


# The call, and how often it is made per second.
LOADS: dict[str, tuple[Callable[[Redis, str], object], int]] = {
    "gets": (lambda client, table: gets(client, table, 1), 500),
    "gets-by-20": (lambda client, table: gets(client, table, 20), 200),
    "gets-by-500": (lambda client, table: gets(client, table, 500), 45),
    "puts": (lambda client, table: puts(client, table, 1), 50),
    "puts-by-100": (lambda client, table: puts(client, table, 100), 20),
    "scripts": (lambda client, _: client.eval(SCRIPT, 1, "report"), 10),
    "sets": (lambda client, _: client.sintercard(2, ["a", "b"]), 10),
    "scans": (lambda client, table: client.hscan(table, 0, count=1000), 30),
}
Clients = dict[str, tuple[Redis, str]]


def create_clients(cluster: Cluster, run: int) -> Clients:
    """Returns the client and the table of each load. The client has the name of its table."""
    clients = {}
    for name in LOADS:
        database = {"scripts": 2 * run + 1, "sets": 2 * run + 2}.get(name, 0)
        table, loader = f"_db{database}" if database else f"{name}-{run}", cluster.redis(timeout=30, db=database)
        if database:
            for key in "ab":
                loader.sadd(key, *range(RECORDS))
        else:
            loader.execute_command("KV.CREATE", table)
            loader.hset(table, mapping={f"k{number:05}": "v" * 100 for number in range(RECORDS)})
        clients[name] = (cluster.redis(client_name=table, db=database), table)
    return clients


def cpu_time(cluster: Cluster, clients: Clients, names: Iterable[str], seconds: int, idle: float = 0) -> float:
    """Runs these loads together, and returns the nodes' CPU seconds beyond `idle` cores."""
    def run(name: str) -> None:
        call, rate = LOADS[name]
        for number in range(rate * seconds):
            time.sleep(max(0, began + (number + random.random()) / rate - time.monotonic()))
            call(*clients[name])

    before, began = sum(cpu_seconds(cluster)), time.monotonic()
    with ThreadPoolExecutor(len(LOADS)) as pool:
        list(pool.map(run, names))
    time.sleep(max(0, began + seconds - time.monotonic()))
    return sum(cpu_seconds(cluster)) - before - idle * (time.monotonic() - began)


def shard_times(cluster: Cluster, clients: Clients) -> dict[str, float]:
    """Waits for the nodes' current window to end, and returns each shard's CPU seconds in the heat map."""
    time.sleep(22)
    return {name: sum(sum(row["amounts"]) for row in cluster.json("load", "heat", table, "--by", "time")["rows"]) / 1e6
            for name, (_, table) in clients.items()}


def measure(cluster: Cluster, is_together: bool) -> None:
    cluster.wait_until_risen()
    alone = create_clients(cluster, 0)
    reported = create_clients(cluster, 1) if is_together else alone
    loading = shard_times(cluster, reported)
    actual = dict.fromkeys(LOADS, 0.0)
    for _ in range(ROUNDS):
        idle = cpu_time(cluster, alone, [], 2) / 2
        # In a fixed order, one load would always pay for the checkpoints that follow another.
        for name in random.sample(list(LOADS), len(LOADS)):
            actual[name] += cpu_time(cluster, alone, [name], 2, idle)
    total = cpu_time(cluster, reported, LOADS, 20, idle) if is_together else sum(actual.values())
    time.sleep(6)
    percents = {client["name"]: client["nodesPercent"] for client in cluster.json("load", "who", "--limit", "50")["clients"]}
    shards = {name: seconds - loading[name] for name, seconds in shard_times(cluster, reported).items()}
    clients = {name: percents[table] for name, (_, table) in reported.items()}
    print("| load | operating system | client in `kvctl load who` | shard in `kvctl load heat` |\n|---|---|---|---|")
    for name in LOADS:
        truth, *shares = (times[name] / sum(times.values()) for times in (actual, clients, shards))
        print(f"| {name} | {truth:.1%} |", *(f"{share:.1%} ({share / truth - 1:+.0%}) |" for share in shares))
    print(f"\nThe shards account for {sum(shards.values()):.2f} of {total:.2f} CPU seconds.")


if __name__ == "__main__":
    with (tempfile.TemporaryDirectory() as directory,
          closing(_running(Path(directory, "cluster"), "--nodes", "3", "--spares", "0")) as clusters):
        measure(next(clusters), "--together" in sys.argv)
