"""How long a cluster with default timers takes to recover from each kind of failure.

    RANGEKEEPER_BIN=.build/release .build/venv/bin/python Tests/integration/measure_failures.py
"""

import pathlib
import re
import statistics
import subprocess
import sys
import tempfile
import time

from conftest import BINARIES, REPOSITORY, StallableCluster, free_port_base, preloadable, running, wait_for
from measure_operations import clients, fill, head, row
from measuring import Work, playground
from test_node_commands import do
from test_operations import holders

WRITE = "a write is acknowledged"


def report(failure: str, end: str, seconds: list[float]) -> None:
    row(failure, end, len(seconds), f"{statistics.median(seconds):.2f}", f"{max(seconds):.2f}")


def leader_signals() -> None:
    output = subprocess.check_output(
        [sys.executable, REPOSITORY / "scripts/failover.py", "--binaries", BINARIES, "--kills", "15", "--stops", "3",
         "--port-base", str(free_port_base())], text=True)
    for signal, failure in (("SIGKILL", "`kill -9` of a leader"), ("SIGSTOP", "`SIGSTOP` of a leader")):
        report(failure, WRITE, [int(gap) / 1e3 for gap in re.findall(rf"{signal} \S+: (\d+) ms$", output, re.MULTILINE)])


def stalled_disk() -> float:
    """Each trial has a new cluster, because a node that fails repeatedly no longer leads."""
    work = Work(records=1_000, connections=8)
    with tempfile.TemporaryDirectory() as name:
        directory = pathlib.Path(name)
        with running(StallableCluster(directory / "cluster", preloadable("stalled_disk", directory))) as cluster:
            cluster.wait_until_risen()
            fill(cluster, work, "lsm")
            victim = cluster.group_of("bench")["leader"]
            with clients(cluster, work, "put"):
                start = time.monotonic()
                cluster.stall(cluster.daemons[victim]["data"][0])
                try:
                    wait_for(lambda: cluster.group_of("bench")["leader"] not in (None, "", victim), what="a new leader")
                    cluster.redis(timeout=20).hset("bench", "key", "value")
                    return time.monotonic() - start
                finally:
                    cluster.unstall()


def controller_kills(count: int) -> list[float]:
    seconds = []
    with playground("--controllers", "3") as cluster:
        for number in range(count):
            cluster.wait_until_healthy()
            active = next(one["name"] for one in cluster.json("controller", "list")["answers"] if one.get("acting"))
            start = time.monotonic()
            cluster.kill(active)
            do(cluster, "table", "create", f"table{number}")
            seconds.append(time.monotonic() - start)
            cluster.start(active)
            # A controller does not vote right after its start.
            time.sleep(2)
    return seconds


def dead_node(work: Work) -> float:
    with playground() as cluster:
        fill(cluster, work, "lsm")
        victim = cluster.group_of("bench")["leader"]
        with clients(cluster, work, "put"):
            start = time.monotonic()
            cluster.kill(victim)
            wait_for(lambda: all(victim not in nodes for nodes in holders(cluster).values()), 600, "the repair")
            return time.monotonic() - start


def main() -> None:
    head("failure", "measured until", "trials", "median s", "longest s")
    leader_signals()
    report("a leader's disk stalls", WRITE + " by a new leader", [stalled_disk() for _ in range(3)])
    report("`kill -9` of the active controller of three", "`kvctl table create` returns", controller_kills(9))
    report("a node with 200 MB dies", "the spare has replaced it",
           [dead_node(Work(records=100_000, bytes=2_000, connections=16))])


if __name__ == "__main__":
    main()
