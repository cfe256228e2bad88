"""What many groups cost while they are idle, and how fast they are repaired. Each function is one run."""

import contextlib
import time
from collections.abc import Iterator

from conftest import Cluster, wait_for
from measuring import Work, bench, playground
from test_node_commands import do

from movement.compare import INCOMPRESSIBLE
from movement.operations import TABLE, key
from movement.usage import settle, usage

IDLE_SECONDS = 10


@contextlib.contextmanager
def loaded(groups: int, records: int, value_bytes: int, nodes: int, spares: int) -> Iterator[Cluster]:
    """A playground with a shard of `records` in each group. `nodes` includes the spares."""
    with playground(*map(str, ("--nodes", nodes, "--spares", spares, "--groups", groups)), tls=True,
                    rules=True) as cluster:
        cuts = [key(index * max(1, records)) for index in range(1, groups)]
        cluster.redis(timeout=120).execute_command("KV.CREATE", TABLE, *(["SPLIT", *cuts] if cuts else []))
        if records:
            bench(cluster, Work(records=groups * records, bytes=value_bytes, connections=2), "load", *INCOMPRESSIBLE)
        cluster.wait_until_equal(120)
        yield cluster


def repair_seconds(cluster: Cluster) -> float:
    """Kills the first node, and returns the time from the start of its first repair to the end of its last."""
    settle(cluster)
    do(cluster, "config", "set", "repair.after", "0s")
    (dead, *_) = cluster.json("node", "list")["nodes"]
    cluster.kill(dead["name"])

    def repairs() -> list[dict[str, int]]:
        time.sleep(0.5)
        done = [one for one in cluster.json("ops", "list")["operations"]
                if one.get("from") == dead["name"] and one["step"] == "done"]
        return done if len(done) >= dead["replicas"] else []
    done = wait_for(repairs, 120, "the repair")
    return float(max(one["endedAt"] for one in done) - min(one["startedAt"] for one in done)) / 1e3


def idle() -> dict[str, float]:
    """The shards stay empty, because the balancer watches for minutes whether a burst of requests returns."""
    cores = {}
    for groups in (2, 1_000):
        with loaded(groups, 0, 100, nodes=4, spares=1) as cluster:
            time.sleep(IDLE_SECONDS)
            start = usage(cluster)
            time.sleep(IDLE_SECONDS)
            used = usage(cluster).since(start)
        cores[groups] = used.cpu / used.seconds
    return {"cores with 2 groups": cores[2], "cores with 1,000 groups": cores[1_000],
            "many against few": cores[1_000] / cores[2]}


def tiny() -> dict[str, float]:
    seconds = {}
    for groups in (1, 60):
        with loaded(groups, 20, 100, nodes=4, spares=1) as cluster:
            seconds[groups] = repair_seconds(cluster)
    return {"1 group, s": seconds[1], "60 groups, s": seconds[60], "many against one": seconds[60] / seconds[1]}


def spare() -> dict[str, float]:
    """`copy.rate` gives every disk the same speed, so that the shared processors do not decide the result."""
    seconds = {}
    for spares in (0, 1):
        with loaded(16, 2_400, 5_000, nodes=6 + spares, spares=spares) as cluster:
            do(cluster, "config", "set", "copy.rate", "8MiB")
            seconds[spares] = repair_seconds(cluster)
    return {"without a spare, s": seconds[0], "with a spare, s": seconds[1], "with against without": seconds[1] / seconds[0]}
