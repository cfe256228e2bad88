"""What one node takes for a table in one group, and what more processors are worth to it: one table.

    RANGEKEEPER_BIN=.build/release python3 measure_threads.py

A router and kvbench would need more processor time than the node. So this program sends the node frames that it has
encoded beforehand, as several routers would. Two playgrounds of one node take turns; one has `read.threads = 1`.
"""

import argparse
import collections
import contextlib
import os
import pathlib
import random
import select
import socket
import statistics
import struct
import time

from conftest import Cluster
from fake_cluster import GET, HELLO, PUT, REQUESTS, RESPONSES, WANTS_PREVIOUS, frame, hello
from measuring import Work, bench, playground
from test_node_commands import do
from turn_watch import worked

#: Engines and records. The first table fits the cache of records, the others are in files of the page cache.
TABLES = (("lsm", 50_000), ("btree", 50_000), ("lsm", 1_000_000))
ROUTERS, ROUTER_ROLE = 8, 2
#: Requests in a frame. Each router has one frame under way.
FRAME = 512
FRAME_HEADER, RESPONSE_HEADER = struct.Struct("<I4xB3x"), 28
PROCESSORS_RECKONED = 8


def encode(cluster: Cluster, work: Work, workload: str) -> list[bytes]:
    """As many requests as there are records, for keys drawn evenly."""
    (shard,) = cluster.json("shard", "list", "bench")["shards"]
    code, flags, size = (GET, 0, 0) if workload == "get" else (PUT, WANTS_PREVIOUS, work.bytes)
    header = struct.pack("<IIIBBHII", shard["group"], shard["id"], shard["epoch"], code, flags, 0, 16, size)
    return [frame(REQUESTS, b"".join(struct.pack("<I", token) + header + b"%016d" % random.randrange(work.records) + os.urandom(size)
                                     for token in range(FRAME)))
            for _ in range(work.records // FRAME)]


def drive(node: dict, frames: list[bytes], answer_bytes: int, seconds: float) -> int:
    """Returns how many requests were answered."""
    host, _, port = node["rpc"].rpartition(":")
    place, count = random.randrange(len(frames)), 0
    with contextlib.ExitStack() as stack:
        routers = [stack.enter_context(socket.create_connection((host, int(port)))) for _ in range(ROUTERS)]
        unread, missing = dict.fromkeys(routers, b""), dict.fromkeys(routers, 0)
        for router in routers:
            router.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            router.sendall(frame(HELLO, hello(ROUTER_ROLE, 0, "measure", cluster=0)))
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            for router in routers:
                if missing[router] == 0:
                    place, missing[router] = place + 1, FRAME
                    router.sendall(frames[place % len(frames)])
            for router in select.select(routers, [], [], 1)[0]:
                came = router.recv(1 << 17)
                assert came, "the node has closed the connection"
                answers, unread[router] = take_answers(unread[router] + came, answer_bytes)
                missing[router] -= answers
                count += answers
    return count


def take_answers(data: bytes, answer_bytes: int) -> tuple[int, bytes]:
    """How many the whole frames hold, and the rest."""
    count = 0
    while len(data) >= FRAME_HEADER.size:
        length, kind = FRAME_HEADER.unpack_from(data)
        if len(data) < FRAME_HEADER.size + length:
            break
        body, data = data[FRAME_HEADER.size:FRAME_HEADER.size + length], data[FRAME_HEADER.size + length:]
        if kind == RESPONSES:
            # The byte behind the token is the error.
            assert length % answer_bytes == 0 and not any(body[4::answer_bytes]), body[:200]
            count += length // answer_bytes
    return count, data


def thread_microseconds(node: dict) -> collections.Counter[str]:
    """Processor time so far, by the first word of the threads' names."""
    times: collections.Counter[str] = collections.Counter()
    for task in pathlib.Path(f"/proc/{node['pid']}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            name = (task / "comm").read_text().strip().partition("-")[0]
            times[name] += round(worked(task) * 1e6)
    return times


def measure(cluster: Cluster, frames: list[bytes], answer_bytes: int, seconds: float) -> tuple[float, float, float]:
    """Requests in a second; microseconds of the loop for one, and of the reading threads."""
    (node,) = cluster.info["nodes"]
    before = thread_microseconds(node)
    count = drive(node, frames, answer_bytes, seconds)
    times = thread_microseconds(node) - before
    return count / seconds, times["loop"] / count, times["read"] / count


def compare(clusters: list[Cluster], work: Work, workload: str, rounds: int) -> str:
    frames = [encode(cluster, work, workload) for cluster in clusters]
    answer_bytes = RESPONSE_HEADER + (work.bytes if workload == "get" else 0)
    results: list[list[tuple[float, float, float]]] = [[], []]
    for side in (0, 1):
        measure(clusters[side], frames[side], answer_bytes, 3)
    for number in range(rounds):
        for side in (number % 2, 1 - number % 2):
            results[side].append(measure(clusters[side], frames[side], answer_bytes, 0.5))
    (alone_rate, alone, _), (rate, loop, helper) = (map(statistics.median, zip(*side, strict=True)) for side in results)
    # For as long as the helper works the loop does too; the rest of its time is shared by nobody.
    reckoned = alone / (loop - helper + 2 * helper / PROCESSORS_RECKONED)
    ratios = statistics.quantiles(two[0] / one[0] for one, two in zip(*results, strict=True))
    return (f"{work.records:,} | {workload} | {alone_rate:,.0f} | {alone:.1f} | {rate:,.0f} | {loop:.1f} | {helper:.1f} | "
            f"{ratios[1]:.2f} ({ratios[0]:.2f}-{ratios[2]:.2f}) | {reckoned:.1f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=30, choices=range(2, 1_000), metavar="N")
    rounds = parser.parse_args().rounds
    print(f"| engine | records | requests | 1 thread, in a second | loop us | 2 threads | loop us | helper us | ratio | reckoned for {PROCESSORS_RECKONED} |\n"
          "|---|---|---|---|---|---|---|---|---|---|")
    for engine, records in TABLES:
        work = Work(records=records, connections=16)
        with contextlib.ExitStack() as stack:
            clusters = [stack.enter_context(playground("--nodes", "1", "--replicas", "1", "--groups", "1", KVNODE_READ_THREADS=threads))
                        for threads in ("1", "2")]
            for cluster in clusters:
                do(cluster, "table", "create", "bench", "--engine", engine)
                bench(cluster, work, "load", "--pipeline", 4, "--batch", 50)
                # So everything is in table files.
                cluster.down()
                cluster.up()
            for workload in ("get", "put"):
                print(f"| {engine} |", compare(clusters, work, workload, rounds), flush=True)


if __name__ == "__main__":
    main()
