"""How long the restore of a dropped table takes, and how much memory daemons have meanwhile.

    RANGEKEEPER_BIN=.build/release python3 measure_restore.py --gigabytes 1

Values are text that compresses well. Three replicas, twice, and the backup have to find room.
"""

import argparse
import os
import pathlib
import subprocess
import tempfile
import threading
import time

from conftest import BINARIES
from test_data_backup import BackedUp, text


def resident(pid):
    """Bytes of memory that are the process's own."""
    for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("RssAnon:"):
            return int(line.split()[1]) << 10
    return 0


def processor_seconds(pid):
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Memory:
    """The most that each kind of daemon had at a time."""

    def __init__(self, cluster):
        self.pids = {name: daemon["pid"] for name, daemon in cluster.daemons.items()}
        self.most, self.is_watched = {}, True
        self.thread = threading.Thread(target=self.watch)
        self.thread.start()

    def watch(self):
        while self.is_watched:
            for name, pid in self.pids.items():
                kind = name.partition("-")[0]
                self.most[kind] = max(self.most.get(kind, 0), resident(pid))
            time.sleep(0.2)

    def end(self):
        self.is_watched = False
        self.thread.join()
        return ", ".join(f"{kind} {bytes / 1e6:.0f} MB" for kind, bytes in sorted(self.most.items()))


def timed(what, cluster, body):
    def used():
        return sum(map(processor_seconds, memory.pids.values()))
    memory, began = Memory(cluster), time.monotonic()
    before = used()
    try:
        body()
    finally:
        most = memory.end()
    print(f"{what}: {time.monotonic() - began:.0f} s, {used() - before:.0f} s of processor time; "
          f"memory at most: {most}", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gigabytes", type=float, default=1)
    parser.add_argument("--value-bytes", type=int, default=10_000)
    parser.add_argument("--directory", help="where the cluster is to be; else with other temporary files")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=options.directory) as directory:
        cluster = BackedUp(pathlib.Path(directory, "cluster"), "--nodes", "3", "--spares", "0")
        try:
            cluster.up()
            measure(cluster, int(options.gigabytes * 1e9 / options.value_bytes), options.value_bytes)
        finally:
            cluster.kvctl("playground", "down")


def measure(cluster, records, value_bytes):
    def load():
        subprocess.run(
            [BINARIES / "kvbench", f"--port={cluster.resp_port}", "--table=t", "--workload=load", "--connections=8",
             "--pipeline=4", f"--records={records}", f"--value-bytes={value_bytes}"],
            check=True, capture_output=True)
    timed(f"{records} records of {value_bytes} bytes are written", cluster, load)
    timed("all of it is in the backup", cluster, lambda: cluster.work("backup", "now", "--scope", "data", timeout=3_600))
    words = ["table", "restore", "t", "--as", "t", "--at", text(int(time.time() * 1000))]
    time.sleep(1)
    cluster.work("table", "drop", "t", "--yes")
    plan = cluster.json(*words, "--dry-run")
    print(f"to read: {plan['bytes'] / 1e6:.0f} MB, for {plan['shards']} shards", flush=True)
    timed("restored", cluster, lambda: cluster.work(*words, "--wait", timeout=7_200))
    with cluster.redis(timeout=600) as client:
        assert client.hlen("t") == records


if __name__ == "__main__":
    main()
