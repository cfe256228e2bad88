"""What several reading threads are worth for a table that is larger than the cache: one table.

    RANGEKEEPER_BIN=.build/release python3 measure_reads.py

Two playgrounds have the same records and take turns; one has `read.threads = 1`.
"""

import argparse
import contextlib
import os
import pathlib
import statistics
import tempfile
import threading
from collections.abc import Iterator

from conftest import Cluster, preloadable
from measuring import Work, bench, playground

WORK = Work(records=1_000_000, bytes=500)
#: They do not compress.
VALUES = ("--values", 10_000_000)
#: Where table files are, and the microseconds that are added to each read of one.
PLACES = {"page cache": 0, "this disk": 0, "disk of 0.5 ms": 500}


@contextlib.contextmanager
def evicted(cluster: Cluster) -> Iterator[None]:
    """Keeps the table files out of the page cache, as if they were much larger than the memory."""
    done = threading.Event()

    def evict() -> None:
        for path in cluster.directory.glob("**/lsm/*.sst"):
            with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def repeat() -> None:
        while not done.wait(0.2):
            evict()

    evict()
    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def slow_down(cluster: Cluster, library: pathlib.Path, microseconds: int) -> None:
    cluster.down()
    cluster.environment |= {"LD_PRELOAD": str(library), "SLOW_READS_BELOW": str(cluster.directory),
                            "SLOW_READS_MICROSECONDS": str(microseconds)}
    cluster.up()
    cluster.wait_until_healthy()


def compare(clusters: list[Cluster], place: str, workload: str, rounds: int) -> str:
    reports: list[list[dict]] = [[], []]
    for number in range(rounds):
        # Other keys each time, or they would be among the recent writes.
        seed = int.from_bytes(os.urandom(3))
        for side in (number % 2, 1 - number % 2):
            with evicted(clusters[side]) if place == "this disk" else contextlib.nullcontext():
                reports[side].append(bench(clusters[side], WORK, workload, *VALUES, "--duration", "2s", "--seed", seed))
    cells = [f"{statistics.median(one['throughput'] for one in side):,.0f} | "
             f"{statistics.median(one['latencyMicros']['p99'] for one in side) / 1_000:.1f}" for side in reports]
    ratios = [several["throughput"] / one["throughput"] for one, several in zip(*reports, strict=True)]
    return f"| {place} | {workload} | {' | '.join(cells)} | {statistics.median(ratios):.2f} ({min(ratios):.2f}-{max(ratios):.2f}) |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    rounds = parser.parse_args().rounds
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        library = preloadable("stalled_calls", pathlib.Path(directory))
        clusters = [stack.enter_context(playground("--spares", "0", KVNODE_CACHE="32MiB", KVNODE_READ_THREADS=threads))
                    for threads in ("1", "16")]
        for cluster in clusters:
            bench(cluster, WORK, "load", *VALUES, "--pipeline", 16)
        print("| files in | requests | 1 thread, in a second | p99 ms | 16 threads | p99 ms | ratio |\n|---|---|---|---|---|---|---|")
        for place, microseconds in PLACES.items():
            for cluster in clusters if microseconds else ():
                slow_down(cluster, library, microseconds)
            for workload in ("get", "put"):
                print(compare(clusters, place, workload, rounds), flush=True)


if __name__ == "__main__":
    main()
