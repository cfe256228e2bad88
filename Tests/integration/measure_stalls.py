"""How long the heaviest commands hold a leader's event loop, before they move to a worker thread.

    RANGEKEEPER_BIN=.build/release python3 measure_stalls.py

Each command is repeated within one transaction until `program.time` refuses that. The figure is the CPU time of the loop,
which other load on the host does not raise. The script exits 1 if a command reaches the 600 ms after which a node is suspected.
"""

import argparse
import pathlib
import sys
import tempfile

import redis
from conftest import Cluster, running
from turn_watch import TurnWatch

SUSPICION_SECONDS = 0.6
#: Of one transaction.
REPEATS_MAX = 4_000
COMMANDS = [
    "LPOS list none", "SORT list LIMIT 0 1", "SINTERCARD 2 set set", "SUNIONSTORE out set", "SRANDMEMBER set -10000",
    "ZINTERCARD 2 zset zset", "ZUNIONSTORE out 1 zset", "ZRANGESTORE out zset 0 -1", "HKEYS hash",
    "HRANDFIELD hash -10000", "BITCOUNT bits", "BITOP XOR out bits bits", "LCS left right LEN",
]


def fill(client: redis.Redis, size: int) -> None:
    for start in range(0, size, 1_000):
        members = range(start, min(size, start + 1_000))
        client.rpush("list", *members)
        client.sadd("set", *members)
        client.zadd("zset", {member: member for member in members})
        client.hset("hash", mapping=dict.fromkeys(members, 1))
    client.setbit("bits", 8_000_000, 1)
    client.mset({"left": "ab" * 500, "right": "ba" * 500})


def measure(client: redis.Redis, watch: TurnWatch, command: str) -> tuple[float, str]:
    """The seconds of the longest transaction, and how the last one ended."""
    errors = []

    def run(repeats: int) -> None:
        transaction = client.pipeline()
        for _ in range(repeats):
            transaction.execute_command(*command.split())
        try:
            transaction.execute()
        except redis.ResponseError as error:
            errors.append(str(error))

    longest, repeats = 0.0, 1
    while True:
        longest = max(longest, watch.work_of(run, repeats))
        if errors or repeats == REPEATS_MAX:
            return longest, f"{repeats} times: {errors[0][:70] if errors else 'within the limits'}"
        repeats = min(2 * repeats, REPEATS_MAX)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--elements", type=int, default=10_000, help="of each collection")
    parser.add_argument("commands", nargs="*", default=COMMANDS, help="by default, one for each kind of work")
    options = parser.parse_args()
    flags = ["--nodes", "1", "--spares", "0", "--replicas", "1"]
    with tempfile.TemporaryDirectory() as directory, running(Cluster(pathlib.Path(directory) / "cluster", *flags)) as cluster:
        cluster.wait_until_risen()
        client, watch = cluster.redis(timeout=60, db=1), TurnWatch(cluster)
        fill(client, options.elements)
        cluster.kvctl("config", "set", "program.time", "1s")
        longest = 0.0
        for command in options.commands:
            seconds, ending = measure(client, watch, command)
            print(f"{command:28} {seconds * 1_000:5.0f} ms   {ending}", flush=True)
            longest = max(longest, seconds)
    return int(longest >= SUSPICION_SECONDS)


if __name__ == "__main__":
    sys.exit(main())
