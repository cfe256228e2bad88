"""The rates of collection commands and of a lock script, relative to SET in the same round.

    RANGEKEEPER_BIN=.build/release python3 measure_collections.py

Needs redis-benchmark. Each collection is filled to each size first, and keeps about that size.
"""

import argparse
import pathlib
import statistics
import subprocess
import tempfile

import redis
from conftest import Cluster, running

RELEASE = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0"
#: Takes the lock if it is free, and otherwise releases it, so that each call writes.
LOCK = f"if redis.call('set', KEYS[1], ARGV[1], 'NX', 'PX', 60000) then return 1 end {RELEASE}"
ANY = "__rand_int__"


def fill(client: redis.Redis, size: int) -> None:
    client.delete("list", "zset", "rescored", "hash")
    for start in range(0, size, 500):
        members = [f"{number:012}" for number in range(start, start + 500)]
        client.rpush("list", *members)
        for key in ("zset", "rescored"):
            client.zadd(key, {member: int(member) for member in members})
        client.hset("hash", mapping=dict.fromkeys(members, "value"))


def rate(cluster: Cluster, options: argparse.Namespace, size: int, command: list[str]) -> float:
    output = subprocess.run(
        ["redis-benchmark", "-p", str(cluster.resp_port), "--dbnum", "1", "--csv", "-c", "64", "-r", str(size),
         "-P", str(options.pipeline), "-n", str(options.requests), *command],
        check=True, capture_output=True, text=True).stdout
    return float(output.splitlines()[-1].split('","')[1])


def measure(cluster: Cluster, options: argparse.Namespace, size: int) -> None:
    client = cluster.redis(timeout=60, db=1)
    fill(client, size)
    commands = {
        "SET": ["SET", f"key:{ANY}", "value"],
        "LPUSH": ["LPUSH", "list", ANY], "RPOP": ["RPOP", "list"], "LINDEX": ["LINDEX", "list", str(size // 2)],
        "ZADD, new member": ["ZADD", "zset", ANY, f"{ANY}:{ANY}"], "ZPOPMIN": ["ZPOPMIN", "zset"],
        "ZADD, new score": ["ZADD", "rescored", ANY, ANY], "ZRANK": ["ZRANK", "rescored", ANY],
        "HSET": ["HSET", "hash", ANY, ANY], "HGET": ["HGET", "hash", ANY],
        "lock script": ["EVALSHA", str(client.script_load(LOCK)), "1", f"lock:{ANY}", "token"],
    }
    rounds = [{name: rate(cluster, options, size, command) for name, command in commands.items()}
              for _ in range(options.rounds)]
    for name in commands:
        ratios = [rates[name] / rates["SET"] for rates in rounds]
        print(f"| {size:,} | {name} | {statistics.median(rates[name] for rates in rounds):,.0f} "
              f"| {statistics.median(ratios):.2f} ({min(ratios):.2f}-{max(ratios):.2f}) |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--sizes", type=int, nargs="+", default=[1_000, 100_000, 1_000_000])
    parser.add_argument("--pipeline", type=int, default=1, help="requests in flight on each of 64 connections")
    parser.add_argument("--requests", type=int, default=20_000)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    with (tempfile.TemporaryDirectory() as directory,
          running(Cluster(pathlib.Path(directory, "cluster"), "--nodes", "3", "--spares", "0")) as cluster):
        cluster.wait_until_risen()
        print("| elements | command | requests/s | relative to SET |\n|---|---|---|---|")
        for size in options.sizes:
            measure(cluster, options, size)


if __name__ == "__main__":
    main()
