"""The targets of moves: what clients notice, what a split without copying costs, and idle speed.

    make bench-targets ARGS="--rows impact --runs 1 --engines lsm --value-bytes 100 --megabytes 30"

Rows:
  impact     p99 during and after a copying split and a replace, against before; their time, against Valkey or Redis
  yielding   a copying split and a replace at 25 requests/s and at 80 % of saturation, against idle
  stall      the longest request under steady writes, against the baseline release
  handover   a split without copying at two sizes, and the bytes that it writes
  idle       a copying split and a replace without clients, against Valkey or Redis
  files      CPU time per get with 10,000 table files on a disk, against 100 (LSM engine; needs rocksdb-tools)
  saturated  the highest put rate, against the baseline release
  sleeping   CPU time of an idle cluster with 1,000 groups, against 2
  tiny       the repair of 60 tiny groups, against one
  spare      the repair of a node with a spare, against without

The last three rows have fixed sizes and use the LSM engine. Each run starts from a copy of the same loaded cluster,
with the rules on. A figure is the median of the runs, followed by its range.
"""

import argparse
import contextlib
import dataclasses
import functools
import itertools
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from conftest import BINARIES, Cluster, wait_for
from harness.tuning import NO_SYNC
from measuring import Work, bench, bench_command
from test_node_commands import do

from movement import groups
from movement.compare import CONNECTIONS, INCOMPRESSIBLE, copy_cluster, executable, serving, time_peer
from movement.operations import KEY_BYTES, TABLE, operate, positive, replace_command, split_command
from movement.usage import file_bytes, settle, usage

#: The figures of one run, by name.
Figures = dict[str, float]
#: What `kvbench --json` prints.
Report = dict[str, Any]

REPLICAS = 3
FILE_COUNTS = (100, 10_000)
FILES_REQUESTS = 200_000


def milliseconds(report: Report, field: str, quantile: str) -> float:
    return float(report[field][quantile]) / 1e3


def release_at_once(cluster: Cluster) -> None:
    """By default a source gives up its records a minute after a move, when the measurement is over."""
    do(cluster, "config", "set", "release.after", "0s")


def written_by_nodes(cluster: Cluster) -> int:
    return sum(file_bytes(node["pid"], "wchar") for node in cluster.info["nodes"])


def rewrite_table_files(engine: Path, count: int) -> int:
    """Compacts the engine of a stopped node into about `count` files with RocksDB's own tool. Returns their number."""
    size = sum(path.stat().st_size for path in engine.glob("*.sst"))
    # A file ends at the first block boundary beyond its size.
    target = size // count - 4_096
    subprocess.run(["ldb", f"--db={engine}", "--try_load_options=false", f"--file_size={max(1, target)}",
                    "--block_size=4096", "--bloom_bits=10", "--compression_type=lz4", "compact"],
                   env=os.environ | {"LD_PRELOAD": str(NO_SYNC or "")}, check=True)
    return len(list(engine.glob("*.sst")))


class Scenario:
    """One engine and value size. Each public method is one run of a row."""

    def __init__(self, options: argparse.Namespace, engine: str, value_bytes: int, directory: Path) -> None:
        self._options, self._engine, self._value_bytes = options, engine, value_bytes
        self._work = self._sized(options.megabytes)
        self._directory = directory
        #: The stopped clusters, by their number of records and their programs.
        self._clusters: dict[tuple[int, Path], Cluster] = {}
        # Runs with the same seed would request the same keys, which are cached by then.
        self._seeds = itertools.count(2)

    def impact(self) -> Figures:
        options = self._options
        figures: Figures = {}
        for name in options.operations:
            with self._cluster(self._work) as cluster:
                release_at_once(cluster)
                command, size = self._operation(cluster, name)
                # Cold caches would inflate the latency that the operation is compared with.
                self._paced(cluster, "mixed", 2)
                start = usage(cluster)
                before = self._paced(cluster, "mixed", options.before_seconds)
                used = usage(cluster).since(start)
                with self._clients(cluster, options.rate) as during:
                    seconds = operate(cluster, command, size).seconds
                after = self._paced(cluster, "mixed", options.after_seconds)
            usual = milliseconds(before, "latencyMicros", "p99")
            figures |= {f"{name}, s": seconds, f"{name}, cores of the daemons before": used.cpu / used.seconds,
                        f"{name}, p99 before, ms": usual}
            figures |= self._against_peer(name, seconds, options.rate)
            for phase, report in (("during", during), ("after", after)):
                p99 = milliseconds(report, "latencyMicros", "p99")
                figures |= {f"{name}, p99 {phase}, ms": p99, f"{name}, p99 {phase} against before": p99 / usual,
                            f"{name}, longest {phase}, ms": milliseconds(report, "latencyMicros", "max"),
                            f"{name}, p99 of the generator's queue {phase}, ms":
                                milliseconds(report, "queueingMicros", "p99")}
        return figures

    def yielding(self) -> Figures:
        figures: Figures = {}
        for name, load in itertools.product(self._options.operations, ("idle", "25/s", "80 %")):
            with self._cluster(self._work) as cluster, contextlib.ExitStack() as clients:
                command, size = self._operation(cluster, name)
                if load == "80 %":
                    highest = bench(cluster, self._work, "mixed", *INCOMPRESSIBLE, "--duration", "3s")["throughput"]
                    clients.enter_context(self._clients(cluster, int(0.8 * highest)))
                elif load == "25/s":
                    clients.enter_context(self._clients(cluster, 25))
                figures[f"{name}, {load}, s"] = seconds = operate(cluster, command, size).seconds
            if load != "idle":
                figures[f"{name}, {load} against idle"] = seconds / figures[f"{name}, idle, s"]
        return figures

    def stall(self) -> Figures:
        def measure(cluster: Cluster) -> Figures:
            self._paced(cluster, "put", 2)
            report = self._paced(cluster, "put", self._options.steady_seconds)
            return {"longest request, ms": milliseconds(report, "latencyMicros", "max"),
                    "p99, ms": milliseconds(report, "latencyMicros", "p99"),
                    "longest wait in the generator's queue, ms": milliseconds(report, "queueingMicros", "max")}
        return self._against_baseline(measure, "longest request, ms")

    def saturated(self) -> Figures:
        def measure(cluster: Cluster) -> Figures:
            report = bench(cluster, dataclasses.replace(self._work, connections=64), "put", *INCOMPRESSIBLE,
                           "--pipeline", 16, "--duration", f"{self._options.saturated_seconds}s")
            return {"puts/s": report["throughput"]}
        return self._against_baseline(measure, "puts/s")

    def handover(self) -> Figures:
        figures: Figures = {}
        durations = []
        for megabytes in self._options.handover_megabytes:
            work = self._sized(megabytes)
            with self._cluster(work) as cluster:
                release_at_once(cluster)
                start = written_by_nodes(cluster)
                size = work.records * (KEY_BYTES + work.bytes) // 2
                durations.append(operate(cluster, split_command(cluster, work.records, copies=False), size).seconds)
                settle(cluster)
                written = written_by_nodes(cluster) - start
            figures |= {f"{megabytes} MB, s": durations[-1],
                        f"{megabytes} MB, bytes written per byte and replica": written / size / REPLICAS}
        return figures | {"large against small": durations[1] / max(durations[0], 0.001)}

    def idle(self) -> Figures:
        figures: Figures = {}
        for name in self._options.operations:
            with self._cluster(self._work) as cluster:
                seconds = operate(cluster, *self._operation(cluster, name)).seconds
            figures |= {f"{name}, s": seconds} | self._against_peer(name, seconds)
        return figures

    def files(self) -> Figures:
        if self._engine != "lsm":
            return {}
        figures: Figures = {}
        costs = []
        with self._cluster(self._work) as cluster:
            for count in FILE_COUNTS:
                cluster.down()
                made = min(rewrite_table_files(path, count) for path in cluster.directory.glob("node-*/data/lsm")
                           if any(path.glob("*.sst")))
                cluster.up()
                cluster.wait_until_equal()
                # The first read of each file opens it.
                bench(cluster, self._work, "get", "--requests", 10 * count)
                settle(cluster)
                start = usage(cluster)
                report = bench(cluster, self._work, "get", "--requests", FILES_REQUESTS, "--pipeline", 16,
                               "--seed", next(self._seeds))
                assert not report["errors"], f"clients got errors: {report['errors']}"
                costs.append(usage(cluster).since(start).cpu * 1e6 / FILES_REQUESTS)
                figures |= {f"files for a target of {count:,}": made, f"CPU per get at {count:,} files, us": costs[-1]}
        return figures | {"many against few": costs[1] / costs[0]}

    def _sized(self, megabytes: int) -> Work:
        records = max(2, megabytes * 10**6 // (KEY_BYTES + self._value_bytes))
        return Work(records=records, bytes=self._value_bytes, connections=self._options.connections)

    def _operation(self, cluster: Cluster, name: str) -> tuple[list[object], int]:
        """Its command, and the bytes that it copies."""
        size = self._work.records * (KEY_BYTES + self._value_bytes)
        if name == "split":
            return split_command(cluster, self._work.records), size // 2
        return replace_command(cluster), size

    def _against_peer(self, name: str, seconds: float, rate: int | None = None) -> Figures:
        if self._options.peer is None:
            return {}
        theirs = time_peer(self._options.peer, name, self._work, rate)
        return {f"{name} of the peer, s": theirs, f"{name} against the peer": seconds / theirs}

    @contextlib.contextmanager
    def _cluster(self, work: Work, binaries: Path = BINARIES) -> Iterator[Cluster]:
        """A playground with a loaded table, at rest."""
        if (work.records, binaries) not in self._clusters:
            self._clusters[work.records, binaries] = self._load(work, binaries)
        cluster = self._clusters[work.records, binaries]
        shutil.rmtree(cluster.directory)
        copy_cluster(cluster.directory.with_suffix(".loaded"), cluster.directory)
        os.sync()
        try:
            cluster.up()
            cluster.wait_until_equal()
            wait_for(lambda: sum(shard.get("bytes") or 0 for shard in cluster.json("shard", "list", TABLE)["shards"])
                     > 0.9 * work.records * work.bytes, 600, "the size of the table")
            settle(cluster)
            yield cluster
        finally:
            cluster.kvctl("playground", "down")

    def _load(self, work: Work, binaries: Path) -> Cluster:
        """Loads a new playground, stops it and saves a copy. Stopping writes a checkpoint, which no run should pay for."""
        cluster = Cluster(self._directory / f"cluster-{len(self._clusters)}")
        cluster.binaries = binaries
        try:
            cluster.up()
            cluster.wait_until_risen()
            do(cluster, "table", "create", TABLE, "--engine", self._engine)
            bench(cluster, dataclasses.replace(work, connections=2), "load", *INCOMPRESSIBLE, "--pipeline", 4,
                  "--batch", max(1, min(500, 100_000 // work.bytes)))
            cluster.wait_until_equal(600)
        finally:
            cluster.kvctl("playground", "down")
        copy_cluster(cluster.directory, cluster.directory.with_suffix(".loaded"))
        return cluster

    def _load_flags(self, seconds: int, rate: int) -> list[object]:
        return [*INCOMPRESSIBLE, "--rate", rate, "--duration", f"{seconds}s", "--seed", next(self._seeds)]

    def _paced(self, cluster: Cluster, workload: str, seconds: int) -> Report:
        return bench(cluster, self._work, workload, *self._load_flags(seconds, self._options.rate))

    @contextlib.contextmanager
    def _clients(self, cluster: Cluster, rate: int) -> Iterator[Report]:
        """Runs the mixed load until the block ends, and only then fills in the report."""
        command = bench_command(cluster, self._work, "mixed", *self._load_flags(3_600, rate))
        with serving(command, self._work.connections) as report:
            yield report
        assert not report["errors"], f"clients got errors: {report['errors']}"

    def _against_baseline(self, measure: Callable[[Cluster], Figures], compared: str) -> Figures:
        with self._cluster(self._work) as cluster:
            figures = measure(cluster)
        if self._options.baseline is None:
            return figures
        with self._cluster(self._work, self._options.baseline) as cluster:
            theirs = measure(cluster)
        return (figures | {f"baseline: {name}": value for name, value in theirs.items()}
                | {"against the baseline": figures[compared] / theirs[compared]})


ROWS: dict[str, Callable[[Scenario], Figures]] = {
    "impact": Scenario.impact, "stall": Scenario.stall, "handover": Scenario.handover, "idle": Scenario.idle,
    "files": Scenario.files, "saturated": Scenario.saturated, "yielding": Scenario.yielding}
GROUP_ROWS: dict[str, Callable[[], Figures]] = {"sleeping": groups.idle, "tiny": groups.tiny, "spare": groups.spare}


def programs(text: str) -> Path:
    if not Path(text, "kvctl").is_file():
        raise argparse.ArgumentTypeError(f"'{text}' is not a directory that contains kvctl")
    return Path(text).absolute()


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", nargs="+", choices=[*ROWS, *GROUP_ROWS], default=[*ROWS, *GROUP_ROWS], help="default: all")
    parser.add_argument("--engines", nargs="+", choices=("lsm", "btree"), default=["lsm", "btree"], help="default: both")
    parser.add_argument("--operations", nargs="+", choices=("split", "replace"), default=["split", "replace"],
                        help="of the rows 'impact', 'yielding' and 'idle'; default: both")
    parser.add_argument("--value-bytes", nargs="+", type=positive, default=[100, 2_000], help="default: 100 2000")
    parser.add_argument("--handover-megabytes", nargs=2, type=positive, default=[50, 5_000], metavar=("SMALL", "LARGE"),
                        help="default: 50 5000")
    for flag, default, meaning in (
            ("--runs", 5, "runs of each row"),
            ("--megabytes", 100, "size of the table, except in the row 'handover'"),
            ("--rate", 1_000, "requests/s of 'impact' and 'stall', which should take at most half of the CPU"),
            ("--connections", CONNECTIONS, "connections of 'impact' and 'stall'; with too few, requests queue in the generator"),
            ("--before-seconds", 8, "load before the operation"),
            ("--after-seconds", 8, "load after the operation"),
            ("--steady-seconds", 120, "duration of 'stall'"),
            ("--saturated-seconds", 20, "duration of 'saturated'")):
        parser.add_argument(flag, type=positive, default=default, help=f"{meaning}; default: {default}")
    parser.add_argument("--baseline", type=programs, metavar="DIR",
                        help="programs of release 0.5 or later, which 'stall' and 'saturated' are compared with")
    parser.add_argument("--peer", type=executable, default=shutil.which("valkey-server") or shutil.which("redis-server"),
                        help="a server program, or 'none'; default: valkey-server, otherwise redis-server")
    return parser.parse_args()


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def print_rows(cells: tuple[str, ...], count: int, measure: Callable[[], Figures]) -> None:
    """Prints a row for each figure of `count` runs."""
    runs = []
    for run in range(count):
        print(f"{', '.join(cells)}: run {run + 1} of {count}", file=sys.stderr)
        runs.append(measure())
    for name in runs[0]:
        values = [figures[name] for figures in runs]
        print(f"| {' | '.join(cells)} | {name} | {number(statistics.median(values))} "
              f"| {number(min(values))} to {number(max(values))} |", flush=True)


def main() -> None:
    options = parse_options()
    print(f"{BINARIES}; baseline: {options.baseline}; peer: {options.peer}; load average {os.getloadavg()[0]:.1f}\n")
    print("| row | engine | value bytes | figure | median | range |\n|---|---|---|---|---|---|")
    for row in options.rows:
        if row in GROUP_ROWS:
            print_rows((row, "lsm", "-"), options.runs, GROUP_ROWS[row])
            continue
        for engine, value_bytes in itertools.product(options.engines, options.value_bytes):
            with tempfile.TemporaryDirectory() as directory:
                measure = functools.partial(ROWS[row], Scenario(options, engine, value_bytes, Path(directory)))
                print_rows((row, engine, str(value_bytes)), options.runs, measure)


if __name__ == "__main__":
    main()
