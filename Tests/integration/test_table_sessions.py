"""Tables of every form with keys of every form, cut where an operator names it and by the rule for large shards. Whatever the keys are:
the shards cover them all and each can hold one, no record is lost, and what kvctl tells people fits on a screen.

RANGEKEEPER_SEED (1) draws other tables.
"""

import os
import random

import pytest
from conftest import wait_for

pytestmark = pytest.mark.long

SEED = int(os.environ.get("RANGEKEEPER_SEED", "1"))
TABLES = 12
#: Bytes that keys have in common, as a power of two: written with escapes, more do not fit into an argument.
COMMON_MAX = 14
#: The least that `split.bytes` may be: twice the least `merge.bytes`.
LARGE = 2 << 20
#: A screen of 80 by 25: sentences are not broken, and some name several keys.
WIDTH_MAX = 2000
#: Last words of commands. Not `audit list`, which quotes requests as they came, nor `record list`, which prints records.
VIEWS = {"status", "list", "show", "describe", "top", "who", "slow", "heat", "doctor", "events", "why"}
REFUSED = 7


def text(key):
    """As kvctl writes and reads a key."""
    return "".join(chr(byte) if 32 <= byte < 127 and byte != ord("\\") else f"\\x{byte:02X}" for byte in key)


class Table:
    def __init__(self, cluster, name, source):
        self.cluster, self.name, self.source = cluster, name, source
        self.ranges = source.choice([None, None, None, None, 2, 7, 256])
        form = ["--partition", "hash", "--vranges", self.ranges] if self.ranges else []
        created = cluster.kvctl("table", "create", name, "--engine", source.choice(["lsm", "btree"]), *form)
        assert created.returncode == 0, created.stderr
        letters = source.choice([b"a", b"user:/ ", "äß€".encode(), b"\0\xff\r\n\x1b\\a"])
        common = bytes(source.choices(letters, k=int(2 ** source.uniform(0, COMMON_MAX)) - 1))
        self.records = {common + b"%d" % source.randrange(10**6): source.randbytes(LARGE // 16) for _ in range(source.choice([3, 24]))}
        with cluster.redis(timeout=30) as client:
            for key, value in self.records.items():
                client.hset(name, key, value)

    def shards(self):
        return self.cluster.json("shard", "list", self.name)["shards"]

    def draw_cut(self):
        """At an end of what there may be, at a bound that there is, or somewhere between."""
        if self.source.random() < 0.3:
            return self.source.choice(self.shards())["start"]
        if self.ranges:
            return f"hash:{self.source.choice([0, 1, self.ranges - 1, self.ranges, self.source.randrange(self.ranges)])}"
        key = self.source.choice(sorted(self.records))
        return text(self.source.choice([key, key + b"\0", key[:len(key) // 2], b"\0", b"\xff"]))

    def cut(self):
        at = self.draw_cut()
        result = self.cluster.kvctl("split", self.name, f"--at={at}", "--wait", *self.source.choice([[], ["--to", "none"]]))
        assert result.returncode in (0, REFUSED), result.stderr[:1000]
        check_width(("split", self.name), result)
        assert result.returncode or at in [shard["start"] for shard in self.shards()], f"{self.name} is not cut at {at[:100]}"

    def check(self):
        shards = self.shards()
        bounds = [shard["start"] for shard in shards]
        assert [shard["end"] for shard in shards] == [*bounds[1:], None] and bounds[0] in ("", "hash:0"), self.name
        bounds += [f"hash:{self.ranges}"] if self.ranges else []
        assert len(set(bounds)) == len(bounds), f"a shard of {self.name} can hold no key: {[bound[:50] for bound in bounds[:9]]}"
        with self.cluster.redis(timeout=30) as client:
            is_whole = dict(client.hscan_iter(self.name)) == self.records
        assert is_whole, f"{self.name} has other records"

    def is_cut_small(self):
        """As far as it can be: a virtual range stays whole."""
        for shard in self.shards():
            end = shard["end"] or f"hash:{self.ranges}"
            if not self.ranges or int(end[5:]) - int(shard["start"][5:]) > 1:
                assert shard["bytes"] is not None and shard["bytes"] <= LARGE, \
                    f"a shard of {self.name} stays at {shard['bytes']} bytes; keys have {len(min(self.records))}"
        return True


def check_width(words, result):
    widest = max((result.stdout + result.stderr).splitlines(), key=len, default="")
    assert len(widest) <= WIDTH_MAX, f"a line of {len(widest)} characters from kvctl {' '.join(words)}: {widest[:200]}"


def views(cluster, tables):
    """Every command that only shows something: by itself, and of each table or operation where it takes one."""
    names = {"table": [table.name for table in tables], "operation": [str(one["id"]) for one in cluster.json("ops", "list")["operations"]]}
    for command in cluster.json("help")["commands"]:
        words = command["name"].split()
        if words[-1] in VIEWS and words not in (["record", "list"], ["audit", "list"]):
            words += ["--once"] * any(flag["name"] == "once" for flag in command["flags"])
            yield words
            for argument in command["arguments"][:1]:
                yield from ([*words, name] for name in names.get(argument["kind"], []))


def test_tables_are_cut_and_shown_whatever_their_keys(fresh_cluster):
    cluster, source = fresh_cluster, random.Random(SEED)
    cluster.wait_until_risen()
    tables = [Table(cluster, f"table-{number}", source) for number in range(TABLES)]
    for table in tables:
        for _ in range(source.randrange(5)):
            table.cut()
        table.check()
    for setting, value in ("merge.bytes", f"{LARGE // 2}B"), ("split.bytes", f"{LARGE}B"):
        assert cluster.kvctl("config", "set", setting, value).returncode == 0
    for table in tables:
        wait_for(table.is_cut_small, 60, "small shards")
        table.check()
    for words in views(cluster, tables):
        check_width(words, cluster.kvctl(*words))
