"""A replace and a split of a large table, each with kills of target, source and controller. Checks every record.

    make scale-operations ARGS="--megabytes 5000"
"""

import argparse
import sys
import time
from concurrent.futures import Future, ThreadPoolExecutor

from conftest import Cluster
from measure_operations import head, row, since
from measure_restore import resident
from measuring import playground
from test_backup import metrics
from test_chaos import have_lead
from test_node_commands import do

from movement.operations import TABLE, Status, members, operate, positive, replace_command, spare, split_command
from movement.records import Records
from movement.usage import file_bytes, settle

#: Who is killed, at which share of the copy.
KILLS = (("target", 0.15), ("source", 0.35), ("controller", 0.55))


class InterruptedCopy:
    """Kills and restarts the parties of one operation, and sums the nodes' counters across the restarts."""

    def __init__(self, cluster: Cluster, size: int, has_kills: bool) -> None:
        self._cluster, self._size = cluster, size
        self._nodes = [node["name"] for node in cluster.info["nodes"]]
        self._sources = members(cluster.group_of(TABLE))
        self._due = list(KILLS) if has_kills else []
        self._kills: list[str] = []
        # The copy may go on during a restart, so polling must not wait for it.
        self._starter = ThreadPoolExecutor(1)
        self._restarts: dict[str, Future[None]] = {}
        self._served_before = {name: self._served(name) for name in self._nodes}
        self._copied = self._written = self._memory = 0

    def run(self, command: list[object], replicas: int) -> bool:
        """Prints a row. Returns whether all kills came before the end of the copy."""
        settle(self._cluster)
        self._count(self._nodes, sign=-1)
        with self._starter:
            outcome = operate(self._cluster, command, self._size, self._observe)
        for restart in self._restarts.values():
            restart.result()
        self._count(self._nodes)
        row(command[0], f"{self._size / 1e6:.0f}", f"{outcome.seconds:.1f}", f"{outcome.seconds * 1e9 / self._size:.1f}",
            f"{(self._copied - replicas * self._size) / 1e6:.0f}" if self._copied else "-",
            f"{self._written / self._size / replicas:.2f}", f"{self._memory / 1e6:.0f}", ", ".join(self._kills) or "none",
            outcome.estimate, outcome.steps)
        return not self._due

    def _observe(self, status: Status) -> None:
        running = [name for name in self._nodes if name not in self._restarts or self._restarts[name].done()]
        for name in running:
            self._memory = max(self._memory, resident(self._cluster.pid(name)))
        share = (status.get("bytesDone") or 0) / self._size
        if not (self._due and self._due[0][1] <= share < 1):
            return
        party, _ = self._due.pop(0)
        victim = self._victim(party, status, running)
        if victim in self._nodes:
            self._count([victim])
            self._served_before[victim] = 0
        self._cluster.kill(victim)
        self._kills.append(f"{party} at {share:.0%}")
        self._restarts[victim] = self._starter.submit(self._cluster.start, victim)

    def _victim(self, party: str, status: Status, running: list[str]) -> str:
        if party == "controller":
            return "controller-1"
        if party == "source":
            return max((name for name in self._sources if name in running),
                       key=lambda name: self._served(name) - self._served_before[name])
        if status["kind"] == "split":
            return str(next(one["leader"] for one in self._cluster.groups() if one["id"] == status["work"]["target"]))
        return spare(self._cluster)

    def _count(self, nodes: list[str], sign: int = 1) -> None:
        for name in nodes:
            self._copied += sign * self._served(name)
            self._written += sign * file_bytes(self._cluster.pid(name), "wchar")

    def _served(self, node: str) -> int:
        return int(sum(metrics(self._cluster, node, "kvnode_background_served_bytes_total").values()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=positive, default=500, help="size of the table; default: 500")
    parser.add_argument("--value-bytes", type=positive, default=32_000, help="default: 32000")
    parser.add_argument("--engine", choices=("lsm", "btree"), default="lsm")
    parser.add_argument("--no-kills", action="store_true")
    options = parser.parse_args()
    with playground(tls=True) as cluster:
        for setting in ("release.after", "repair.after"):
            do(cluster, "config", "set", setting, "1h")
        records, start = Records(cluster, options.megabytes, options.value_bytes), time.monotonic()
        records.load(options.engine)
        print(f"Loaded {records.count:,} records in {since(start)}.")
        head("operation", "MB", "seconds", "s/GB", "MB copied again", "written per byte and replica",
             "peak MB of a node", "kills", "estimate at a quarter", "steps, s")
        group, new_node, has_kills = cluster.group_of(TABLE)["id"], spare(cluster), not options.no_kills
        in_time = InterruptedCopy(cluster, records.size, has_kills).run(replace_command(cluster), 1)
        # Leaders serve the reads. The half that stays on the new replica is checked at the end.
        have_lead(cluster, group, new_node)
        records.check(first=records.count // 2)
        in_time &= InterruptedCopy(cluster, records.size // 2, has_kills).run(split_command(cluster, records.count), 3)
        cluster.wait_until_equal(600)
        have_lead(cluster, group, new_node)
        start = time.monotonic()
        records.check()
        print(f"\nEvery record is correct; checked in {since(start)}.")
    if not in_time:
        sys.exit("a copy ended before all its kills: raise --megabytes")


if __name__ == "__main__":
    main()
