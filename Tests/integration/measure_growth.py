"""What a request costs as one thing grows tenfold, what groups cost at rest, and what deleted records cost a list: three tables.

    RANGEKEEPER_BIN=.build/release python3 measure_growth.py [records tables groups connections bytes deletes]

Each line has a new playground of 3 nodes, on which no rule splits or moves anything.
"""

import argparse
import resource
import statistics
import time

from conftest import Cluster, wait_for
from measuring import Work, bench, playground
from test_node_commands import do

STEPS = {"records": (10_000, 100_000, 1_000_000, 10_000_000), "tables": (10, 100, 1_000), "groups": (1, 10, 100),
         "connections": (10, 100, 1_000), "bytes": (100, 1_000, 10_000, 100_000)}
#: Of all values: larger ones are fewer.
BYTES_MAX = 100_000_000


def prepare(cluster: Cluster, work: Work) -> None:
    """Requests go to one table, with a shard in each group; the other tables have one record."""
    splits = [word for part in range(1, work.groups) for word in ("--split", f"{work.records * part // work.groups:016}")]
    do(cluster, "table", "create", "bench", *splits)
    taken = set()
    for shard in cluster.json("shard", "list", "bench")["shards"]:
        if shard["group"] in taken:
            do(cluster, "shard", "move", shard["id"], "--to", "new", "--no-wait")
            wait_for(lambda: all(one["step"] == "done" for one in cluster.json("ops", "list")["operations"]), 60, "a move")
        taken.add(shard["group"])
    with cluster.redis(timeout=60) as client:
        for number in range(1, work.tables):
            client.execute_command("KV.CREATE", f"other{number}")
            client.hset(f"other{number}", "key", "value")
    bench(cluster, work, "load", "--pipeline", 4)


def processor_seconds(cluster: Cluster) -> dict[str, float]:
    """Of each daemon, from the kernel's clock of its process: /proc counts in hundredths."""
    return {name: time.clock_gettime(~daemon["pid"] << 3 | 2) for name, daemon in cluster.daemons.items()}


def cost(cluster: Cluster, work: Work, workload: str, seconds: int) -> str:
    before = sum(processor_seconds(cluster).values())
    report = bench(cluster, work, workload, "--duration", f"{seconds}s")
    micros = (sum(processor_seconds(cluster).values()) - before) * 1e6 / (report["throughput"] * seconds)
    return f"{report['throughput']:,.0f} | {report['latencyMicros']['p99'] / 1_000:.1f} | {micros:.0f}"


def at_rest(cluster: Cluster, seconds: int) -> str:
    """Percent of a processor: the busiest node, and the controller."""
    # The groups that shards have left keep them for a minute.
    time.sleep(75)
    before = processor_seconds(cluster)
    time.sleep(seconds)
    used = {name: (now - before[name]) * 100 / seconds for name, now in processor_seconds(cluster).items()}
    return " | ".join(f"{max(share for name, share in used.items() if name.startswith(kind)):.1f}" for kind in ("node", "controller"))


def first_record(cluster: Cluster, engine: str, deletes: int) -> str:
    """Milliseconds until a list has the first record behind those that were deleted: the first list, and later ones."""
    table = f"{engine}{deletes}"
    do(cluster, "table", "create", table, "--engine", engine)
    bench(cluster, Work(records=deletes + 1), "load", "--pipeline", 4, "--table", table)
    with cluster.redis(timeout=60) as client:
        for start in range(0, deletes, 1_000):
            client.hdel(table, *(f"{key:016}" for key in range(start, start + 1_000)))
        times = []
        for _ in range(6):
            cursor, found, began = 0, {}, time.perf_counter()
            while not found:
                cursor, found = client.hscan(table, cursor, count=1)
            times.append((time.perf_counter() - began) * 1_000)
    return f"{times[0]:.1f} | {statistics.median(times[1:]):.1f}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", default=[*STEPS, "deletes"], help="what grows; default: each in turn")
    parser.add_argument("--seconds", type=int, default=5, help="of each measurement")
    options = parser.parse_args()
    if unknown := set(options.names) - {*STEPS, "deletes"}:
        parser.error(f"nothing is called {', '.join(sorted(unknown))}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (4_096, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
    resting = []
    print("| grows | to | puts/s | p99 ms | CPU us | gets/s | p99 ms | CPU us |\n|---|---|---|---|---|---|---|---|")
    for name, step in [(one, step) for one in options.names for step in STEPS.get(one, ())]:
        work = Work(**{name: step})
        if name == "bytes":
            work.records = min(work.records, BYTES_MAX // step)
        with playground("--nodes", "3", "--spares", "0") as cluster:
            prepare(cluster, work)
            costs = [cost(cluster, work, workload, options.seconds) for workload in ("put", "get")]
            print(f"| {name} | {step:,} | {' | '.join(costs)} |", flush=True)
            if name == "groups":
                resting.append(f"| {step} | {at_rest(cluster, 2 * options.seconds)} |")
    if resting:
        print("\n| groups at rest | a node, % of a processor | the controller |\n|---|---|---|", *resting, sep="\n")
    if "deletes" in options.names:
        print("\n| engine | deleted in front | first list ms | later ones ms |\n|---|---|---|---|")
        with playground("--nodes", "3", "--spares", "0") as cluster:
            for engine in ("lsm", "btree"):
                for deletes in (10_000, 100_000, 1_000_000):
                    print(f"| {engine} | {deletes:,} | {first_record(cluster, engine, deletes)} |", flush=True)


if __name__ == "__main__":
    main()
