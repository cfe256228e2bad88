"""Compares the shares of node time in `kvctl who` with the operating system's CPU times. Takes about a minute.

    RANGEKEEPER_BIN=.build/release .build/venv/bin/python Tests/integration/measure_costs.py

Each client first runs alone, which gives its cost by /proc. Then all run together under other names.
"""

import tempfile
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from conftest import Cluster, _running
from redis import Redis
from test_costs import node_seconds

SCRIPT = "local n = 0 for i = 1, 500000 do n = n + i end return n"


def gets(client: Redis) -> None:
    pipeline = client.pipeline(transaction=False)
    for _ in range(20):
        pipeline.hget("orders", "a")
    pipeline.execute()


# The call, and how often it is made per second.
LOADS: dict[str, tuple[Callable[[Redis], object], int]] = {
    "gets": (gets, 250),
    "scripts": (lambda client: client.eval(SCRIPT, 1, "report"), 20),
    "sets": (lambda client: client.sintercard(2, ["a", "b"]), 20),
    "scans": (lambda client: client.hscan("big", 0, count=1000), 60),
}


def cores(cluster: Cluster, names: Iterable[str], seconds: int, suffix: str = "") -> float:
    """Runs these loads together, and returns the nodes' CPU time per second."""
    def run(name: str) -> None:
        client, (call, rate) = cluster.redis(client_name=name + suffix), LOADS[name]
        for number in range(1, rate * seconds + 1):
            call(client)
            time.sleep(max(0, began + number / rate - time.monotonic()))

    before, began = node_seconds(cluster), time.monotonic()
    with ThreadPoolExecutor(len(LOADS)) as pool:
        list(pool.map(run, names))
    time.sleep(max(0, began + seconds - time.monotonic()))
    return (node_seconds(cluster) - before) / seconds


def measure(cluster: Cluster) -> None:
    cluster.wait_until_risen()
    client = cluster.redis(timeout=30)
    client.hset("big", mapping={f"k{number}": "v" * 100 for number in range(5000)})
    client.hset("orders", "a", "b")
    for key in "ab":
        for first in range(0, 5000, 1000):
            client.sadd(key, *range(first, first + 1000))
    time.sleep(3)
    idle = cores(cluster, [], 5)
    alone = {name: cores(cluster, [name], 6, "-alone") - idle for name in LOADS}
    cores(cluster, LOADS, 20)
    # Daemons refresh their reports every 5 s.
    time.sleep(6)
    shares = {one["name"]: one["nodesPercent"] for one in cluster.json("who")["clients"] if one["name"] in LOADS}
    print("| client | by `/proc`, alone | by `kvctl who`, together |\n|---|---|---|")
    for name in LOADS:
        print(f"| {name} | {100 * alone[name] / sum(alone.values()):.1f} % "
              f"| {100 * shares[name] / sum(shares.values()):.1f} % |")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        clusters = _running(Path(directory, "cluster"), "--nodes", "3", "--spares", "0")
        try:
            measure(next(clusters))
        finally:
            clusters.close()
