"""How long writes and reads take at each level.

    RANGEKEEPER_BIN=.build/release python3 measure_levels.py

One client writes and reads by turns, and goes from level to level, so that all meet the same machine.
"""

import argparse
import pathlib
import random
import statistics
import tempfile
import time

from conftest import Cluster

QUORUM = ("CONSISTENCY", "QUORUM", "VRANGES", "16")
#: By name: how its table is made, and what stands behind a write and behind a read.
LEVELS: dict[str, tuple[tuple[str, ...], tuple[str, ...], tuple[str, ...]]] = {
    "leader-based": ((), (), ()),
    "leader-based: `ACKS LEADER`, `STALE 500ms`": ((), ("ACKS", "LEADER"), ("STALE", "500ms")),
    "leader-based: `ACKS ALL`, `QUORUM`": ((), ("ACKS", "ALL"), ("QUORUM",)),
    "quorum table": (QUORUM, (), ()),
    "quorum table: `SLOPPY`": ((*QUORUM, "SLOPPY"), (), ()),
    "quorum table: `CONFLICTS KEEP`": ((*QUORUM, "CONFLICTS", "KEEP"), (), ()),
    "quorum table: `WEAK WRITE 1 READ 1`": ((*QUORUM, "WEAK", "WRITE", "1", "READ", "1"), (), ()),
}


def measure(cluster: Cluster, count: int) -> None:
    execute = cluster.redis().execute_command

    def milliseconds(*command: object) -> float:
        began = time.perf_counter()
        execute(*command)
        # What goes on behind an answer is not to count for the next one.
        ended = time.perf_counter()
        time.sleep(0.001)
        return (ended - began) * 1000

    for table, (options, _, _) in enumerate(LEVELS.values()):
        execute("KV.CREATE", table, *options)
    generator = random.Random(1)
    times: dict[str, tuple[list[float], list[float]]] = {name: ([], []) for name in LEVELS}
    for key in range(count):
        for table, (name, (_, write, read)) in enumerate(LEVELS.items()):
            times[name][0].append(milliseconds("KV.PUT", table, key, "v" * 100, *write))
            times[name][1].append(milliseconds("KV.GET", table, generator.randint(0, key), *read))
    print("| table and level | write p50 ms | write p99 ms | read p50 ms | read p99 ms |\n|---|---|---|---|---|")
    for name, kinds in times.items():
        hundredths = [statistics.quantiles(kind, n=100) for kind in kinds]
        print(f"| {name} |", *(f"{one[49]:.2f} | {one[98]:.1f} |" for one in hundredths))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--count", type=int, default=1_000, help="writes and reads at each level")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(pathlib.Path(directory, "cluster"), "--nodes", "3", "--spares", "0")
        try:
            cluster.up()
            cluster.wait_until_risen()
            measure(cluster, options.count)
        finally:
            cluster.kvctl("playground", "down")


if __name__ == "__main__":
    main()
