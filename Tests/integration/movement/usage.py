"""CPU time, file I/O and memory of a playground's daemons, from /proc."""

import contextlib
import os
import re
import sys
import time
from pathlib import Path
from typing import NamedTuple

from conftest import Cluster
from measure_restore import processor_seconds

#: Below these rates a cluster has no background work: bytes per second, and cores.
IDLE_BYTES, IDLE_CORES = 1e6, 0.25
SETTLE_SECONDS_MAX = 30


class Usage(NamedTuple):
    seconds: float
    cpu: float
    read: int
    written: int

    def since(self, start: "Usage") -> "Usage":
        return Usage(self.seconds - start.seconds, self.cpu - start.cpu, self.read - start.read,
                     self.written - start.written)


def proc_field(path: Path, name: str) -> int:
    return int(re.findall(rf"^{name}:\s+(\d+)", path.read_text(), re.MULTILINE)[0])


def file_bytes(pid: int, counter: str) -> int:
    """`rchar` or `wchar` of a process. Both include sockets, so the threads that serve sockets are subtracted."""
    sockets = 0
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if re.search("loop|MHD", (thread / "comm").read_text()):
                sockets += proc_field(thread / "io", counter)
    return proc_field(Path(f"/proc/{pid}/io"), counter) - sockets


def usage(cluster: Cluster) -> Usage:
    pids = [daemon["pid"] for daemon in cluster.daemons.values()]
    return Usage(time.monotonic(), sum(map(processor_seconds, pids)), sum(file_bytes(pid, "rchar") for pid in pids),
                 sum(file_bytes(pid, "wchar") for pid in pids))


def settle(cluster: Cluster) -> float:
    """Waits for a second without scans and compactions. Returns the cores used at rest, or 0 if there was no rest."""
    os.sync()
    for _ in range(SETTLE_SECONDS_MAX):
        start = usage(cluster)
        time.sleep(1)
        used = usage(cluster).since(start)
        if used.read + used.written < IDLE_BYTES and used.cpu < IDLE_CORES:
            return used.cpu / used.seconds
    print(f"warning: the cluster is still busy after {SETTLE_SECONDS_MAX} s", file=sys.stderr)
    return 0
