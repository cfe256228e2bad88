"""Measures load balancing by the operating system's CPU times. Needs root for cgroups, and takes three minutes.

    RANGEKEEPER_BIN=.build/release .build/venv/bin/python Tests/integration/measure_balance.py [--verbose] [--any]

Three nodes with default settings run under CPU quotas. Gets, scans, scripts and set operations first overload one node.
Then the load moves to other data on one node, and finally two nodes are added. The load consists of many equal parts,
half of which can be split, so the mean is taken as the best possible result. The exit code is 1 if a command fails or,
without `--any`, a target is missed.
"""

import os
import random
import re
import socket
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from statistics import mean

from conftest import Cluster, _running
from measure_costs import cpu_seconds

#: Each node's share of a core.
QUOTA = 0.2
#: The whole load in cores. Evenly spread, it keeps three nodes above `balance.cpu.percent`.
LOAD = 3 * 0.65 * QUOTA
PHASE_SECONDS = 50
WINDOW_SECONDS = 5
IMBALANCE_MAX = 1.2
RELIEF_SECONDS_MAX = 30
#: The busiest node is relieved once its CPU time stays below this share of its peak.
RELIEF = 0.85
RECORDS = 5000
SCRIPT = "local n = 0 for i = 1, 300000 do n = n + i end return n"
COMMANDS: dict[str, Callable[[str], list[tuple[object, ...]]]] = {
    "gets": lambda table: [("HGET", table, f"k{random.randrange(RECORDS):05}") for _ in range(50)],
    "scans": lambda table: [("KV.LIST", table, "FROM", f"k{random.randrange(RECORDS - 500):05}", "LIMIT", 500)],
    "scripts": lambda _: [("EVAL", SCRIPT, 1, "report")],
    "sets": lambda _: [("SINTERCARD", 2, "a", "b")],
}


class Part:
    """One client with a table or database of its own. redis-py parses replies too slowly to keep the nodes busy."""

    def __init__(self, cluster: Cluster, kind: str, table: str, database: int = 0) -> None:
        self.kind, self.table, self.calls = kind, table, 0
        self._socket = socket.create_connection(("127.0.0.1", cluster.resp_port), timeout=30)
        self._pipelines = [self._encode(COMMANDS[kind](table)) for _ in range(100)]
        errors = self._send(self._encode([("SELECT", database)]))
        assert not errors, errors

    def call(self) -> list[str]:
        """Returns the error replies."""
        self.calls += 1
        return self._send(random.choice(self._pipelines))

    @staticmethod
    def _encode(commands: list[tuple[object, ...]]) -> bytes:
        return "".join(f"*{len(words)}\r\n" + "".join(f"${len(str(word))}\r\n{word}\r\n" for word in words)
                       for words in [*commands, ("PING",)]).encode()

    def _send(self, pipeline: bytes) -> list[str]:
        self._socket.sendall(pipeline)
        replies = b"\r\n"
        while not replies.endswith(b"+PONG\r\n"):
            received = self._socket.recv(1 << 17)
            assert received, "the router closed the connection"
            replies += received
        return [error.decode() for error in re.findall(rb"\r\n-([A-Z]+ [^\r]*)", replies)]


class Quotas:
    """One cgroup for each node, in version 1 or 2."""

    def __init__(self) -> None:
        self._is_version_1 = Path("/sys/fs/cgroup/cpu/cpu.cfs_quota_us").exists()
        self._root = Path("/sys/fs/cgroup/cpu" if self._is_version_1 else "/sys/fs/cgroup")
        self._groups: list[Path] = []

    def limit_nodes(self, cluster: Cluster) -> None:
        for node in cluster.info["nodes"][len(self._groups):]:
            group = self._root / f"measure-balance-{os.getpid()}-{node['name']}"
            group.mkdir()
            self._groups.append(group)
            (group / ("cpu.cfs_quota_us" if self._is_version_1 else "cpu.max")).write_text(str(int(QUOTA * 100_000)))
            (group / "cgroup.procs").write_text(str(node["pid"]))

    def close(self) -> None:
        """Call after the nodes have ended."""
        for group in self._groups:
            group.rmdir()


def create_parts(cluster: Cluster) -> list[Part]:
    cluster.wait_until_risen()
    parts = []
    for number in range(1, 15):
        client = cluster.redis(timeout=30, db=number)
        for key in "ab":
            client.sadd(key, *range(3000))
        parts.append(Part(cluster, ("scripts", "sets")[number // 2 % 2], f"_db{number}", number))
    for number in range(16):
        client = cluster.redis(timeout=30)
        client.execute_command("KV.CREATE", f"t{number}")
        client.hset(f"t{number}", mapping={f"k{key:05}": "v" * 100 for key in range(RECORDS)})
        parts.append(Part(cluster, ("gets", "scans")[number // 2 % 2], f"t{number}"))
    time.sleep(2)
    return parts


@contextmanager
def running(parts: list[Part], rates: dict[str, float], failures: list[str]) -> Iterator[None]:
    """Runs each part at the rate of its kind. A client that falls behind by over a second skips calls."""
    stopped = threading.Event()

    def run(part: Part) -> None:
        due = time.monotonic() + random.random() / rates[part.kind]
        while not stopped.wait(max(0, due - time.monotonic())):
            failures.extend(part.call())
            due = max(due + 1 / rates[part.kind], time.monotonic() - 1)

    with ThreadPoolExecutor(len(parts)) as pool:
        results = pool.map(run, parts)
        try:
            yield
        finally:
            stopped.set()
        list(results)


def cores(cluster: Cluster, seconds: float) -> list[float]:
    """Returns each node's CPU time per second."""
    before, began = cpu_seconds(cluster), time.monotonic()
    time.sleep(seconds)
    elapsed = time.monotonic() - began
    return [(new - old) / elapsed for old, new in zip(before, cpu_seconds(cluster), strict=True)]


def calibrate(cluster: Cluster) -> dict[str, float]:
    """Returns the CPU seconds of one call of each kind."""
    parts = create_parts(cluster)
    failures: list[str] = []
    idle, costs = sum(cores(cluster, 2)), {}
    for kind, rate in {"gets": 300, "scans": 200, "scripts": 40, "sets": 40}.items():
        part = next(part for part in parts if part.kind == kind)
        with running([part], {kind: rate}, failures):
            used = 2 * (sum(cores(cluster, 2)) - idle)
        assert used > 0 and not failures, f"cannot measure {kind}: {failures[:1]}"
        costs[kind] = used / part.calls
    return costs


def on_one_node(cluster: Cluster, parts: list[Part]) -> list[Part]:
    """Returns up to 15 parts of the node that leads most of them, with all kinds in turn."""
    leaders = {part.table: cluster.group_of(part.table)["leader"] for part in parts}
    node = Counter(leaders.values()).most_common(1)[0][0]
    led = [part for part in parts if leaders[part.table] == node]
    return sorted(led, key=lambda part: [other for other in led if other.kind == part.kind].index(part))[:15]


def holds_from(conditions: list[bool]) -> int | None:
    """Returns the end of the first window from which the condition always holds."""
    return next((index + WINDOW_SECONDS for index in range(len(conditions)) if all(conditions[index:])), None)


def observe(cluster: Cluster, name: str, parts: list[Part], rates: dict[str, float]) -> bool:
    """Prints one phase's row, and returns whether it meets the targets."""
    seconds, served = [], []
    for _ in range(PHASE_SECONDS):
        seconds.append(cores(cluster, 1))
        served.append(mean(part.calls / rates[part.kind] for part in parts))

    def average(samples: list[list[float]]) -> list[float]:
        return [mean(node) for node in zip(*samples, strict=True)]

    def percents(nodes: list[float]) -> str:
        return " ".join(f"{100 * node / QUOTA:.0f}" for node in nodes)

    windows = [average(seconds[start:start + WINDOW_SECONDS]) for start in range(len(seconds) - WINDOW_SECONDS + 1)]
    is_even = [max(nodes) <= IMBALANCE_MAX * mean(nodes) for nodes in windows]
    peak, last = max(map(max, windows)), average(seconds[-10:])
    relief = holds_from([even or max(nodes) <= RELIEF * peak for even, nodes in zip(is_even, windows, strict=True)])
    imbalance = max(last) / mean(last)
    print(f"| {name} | {max(windows[0]) / mean(windows[0]):.2f} | {imbalance:.2f} | {relief or 'never'} "
          f"| {holds_from(is_even) or 'never'} | {percents(last)} | {10 * (served[-1] - served[-11]):.0f} |", flush=True)
    if "--verbose" in sys.argv:
        print(Counter(part.kind for part in parts), " / ".join(map(percents, windows[::WINDOW_SECONDS])),
              cluster.kvctl("cluster", "why", "--since", f"{PHASE_SECONDS + 2}s").stdout, sep="\n", file=sys.stderr)
    return imbalance <= IMBALANCE_MAX and relief is not None and relief <= RELIEF_SECONDS_MAX


def measure(cluster: Cluster, quotas: Quotas, costs: dict[str, float]) -> bool:
    parts = create_parts(cluster)
    failures: list[str] = []
    quotas.limit_nodes(cluster)
    print(f"| phase | busiest / mean at first | in the last 10 s | relief, s | within {IMBALANCE_MAX}, s "
          "| use of quotas, % | load served, % |\n|---|---|---|---|---|---|---|")
    hot = on_one_node(cluster, parts)
    rates = {kind: LOAD / len(hot) / cost for kind, cost in costs.items()}
    with running(hot, rates, failures):
        is_met = observe(cluster, "the load begins", hot, rates)
        hot = on_one_node(cluster, [part for part in parts if part not in hot])
    rates = {kind: LOAD / len(hot) / cost for kind, cost in costs.items()}
    with running(hot, rates, failures):
        is_met &= observe(cluster, "the hot spot moves", hot, rates)
        added = cluster.kvctl("playground", "add", "--count", "2")
        assert added.returncode == 0, added.stderr
        quotas.limit_nodes(cluster)
        is_met &= observe(cluster, "two nodes are added", hot, rates)
    print(f"\nFailed commands: {len(failures)}")
    for message, count in Counter(failures).most_common(5):
        print(f"{count:6} {message}")
    return (is_met or "--any" in sys.argv) and not failures


def main() -> int:
    # Outside pytest, a cluster has the settings of production.
    flags = ("--nodes", "3", "--spares", "0")
    with tempfile.TemporaryDirectory() as directory, closing(Quotas()) as quotas:
        # The calibration has a cluster of its own, because the balancer reacts to it.
        with closing(_running(Path(directory, "calibration"), *flags)) as clusters:
            costs = calibrate(next(clusters))
        with closing(_running(Path(directory, "cluster"), *flags)) as clusters:
            return 0 if measure(next(clusters), quotas, costs) else 1


if __name__ == "__main__":
    sys.exit(main())
