"""Clients that use every consistency level on every kind of table, and check what each level promises."""

import random
import time
from collections import Counter
from itertools import count
from typing import NamedTuple

import redis
from ballast import Ballast
from conftest import wait_for
from workload import Clients, kind_of


class Kind(NamedTuple):
    options: str
    writes: tuple = ("", "ACKS LEADER", "ACKS LEADER", "ACKS MAJORITY", "ACKS ALL")
    reads: tuple = ("", "QUORUM", "STALE 1h", "STALE 200ms")
    #: Reads may miss writes until the owners have converged.
    is_eventual: bool = False
    #: The number of ballast records, spread among the keys of the clients.
    ballast: int = 0


LEADERLESS = "CONSISTENCY QUORUM VRANGES 2"
LED = {
    "mixed-lsm": Kind("", ballast=80),
    "mixed-btree": Kind("ENGINE BTREE", ballast=80),
    # One virtual range moves through the log, two merged ones in slices.
    "mixed-hash": Kind("PARTITION HASH VRANGES 8 ACKS LEADER", ballast=192),
}
STRICT = {
    "mixed-quorum": Kind(LEADERLESS, writes=("",)),
    "mixed-keep": Kind(f"{LEADERLESS} CONFLICTS KEEP", writes=("",), reads=("",)),
}
EVENTUAL = {
    "mixed-sloppy": Kind(f"{LEADERLESS} SLOPPY", writes=("",), reads=("",), is_eventual=True),
    "mixed-weak": Kind(f"{LEADERLESS} WEAK WRITE 1 READ 1", writes=("",), reads=("",), is_eventual=True),
}


class Write(NamedTuple):
    table: str
    key: bytes
    acknowledged_at: float
    #: A majority may not have had it.
    by_leader_alone: bool


class MixedLevels(Clients):
    """Each key is written once, with itself as the value, so a read either finds it or has missed it."""

    def __init__(self, cluster, kinds, seed, threads, pause):
        super().__init__(cluster, None, threads, pause)
        self.kinds, self.generator, self.numbers = kinds, random.Random(seed), count()
        self.writes, self.missed, self.errors = [], [], Counter()
        for table, kind in kinds.items():
            cluster.redis(timeout=60).execute_command("KV.CREATE", table, *kind.options.split())
        self.ballast = [
            Ballast(cluster, table, (b"%03d-ballast" % (1000 * number // kind.ballast) for number in range(kind.ballast)))
            for table, kind in kinds.items() if kind.ballast]

    def succeeded(self):
        return len(self.writes)

    def _work(self, _, client):
        try:
            self._write(client, self.generator.choice(list(self.kinds)))
            self._read(client, self.generator.choice((self.writes[-1], self.generator.choice(self.writes))))
        except redis.RedisError as error:
            self.errors[kind_of(error)] += 1
            time.sleep(0.01)

    def _write(self, client, table):
        key = b"%03d-%d" % (self.generator.randrange(1000), next(self.numbers))
        level = self.generator.choice(self.kinds[table].writes)
        reply = client.execute_command("KV.PUT", table, key, key, *level.split())
        alone = reply[1] == b"leader" if level else "ACKS LEADER" in self.kinds[table].options
        self.writes.append(Write(table, key, time.monotonic(), alone))

    def _read(self, client, write):
        kind = self.kinds[write.table]
        level, sent_at = self.generator.choice(kind.reads), time.monotonic()
        reply = client.execute_command("KV.GET", write.table, write.key, *level.split())
        value = reply and reply[0]
        if value in (write.key, [write.key]):
            return
        if value is not None:
            self.errors[f"{write} has the value {value}"] += 1
        is_too_recent = "STALE" in level and (write.by_leader_alone or sent_at - write.acknowledged_at < (reply[2] + 1) / 1000)
        if not (kind.is_eventual or is_too_recent):
            self.missed.append(write)

    def check(self, failovers=()):
        """`failovers`: (start, end) of the times in which a leader may have lost what it alone had."""
        def unexcused(writes):
            return [write for write in writes
                    if not (write.by_leader_alone and any(start <= write.acknowledged_at <= end for start, end in failovers))]

        def has_all(table):
            stored = self.cluster.redis(timeout=60).hgetall(table)
            writes = [write for write in self.writes if write.table == table]
            lost = unexcused(write for write in writes if stored.get(write.key) != write.key)
            assert writes and not lost, f"{table}: {len(lost)} of {len(writes)} acknowledged writes are lost: {lost[:3]}"
            return True

        assert not unexcused(self.missed), f"reads missed {unexcused(self.missed)[:3]}"
        for table, kind in self.kinds.items():
            if kind.is_eventual:
                # Owners are compared every two minutes.
                wait_for(lambda table=table: has_all(table), 150, f"the convergence of {table}")
            else:
                has_all(table)
        for ballast in self.ballast:
            ballast.check()

    def drop(self):
        for table in self.kinds:
            self.cluster.redis(timeout=60).execute_command("KV.DROP", table)


def shard_operation(cluster, generator, table, verb):
    """The kvctl words that split, move or merge a random shard of the table."""
    shard = generator.choice(cluster.json("shard", "list", table)["shards"])
    if verb != "split":
        return ["shard", verb, shard["id"]]
    place = ["--shard", shard["id"]] if "HASH" in LED[table].options else ["--at", f"{generator.randrange(1000):03}"]
    return ["split", table, *place, *generator.choice(([], ["--to", "none"]))]
