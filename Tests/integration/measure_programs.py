"""What long programs can do, what they cost other databases, and what sharding costs a pipeline.

    RANGEKEEPER_BIN=.build/release python3 measure_programs.py [long] [sharding] [short --baseline DIR]

Each measurement starts three nodes with default settings. `short` compares short commands with the programs in DIR.
"""

import argparse
import contextlib
import multiprocessing
import pathlib
import queue
import random
import socket
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from multiprocessing.synchronize import Event

import redis
from conftest import BINARIES, Cluster, running
from measure_collections import ANY, LOCK

#: Moves all due jobs to the ready list, as delayed queues do.
PROMOTE = """
local due = redis.call('ZRANGE', KEYS[1], '-inf', '+inf', 'BYSCORE')
for first = 1, #due, 100 do redis.call('RPUSH', KEYS[2], unpack(due, first, math.min(first + 99, #due))) end
return redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', '+inf')
"""
#: Also returns the jobs, as Laravel's queue does.
MIGRATE = PROMOTE.replace("return redis.call", "redis.call") + "return due"
ENDLESS = "while true do redis.call('INCR', KEYS[1]) end"


@contextlib.contextmanager
def started(binaries: pathlib.Path = BINARIES) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(pathlib.Path(directory, "cluster"), "--nodes", "3", "--spares", "0")
        cluster.binaries = binaries
        with running(cluster):
            cluster.wait_until_risen()
            yield cluster


def job(number: int) -> str:
    return f"{number:08}" + random.Random(number).randbytes(496).hex()


def delay_jobs(client: redis.Redis, count: int) -> None:
    client.delete("delayed", "ready")
    for first in range(0, count, 500):
        client.zadd("delayed", {job(number): number for number in range(first, min(count, first + 500))})


def terms(cluster: Cluster) -> int:
    return sum(group["term"] for group in cluster.groups())


def write_until(stop: Event, port: int, results: "multiprocessing.Queue[list[float]]") -> None:
    """Sends 500 writes per second to database 2, without waiting for the replies."""
    sent: queue.SimpleQueue[float | None] = queue.SimpleQueue()
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection, connection.makefile("rb") as replies:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.sendall(b"SELECT 2\r\n")
        replies.readline()

        def send() -> None:
            while not stop.wait(0.002):
                sent.put(time.monotonic())
                connection.sendall(b"LPUSH other x\r\n")
            sent.put(None)

        threading.Thread(target=send).start()
        latencies = []
        while (began := sent.get()) is not None:
            reply = replies.readline()
            assert reply.startswith(b":"), reply
            latencies.append(time.monotonic() - began)
    results.put(latencies)


def beside(cluster: Cluster, action: Callable[[], object]) -> tuple[float, float, float]:
    """Returns the duration of `action`, and the 99th percentile and maximum of another database's latency meanwhile."""
    stop = multiprocessing.Event()
    results: multiprocessing.Queue[list[float]] = multiprocessing.Queue()
    writer = multiprocessing.Process(target=write_until, args=(stop, cluster.resp_port, results))
    writer.start()
    began = time.monotonic()
    try:
        action()
    finally:
        stop.set()
    took, latencies = time.monotonic() - began, sorted(results.get(timeout=90))
    writer.join()
    return took, latencies[len(latencies) * 99 // 100], latencies[-1]


def report(name: str, figures: tuple[float, float, float], idle: float, elections: int) -> None:
    took, p99, longest = figures
    print(f"| {name} | {took:.1f} s | {p99 * 1e3:.1f} ms | {p99 / idle:.1f} | {longest * 1e3:.0f} ms | {elections} |", flush=True)


def long_programs(options: argparse.Namespace) -> None:
    with started() as cluster:
        client = cluster.redis(timeout=600, db=1)
        client.set("first", 1)
        cluster.redis(db=2).set("first", 1)
        cluster.wait_until_caught_up()
        print("| program | duration | other database's p99 | against idle | its longest | elections |\n|---|---|---|---|---|---|")
        idle = beside(cluster, lambda: time.sleep(10))
        report("none", idle, idle[1], 0)

        def measure(name: str, action: Callable[[], object]) -> None:
            before = terms(cluster)
            figures = beside(cluster, action)
            cluster.wait_until_caught_up(120)
            report(name, figures, idle[1], terms(cluster) - before)

        def run_endless() -> None:
            with contextlib.suppress(redis.ResponseError):
                client.eval(ENDLESS, 1, "counter")
            assert not client.exists("counter")

        if not options.skip_endless:
            measure("script that runs into the CPU limit", run_endless)
        for count in options.jobs:
            delay_jobs(client, count)
            time.sleep(10)
            measure(f"script that moves {count:,} jobs", lambda: client.eval(PROMOTE, 2, "delayed", "ready"))
            assert (client.zcard("delayed"), client.llen("ready")) == (0, count)
            for number in (0, count // 3, count - 1):
                assert client.lindex("ready", number) == job(number).encode()

            def move_in_transaction(count: int = count) -> None:
                transaction = client.pipeline().copy("ready", "moved", replace=True).delete("ready")
                assert transaction.llen("moved").execute()[-1] == count

            measure(f"transaction that copies {count:,} jobs", move_in_transaction)
            client.delete("moved")
            jobs = [job(number).encode() for number in range(count)]
            # Above the limit on a transaction and on a reply.
            if count > 150_000:
                continue

            def send_each(jobs: list[bytes] = jobs) -> None:
                transaction = client.pipeline()
                for number, payload in enumerate(jobs):
                    transaction.zadd("delayed", {payload: number})
                assert transaction.execute() == [1] * len(jobs)

            def return_all(jobs: list[bytes] = jobs) -> None:
                assert client.eval(MIGRATE, 2, "delayed", "ready") == jobs

            def return_each(jobs: list[bytes] = jobs) -> None:
                transaction = client.pipeline()
                for _ in jobs:
                    transaction.lpop("ready")
                assert transaction.execute() == jobs

            measure(f"transaction that sends each of {count:,} jobs", send_each)
            measure(f"script that moves and returns {count:,} jobs", return_all)
            measure(f"transaction that returns each of {count:,} jobs", return_each)


def sharding(options: argparse.Namespace) -> None:
    with started() as cluster:
        assert cluster.kvctl("database", "create", "3", "--sharded").returncode == 0
        clients, generator, ratios = [cluster.redis(db=1), cluster.redis(db=3)], random.Random(1), []

        def run(client: redis.Redis, commands: list[tuple[str, ...]]) -> float:
            connection = client.connection_pool.get_connection()
            packed = connection.pack_commands(commands)
            began = time.monotonic()
            connection.send_packed_command(packed)
            for _ in commands:
                connection.read_response()
            took = time.monotonic() - began
            client.connection_pool.release(connection)
            return took

        for _ in range(10 * options.rounds):
            commands: list[tuple[str, ...]] = []
            for _ in range(1_000):
                draw, key = generator.random(), f"key:{generator.randrange(3_000)}"
                commands.append(("GET", key) if draw < 0.8 else ("SET", key, "x" * 100) if draw < 0.9
                                else ("LPUSH", f"queue:{key}", "x" * 100))
            plain, sharded = (run(client, commands) for client in clients)
            ratios.append(sharded / plain)
        print(f"a mixed pipeline takes {statistics.median(ratios):.2f} times as long in a sharded database")


def short(options: argparse.Namespace) -> None:
    with started(options.baseline) as old, started() as new:
        for cluster in (old, new):
            digest = str(cluster.redis(db=1).script_load(LOCK))
        commands = {"LPUSH": ["LPUSH", "list", ANY], "RPOP": ["RPOP", "list"], "ZADD": ["ZADD", "zset", ANY, ANY],
                    "ZRANK": ["ZRANK", "zset", ANY], "lock script": ["EVALSHA", digest, "1", f"lock:{ANY}", "token"]}

        def rate(cluster: Cluster, pipeline: int, command: list[str]) -> float:
            output = subprocess.run(
                ["redis-benchmark", "-p", str(cluster.resp_port), "--dbnum", "1", "--csv", "-c", "64", "-r", "10000",
                 "-P", str(pipeline), "-n", str(20_000 if pipeline == 1 else 60_000), *command],
                check=True, capture_output=True, text=True).stdout
            return float(output.splitlines()[-1].split('","')[1])

        print("| command | pipeline | rate against the baseline |\n|---|---|---|")
        for pipeline in (1, 16):
            for name, command in commands.items():
                ratios = [rate(new, pipeline, command) / rate(old, pipeline, command) for _ in range(options.rounds)]
                print(f"| {name} | {pipeline} | {statistics.median(ratios):.2f} ({min(ratios):.2f}-{max(ratios):.2f}) |",
                      flush=True)


def main() -> None:
    measurements = {"long": long_programs, "sharding": sharding, "short": short}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("measurements", nargs="+", choices=measurements)
    parser.add_argument("--jobs", type=int, nargs="*", default=[100_000], help="the sizes of backlogs of 1 KB jobs")
    parser.add_argument("--skip-endless", action="store_true", help="leave out the script that runs for `program.time`")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--baseline", type=pathlib.Path, metavar="DIR")
    options = parser.parse_args()
    if "short" in options.measurements and not options.baseline:
        parser.error("short needs --baseline")
    for name in options.measurements:
        measurements[name](options)


if __name__ == "__main__":
    main()
