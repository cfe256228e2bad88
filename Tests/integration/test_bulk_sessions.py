"""Sessions of bulk. One size or number after the other is as large as it may be, the others are drawn. Such tables are made,
filled, used in long pipelines, listed at several routers, cut and moved, and read again after the end of all daemons.

Within the limits nothing is refused, and every answer is the model's. A bystander gets no error, and nodes do not work so long in
one turn that they would lose their leases.

RANGEKEEPER_SEED (1) draws other sessions.
"""

import contextlib
import itertools
import json
import random
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import _running, wait_for
from drawn_commands import resp
from test_client_sessions import LIMITS, SEED, Session, is_error, shortened
from test_redis_protocol import read_reply
from turn_watch import TurnWatch

pytestmark = [pytest.mark.long, pytest.mark.fault, pytest.mark.timing]

#: The least, the most while another one is large, and the most. What has no limit has what a test has time for.
SIZES = {
    "tables": (1, 1, LIMITS["tablesMax"] - 10),
    "shards": (1, 8, LIMITS["initialShardsMax"]),
    "name bytes": (8, LIMITS["tableNameBytesMax"], None),
    "key bytes": (8, LIMITS["keyBytesMax"], LIMITS["keyBytesMax"]),
    "value bytes": (1, LIMITS["valueBytesMax"], LIMITS["valueBytesMax"]),
    "records": (8, 5_000, 200_000),
    "deleted records": (0, 5_000, 1_000_000),
    "fields of a command": (1, LIMITS["commandFieldsMax"], None),
    "commands of a pipeline": (1, 2_000, 50_000),
}
#: Bytes of a table; of a pipeline's commands, and of its replies.
STORED_MAX, SENT_MAX, RECEIVED_MAX = 16 << 20, 128 << 20, 512 << 20
#: Replies that a router keeps for a client that is still sending (docs/reference/limits.md).
UNREAD_MAX = 128 << 20
#: Cursors below it are known to one router only.
COMMON_CURSORS = 10**13
LEASE_SECONDS = 0.25
#: Of a command line, in bytes.
ARGUMENT_MAX = 100_000


def draw_size(source, least, most):
    return max(least, source.choice([most, round(most ** source.random())]))


def draw_sizes(source, large):
    sizes = {name: draw_size(source, least, usual) for name, (least, usual, _) in SIZES.items()}
    most = SIZES[large][2]
    sizes[large] = source.choice([most, most, source.randint(most // 2, most)])

    def halve(*names):
        name = source.choice([name for name in names if name != large])
        sizes[name] = max(SIZES[name][0], sizes[name] // 2)

    # The bounds of all tables have to fit into their groups.
    while (sizes["shards"] - 1) * sizes["key bytes"] > LIMITS["splitBytesMax"] // 2:
        halve("shards", "key bytes")
    while (sizes["records"] + sizes["deleted records"]) * (sizes["key bytes"] + sizes["value bytes"]) > STORED_MAX:
        halve("key bytes", "value bytes", "records", "deleted records")
    return sizes


def expect(words, answer, expected):
    if answer != expected:
        pytest.fail(f"{shortened(words)} answers {shortened(answer)} and not {shortened(expected)}", pytrace=False)


def accepted(session, *words):
    answer = session.ask(*words)
    assert not is_error(answer), f"{shortened(words)} answers {answer}"
    return answer


class Table:
    """A table, and what it should have."""

    def __init__(self, source, name, sizes, routers):
        self.source, self.name, self.sizes, self.routers = source, name, sizes, routers
        self.records = {}
        # Keys differ at their start, or at their end.
        self.pad = source.choice([bytes.ljust, bytes.rjust])
        self.keys = [self.key(number) for number in range(sizes["records"] + sizes["deleted records"])]
        self.values = [source.randbytes(sizes["value bytes"]) for _ in range(3)]

    def key(self, number):
        return self.pad(b"%08d" % number, self.sizes["key bytes"], b"k")

    def ask(self, command, *words):
        return accepted(self.source.choice(self.routers), command, self.name, *words)

    def create(self):
        words = [b"ENGINE", self.source.choice([b"LSM", b"LSM", b"BTREE"]), b"IFMISSING"]
        splits = self.sizes["shards"] - 1
        if self.source.random() < 0.3:
            # Keys bound no shard of such a table: one in which they do comes and goes first.
            if splits:
                create(self.routers[0], self.name, *words, b"SPLIT", *map(self.key, range(splits)))
                assert accepted(self.routers[0], b"DEL", self.name) == b"1"
            words += [b"PARTITION", b"HASH", b"VRANGES", b"%d" % max(2, self.sizes["shards"])]
        elif splits:
            words += [b"SPLIT", *map(self.key, self.source.sample(range(max(splits, len(self.keys))), splits))]
        print(shortened(words[:6]))
        create(self.routers[0], self.name, *words)

    def batches(self, keys):
        # Not so few at a time that the commands take minutes.
        count = max(self.sizes["fields of a command"], len(keys) // 500)
        return (keys[start:start + count] for start in range(0, len(keys), count))

    def fill(self):
        for keys in self.batches(self.keys):
            added = dict.fromkeys(keys, self.source.choice(self.values))
            assert self.ask(b"HSET", *itertools.chain(*added.items())) == b"%d" % len(keys)
            self.records |= added

    def thin_out(self):
        """The oldest, as in a queue, or others that lie together; half or all of them may be any. Answers where those begin."""
        count = self.sizes["deleted records"]
        together = self.source.choice([count, count - count // 2, 0])
        start = self.source.choice([0, self.source.randrange(self.sizes["records"])])
        gone = self.keys[start:start + together]
        gone += self.source.sample(self.keys[:start] + self.keys[start + together:], count - together)
        for keys in self.batches(gone):
            assert self.ask(b"HDEL", *keys) == b"%d" % len(keys)
            for key in keys:
                del self.records[key]
        return self.keys[start]

    def peek(self, start, times):
        """As the consumer of a queue does."""
        following = min((key for key in self.records if key >= start), default=None)
        for _ in range(times):
            cursor, flat = b"", []
            while cursor is not None and not flat:
                cursor, flat = self.ask(b"KV.LIST", b"FROM", start, b"LIMIT", b"1", b"CURSOR", cursor)
            assert (flat[0] if flat else None) == following

    def pipeline(self, share_of_writes):
        keys, sent, received, steps = list(self.records), 0, 0, []
        while len(steps) < self.sizes["commands of a pipeline"] and sent < SENT_MAX and received < RECEIVED_MAX:
            key = self.source.choice(keys)
            if self.source.random() < share_of_writes:
                self.records[key] = self.source.choice(self.values)
                steps.append(([b"HSET", self.name, key, self.records[key]], b"0"))
            else:
                steps.append(([b"HGET", self.name, key], self.records[key]))
            sent += sum(map(len, steps[-1][0]))
            received += len(steps[-1][1])
        print(f"a pipeline of {len(steps)} commands, {sent} bytes, and {received} bytes of replies")
        session = self.source.choice(self.routers)

        def send():
            for words, _ in steps:
                session.socket.sendall(resp(words))

        with ThreadPoolExecutor(1) as sender:
            sending = sender.submit(send)
            # Most libraries read when they have sent everything.
            if received < UNREAD_MAX * 0.9:
                assert not sending.exception(), f"the router takes no more of a pipeline: {sending.exception()}"
            for words, expected in steps:
                expect(words, read_reply(session.stream), expected)

    def page_size(self):
        return b"%d" % draw_size(self.source, len(self.records) // 100 + 1, LIMITS["listPageMax"] if self.source.random() < 0.3 else 10)

    def scan(self):
        """Page by page, each from any router."""
        cursor, giver = b"0", None
        while True:
            words = [b"HSCAN", self.name, cursor, b"COUNT", self.page_size()]
            session = self.source.choice(self.routers)
            answer = session.ask(*words)
            if is_error(answer) and 0 < int(cursor) < COMMON_CURSORS and session is not giver:
                session, answer = giver, giver.ask(*words)
            assert not is_error(answer), f"{shortened(words)} answers {answer}"
            (cursor, flat), giver = answer, session
            yield zip(flat[0::2], flat[1::2])
            if cursor == b"0":
                return

    def list(self):
        cursor = b""
        while cursor is not None:
            cursor, flat = self.ask(b"KV.LIST", b"LIMIT", self.page_size(), b"CURSOR", cursor)
            yield zip(flat[0::3], flat[1::3])

    def whole(self):
        flat = self.ask(b"HGETALL")
        yield zip(flat[0::2], flat[1::2])

    def compare(self, *ways):
        """Several readers at a time, who take turns."""
        found = [[] for _ in ways]
        for pages in itertools.zip_longest(*(way() for way in ways), fillvalue=()):
            for records, page in zip(found, pages):
                records += page
        expected = sorted(self.records.items())
        for way, records in zip(ways, found):
            if records != expected:
                pytest.fail(f"a {way.__name__} of {self.name} has {len(records)} records, which are not its {len(expected)}", pytrace=False)
        assert self.ask(b"HLEN") == b"%d" % len(expected)


def create(session, name, *words):
    """Thousands of shards or tables may take longer than a router waits: then it says that it does not know."""
    def answered():
        answer = session.ask(b"KV.CREATE", name, *words)
        assert not str(answer).startswith("UNKNOWN"), answer
        return answer
    expect([b"KV.CREATE", name, *words], wait_for(answered, 60, "the table"), b"OK")


def create_empty(cluster, names):
    def create_some(some):
        with contextlib.closing(Session(cluster.resp_port)) as session:
            for name in some:
                create(session, name, b"IFMISSING")
    with ThreadPoolExecutor(32) as clients:
        list(clients.map(create_some, [names[first::32] for first in range(32)]))


@contextlib.contextmanager
def operation(cluster, source, table):
    """An operator's, while the body runs. Not each is possible, as a merge of the last shard; one that begins ends well."""
    name, key = table.name.decode(), source.choice(table.keys).decode()
    shard = source.choice(cluster.json("shard", "list", name)["shards"])["id"]
    for words in source.sample([["shard", "move", shard], ["shard", "merge", shard], ["split", name, "--at", key[:ARGUMENT_MAX]]], 3):
        begun = cluster.kvctl(*words, "--no-wait", "-o", "json")
        print(shortened(words), shortened(begun.stderr))
        if begun.returncode == 0:
            break
    assert begun.returncode == 0, "no operation is taken"
    yield
    ended = cluster.kvctl("ops", "watch", json.loads(begun.stdout)["id"])
    assert ended.returncode == 0, shortened(ended.stdout + ended.stderr)


@contextlib.contextmanager
def bystander(cluster):
    """Writes and reads small records in both groups while the body runs."""
    end = threading.Event()

    def work(session):
        for number in itertools.count():
            key, value = b"az"[number % 2:][:1], b"%d" % number
            accepted(session, b"HSET", b"bystander", key, value)
            expect([b"HGET", b"bystander", key], session.ask(b"HGET", b"bystander", key), value)
            if end.wait(0.02):
                return

    with contextlib.closing(Session(cluster.resp_port)) as session, ThreadPoolExecutor(1) as thread:
        create(session, b"bystander", b"IFMISSING", b"SPLIT", b"m")
        working = thread.submit(work, session)
        try:
            yield
        finally:
            end.set()
        working.result()


def connect(cluster):
    return [Session(int(router["resp"].rpartition(":")[2])) for router in cluster.info["routers"]]


@pytest.fixture
def two_routers(tmp_path):
    yield from _running(tmp_path / "cluster", "--routers", "2")


def test_whatever_is_large(two_routers):
    cluster, source = two_routers, random.Random(SEED)
    cluster.wait_until_risen()
    routers, tables, names = connect(cluster), [], {b"bystander"}
    kinds = [name for name, (_, _, most) in SIZES.items() if most]
    for number, large in enumerate(source.sample(kinds, len(kinds))):
        sizes = draw_sizes(source, large)
        print(f"seed {SEED}, large in {large}: {sizes}")
        first, *others = ((b"t%d-%d" % (number, place)).ljust(sizes["name bytes"], b"n") for place in range(sizes["tables"]))
        table = Table(source, first, sizes, routers)
        with TurnWatch(cluster) as watch, bystander(cluster):
            create_empty(cluster, others)
            table.create()
            table.fill()
            start = table.thin_out()
            if large == "deleted records":
                once, later = (watch.work_of(table.peek, start, times) for times in (1, 30))
                assert later < 3 * once + LEASE_SECONDS, "each list passes over the deleted records anew"
            table.compare(table.scan, table.scan, table.list)
            for share_of_writes in source.sample([0, 0.5, 1], 3):
                table.pipeline(share_of_writes)
            with operation(cluster, source, table):
                table.compare(source.choice([table.scan, table.list, table.whole]))
        long_turns = {turn: round(seconds, 2) for turn, seconds in watch.seconds.items() if seconds > LEASE_SECONDS}
        # One may be the machine's doing, as when memory is touched for the first time.
        assert len(long_turns) <= 1, f"seconds of work in single turns: {long_turns}"
        tables.append(table)
        names |= {first, *others}

    cluster.kill(*cluster.daemons)
    cluster.up()
    cluster.wait_until_healthy(60)
    routers[:] = connect(cluster)
    expect([b"KV.TABLES"], routers[0].ask(b"KV.TABLES"), sorted(names))
    for table in tables:
        table.compare(table.whole)
        assert table.ask(b"DEL") == b"1"
