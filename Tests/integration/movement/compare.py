"""Time and cost of replace, split and restore, beside Valkey or Redis.

    make bench-operations ARGS="--rows split loaded --value-bytes 2000"
"""

import argparse
import contextlib
import dataclasses
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from conftest import BINARIES, REPOSITORY, Cluster, free_port_base, wait_for
from measure_operations import head, row
from measuring import Work, bench, bench_command, playground
from test_data_backup import text
from test_node_commands import do

from movement.operations import KEY_BYTES, TABLE, operate, positive, replace_command, split_command
from movement.peer import loaded_peer, version
from movement.usage import settle, usage

ROWS = ("handover", "replace", "split", "loaded", "restore", "failover")
INCOMPRESSIBLE = ("--values", "10000000")
#: The seed is new, so that the keys are not cached by earlier runs.
ENDLESS = ("--duration", "60m", "--seed", "3")
#: With fewer, a short stall occupies them all, and the latency is mostly the load generator's own queue.
CONNECTIONS = 512


def copy_cluster(source: Path, target: Path) -> None:
    """Table files never change, so links will do. Nodes recreate their reserves."""
    shutil.copytree(source, target, ignore=shutil.ignore_patterns("reserve*"),
                    copy_function=lambda old, new: os.link(old, new) if old.endswith(".sst") else shutil.copy(old, new))


def ratio(seconds: float, peer_seconds: float | None) -> str:
    return f"{seconds / peer_seconds:.2f} ({peer_seconds:.2f} s)" if peer_seconds else "-"


@contextlib.contextmanager
def serving(command: list[str], connections: int = CONNECTIONS) -> Iterator[dict[str, Any]]:
    """Runs a load generator during the block. Yields its report, which is filled in afterwards."""
    report: dict[str, Any] = {}
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as clients:
        try:
            wait_for(lambda: len(os.listdir(f"/proc/{clients.pid}/fd")) > connections, what="the clients")
            yield report
        finally:
            clients.terminate()
        report |= json.loads(clients.communicate()[0])


def time_peer(program: Path, name: str, work: Work, rate: int | None = None) -> float:
    """Seconds of the peer's counterpart of a split or a replace, while it serves `rate` requests/s."""
    flags = ["--records", str(work.records), "--value-bytes", str(work.bytes), *INCOMPRESSIBLE]
    with loaded_peer(program, flags, is_cluster=name == "split") as peer:
        load = [*peer.client("mixed"), *flags, "--connections", str(work.connections), "--rate", str(rate), "--json", *ENDLESS]
        with serving(load, work.connections) if rate else contextlib.nullcontext():
            return peer.migrate() if name == "split" else peer.full_sync()


class Comparison:
    """The rows of one value size. The table is loaded once; `_reset` returns to that state."""

    def __init__(self, cluster: Cluster, work: Work, options: argparse.Namespace) -> None:
        self._cluster, self._work, self._options = cluster, work, options
        self._size = work.records * (KEY_BYTES + work.bytes)
        self._saved = cluster.directory.with_name("loaded")

    def run(self) -> None:
        cluster, rows = self._cluster, self._options.rows
        self._load()
        if "handover" in rows:
            self._reset()
            command = split_command(cluster, self._work.records, copies=False)
            self._idle("split by handover", command, self._size // 2, 3, None)
        peer_seconds = {name: self._peer(name) for name in ("replace", "split") if name in rows}
        if peer_seconds:
            self._reset()
        if "replace" in rows:
            self._idle("replace", replace_command(cluster), self._size, 1, peer_seconds["replace"])
        if "split" in rows:
            self._idle("split", split_command(cluster, self._work.records), self._size // 2, 3, peer_seconds["split"])
        for name in ("replace", "split") if "loaded" in rows else ():
            self._cluster.down()
            theirs = self._peer(name, is_loaded=True)
            self._reset()
            self._under_load(name, theirs)
        if "restore" in rows:
            self._reset("--data-backup-to", str(cluster.directory.with_name("backup")))
            self._back_up()
            moment = text(int(time.time() * 1_000))
            self._back_up()
            self._idle("restore", ["table", "restore", TABLE, "--at", moment, "--as", "restored"], self._size, 3, None)

    def _load(self) -> None:
        do(self._cluster, "table", "create", TABLE, "--engine", self._options.engine)
        do(self._cluster, "config", "set", "release.after", "1h")
        bench(self._cluster, dataclasses.replace(self._work, connections=2), "load", *INCOMPRESSIBLE, "--pipeline", 4,
              "--batch", max(1, min(500, 100_000 // self._work.bytes)))
        self._cluster.wait_until_equal(120)
        # Stopping writes a checkpoint, which would otherwise be charged to the first operation.
        self._cluster.down()
        copy_cluster(self._cluster.directory, self._saved)

    def _reset(self, *flags: str) -> None:
        self._cluster.down()
        shutil.rmtree(self._cluster.directory)
        copy_cluster(self._saved, self._cluster.directory)
        # Otherwise the first syncs of the nodes wait for these writes, and their disks count as slow.
        os.sync()
        self._cluster.flags = flags
        self._cluster.up()
        self._cluster.wait_until_equal()
        wait_for(lambda: (self._cluster.json("shard", "list", TABLE)["shards"][0].get("bytes") or 0) > 0.9 * self._size,
                 120, "the size of the table")

    def _back_up(self) -> None:
        wait_for(lambda: do(self._cluster, "backup", "now", "--scope", "data"), 600, "a complete backup")

    def _peer(self, name: str, is_loaded: bool = False) -> float | None:
        if self._options.peer is None:
            return None
        return time_peer(self._options.peer, name, self._work, self._options.rate if is_loaded else None)

    def _idle(self, name: str, command: list[object], size: int, replicas: int, peer_seconds: float | None) -> None:
        resting_cores = settle(self._cluster)
        start = usage(self._cluster)
        outcome = operate(self._cluster, command, size)
        during = usage(self._cluster).since(start)
        if name == "restore":
            self._back_up()
        settle(self._cluster)
        total = usage(self._cluster).since(start)
        cpu = [(used.cpu - resting_cores * used.seconds) * 1e9 / size for used in (total, during)]
        row(name, self._work.bytes, f"{size / 1e6:.0f}", f"{outcome.seconds:.2f}",
            ratio(outcome.seconds, peer_seconds), f"{cpu[0]:.1f} ({cpu[1]:.1f})", f"{total.written / size / replicas:.2f}",
            "-", outcome.estimate, outcome.steps)

    def _under_load(self, name: str, peer_seconds: float | None) -> None:
        cluster, work, rate = self._cluster, self._work, self._options.rate
        command = split_command(cluster, work.records) if name == "split" else replace_command(cluster)
        size, flags = self._size // 2 if name == "split" else self._size, (*INCOMPRESSIBLE, "--rate", rate)
        settle(cluster)
        # Cold caches would inflate the latency that the split is compared with.
        bench(cluster, work, "mixed", *flags, "--duration", "1s")
        before = bench(cluster, work, "mixed", *flags, "--duration", "4s", "--seed", 2)
        with serving(bench_command(cluster, work, "mixed", *flags, *ENDLESS)) as during:
            outcome = operate(cluster, command, size)
        latency = ", ".join(f"{report['latencyMicros']['p99'] / 1e3:.1f}" for report in (before, during))
        if queueing := during.get("queueingMicros"):
            latency += f" (generator's queue: {queueing['p99'] / 1e3:.1f})"
        row(f"{name} at {rate:,}/s", work.bytes, f"{size / 1e6:.0f}", f"{outcome.seconds:.2f}",
            ratio(outcome.seconds, peer_seconds), "-", "-", latency, outcome.estimate, outcome.steps)
        assert not during["errors"], f"clients got errors: {during['errors']}"


def executable(name: str) -> Path | None:
    if name == "none":
        return None
    if path := shutil.which(name):
        return Path(path).absolute()
    raise argparse.ArgumentTypeError(f"'{name}' is not an executable")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=ROWS, help="default: all")
    parser.add_argument("--value-bytes", nargs="+", type=positive, default=[100, 2_000], help="default: 100 2000")
    parser.add_argument("--megabytes", type=positive, default=200, help="size of the table; default: 200")
    parser.add_argument("--records-max", type=positive, default=1_000_000, help="default: 1000000")
    parser.add_argument("--rate", type=positive, default=2_000, help="requests/s of the row 'loaded'; default: 2000")
    parser.add_argument("--engine", choices=("lsm", "btree"), default="lsm")
    parser.add_argument("--peer", type=executable, default=shutil.which("valkey-server") or shutil.which("redis-server"),
                        help="a server program, or 'none'; default: valkey-server, otherwise redis-server")
    options = parser.parse_args()
    print(f"{BINARIES}; peer: {version(options.peer) if options.peer else 'none'}; load average {os.getloadavg()[0]:.1f}")
    if set(options.rows) != {"failover"}:
        head("operation", "value bytes", "MB", "seconds", "ratio to the peer", "CPU s/GB (until done)",
             "written per byte and replica", "p99 ms before, during", "estimate at a quarter", "steps, s")
        for size in options.value_bytes:
            records = max(2, min(options.records_max, options.megabytes * 10**6 // (KEY_BYTES + size)))
            with playground(tls=True) as cluster:
                Comparison(cluster, Work(records=records, bytes=size, connections=CONNECTIONS), options).run()
    if "failover" in options.rows:
        report = subprocess.check_output(
            [sys.executable, REPOSITORY / "scripts/failover.py", "--binaries", BINARIES, "--kills", "5", "--stops", "0",
             "--port-base", str(free_port_base())], text=True)
        print(f"\nFailover after {report.splitlines()[-1]}")


if __name__ == "__main__":
    main()
