"""Random puts for a long time: whether they stay as fast, what the disk has to write for them, and what the nodes hold.

    RANGEKEEPER_BIN=.build/release PYTHONPATH=scripts python3 measure_endurance.py --minutes 60

A new playground of 3 nodes, on which no rule splits or moves anything. All that its disk writes is counted, whoever writes it.
"""

import argparse
import contextlib
import pathlib

from bench import disk_written
from measure_operations import resident
from measuring import Work, bench, playground

NODES = ("node-1", "node-2", "node-3")
KEY_BYTES = 16
#: Values that do not compress.
RECORDS = ("--key-bytes", KEY_BYTES, "--values", 10_000_000)


def stored(directory: pathlib.Path) -> int:
    """MiB in its files, which come and go meanwhile."""
    blocks = 0
    for path in directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            blocks += path.stat().st_blocks
    return blocks // 2_048


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=int, default=60)
    parser.add_argument("--lines", type=int, default=6, help="of the table, each for an equal part of the time")
    parser.add_argument("--records", type=int, default=10_000_000)
    parser.add_argument("--pipeline", type=int, default=4, help="requests in flight on each of 64 connections")
    options = parser.parse_args()
    work, seconds = Work(records=options.records), 60 * options.minutes // options.lines
    with playground("--nodes", "3", "--spares", "0") as cluster:
        if disk_written(cluster.directory) is None:
            parser.error(f"{cluster.directory} is on no disk: set TMPDIR")
        bench(cluster, work, "load", "--pipeline", 16, *RECORDS)
        print("| until minute | puts/s | p99 ms | longest silence ms | bytes written per byte put and replica "
              "| MiB on a node's disk | resident MiB of the nodes |\n|---|---|---|---|---|---|---|")
        for line in range(1, options.lines + 1):
            before = disk_written(cluster.directory)
            report = bench(cluster, work, "put", "--duration", f"{seconds}s", "--pipeline", options.pipeline, "--seed", line, *RECORDS)
            written = (disk_written(cluster.directory) - before) / (report["requests"] * (KEY_BYTES + work.bytes) * len(NODES))
            print(f"| {line * seconds / 60:g} | {report['throughput']:,.0f} | {report['latencyMicros']['p99'] / 1_000:.1f} "
                  f"| {report['silenceMicros'] / 1_000:.0f} | {written:.1f} "
                  f"| {max(stored(cluster.directory / node) for node in NODES):,} | {resident(cluster, *NODES)} |", flush=True)


if __name__ == "__main__":
    main()
