"""A controller and nodes in one Python process, for tests of kvrouter alone.

They speak the wire protocol of Sources/network/WireProtocol and keep records in memory. A test scripts
their behaviour by `FakeNode.behave`, which sees each operation before it is done.
"""

import asyncio
import bisect
import ctypes
import io
import struct
import threading
import time

from harness.versions import HIGHEST_FORMAT, LOWEST_FORMAT

HELLO, REQUESTS, RESPONSES = 1, 2, 3
WATCH_MAP, MAP_UPDATE, UNREACHABLE, GOODBYE = 12, 13, 16, 17
TABLE_REQUEST, TABLE_RESPONSE = 18, 19
STANDING, PING, PONG, CLIENT_HEAT = 40, 43, 44, 58
GET, PUT, DELETE, LIST = 1, 2, 3, 4
UPDATE, UPDATE_NAME, LOOK, TRANSACT = 5, 6, 7, 8
LOOK_AT_MANY, EXECUTE, QUERY = 9, 10, 11
#: Why a program ended.
FINISHED, CONFLICT, CLAIMED = 0, 1, 2
CONDITIONAL, WANTS_PREVIOUS, QUORUM, WITHOUT_VALUE, NUMBERED = 1, 2, 4, 8, 64
CONDITION_FAILED, NOT_LEADER, STALE_EPOCH, UNAVAILABLE = 5, 6, 7, 8
TABLE_NOT_FOUND, TABLE_EXISTS = 3, 4
INVALID, TOO_LARGE, REFUSED, WRONG_KIND, IS_TABLE = 1, 2, 14, 17, 18
#: The table of names, and flags of its records: a deadline, a small hash, and the claim of a table.
NAMES, HAS_DEADLINE, HASH, CLAIM = "_keys", 2, 4, 8
CLUSTER = 0x1234

# In Python the checksum of a megabyte takes much of a request's deadline.
_iscsi = ctypes.CDLL("libisal.so.2").crc32_iscsi
_iscsi.argtypes, _iscsi.restype = [ctypes.c_char_p, ctypes.c_int, ctypes.c_uint32], ctypes.c_uint32


def crc32c(data):
    return _iscsi(bytes(data), len(data), 0xFFFFFFFF) ^ 0xFFFFFFFF


#: The level that today's programs know. A cluster admits nobody who does not know its own.
HIGHEST = HIGHEST_FORMAT
LOWEST = LOWEST_FORMAT


def frame(kind, body, levels=None):
    """`levels`: the lowest and the highest that a hello tells; by default those of today's programs."""
    levels = levels or ((LOWEST, HIGHEST) if kind == HELLO else (0, 0))
    rest = struct.pack("<BBBB", kind, 1, levels[1], levels[0]) + body
    return struct.pack("<II", len(body), crc32c(rest)) + rest


async def read_frame(reader):
    header = await reader.readexactly(12)
    count, crc, kind, version, _ = struct.unpack("<IIBBH", header)
    body = await reader.readexactly(count)
    assert version == 1 and crc32c(header[8:] + body) == crc, "bad frame"
    return kind, body


def blob(data):
    data = data.encode() if isinstance(data, str) else data
    return struct.pack("<I", len(data)) + data


def sequence(items):
    return struct.pack("<I", len(items)) + b"".join(items)


class Reader:
    def __init__(self, data):
        self.data, self.at = data, 0

    def take(self, form):
        values = struct.unpack_from("<" + form, self.data, self.at)
        self.at += struct.calcsize("<" + form)
        return values[0] if len(values) == 1 else values

    def raw(self, count):
        self.at += count
        return self.data[self.at - count : self.at]

    def blob(self):
        return self.raw(self.take("I"))

    def optional(self):
        return self.blob() if self.take("B") else None

    @property
    def more(self):
        return self.at < len(self.data)


class Operation:
    def __init__(self, reader, token=None):
        self.token = reader.take("I") if token is None else token
        self.group, self.shard, self.epoch = reader.take("III")
        self.code, self.flags, _, key_count, value_count = reader.take("BBHII")
        self.number = reader.raw(16) if self.flags & NUMBERED else None
        self.expected = reader.raw(16) if self.flags & CONDITIONAL else None
        self.key, self.value = reader.raw(key_count), reader.raw(value_count)

    @property
    def is_write(self):
        return self.code in (PUT, DELETE, UPDATE, UPDATE_NAME, TRANSACT, EXECUTE)


def update_name(record, encoded):
    """What `RecordUpdate` does to the record of a name: the error, the new record, the answer. Deadlines are kept and
    never pass."""
    reader = Reader(encoded)
    action = reader.take("B")
    gone = reader.take("I") if action & 128 else None
    if record and record[0] & CLAIM:
        table = struct.unpack("<I", record[1:])[0]
        if table != gone:
            return IS_TABLE, record, f"the name is that of table {table}".encode()
        record = None
    existed = record is not None
    if action & 127 == 4:  # replace
        options = reader.take("B")
        is_met = not options & (1 if existed else 2)
        new = reader.data[reader.at :]
        return 0, new if is_met else record, bytes([existed | (not is_met) << 1, 0]) + bytes(4)
    error, new, answer = update_value(record, reader)
    return error, new, answer if error else answer + bytes(4)


def update_value(record, reader):
    """What `ValueUpdate` does to a string, of a name or of a field."""
    existed = record is not None
    codes, options = reader.take("BB")
    deadline = record[1:9] if record and record[0] & HAS_DEADLINE else b""
    content = record[1 + len(deadline) :] if record else b""
    value = content if options & 4 and existed else None
    lifetime = codes >> 4
    if lifetime == 0:
        deadline = b""
    elif lifetime >= 2:
        moment = reader.take("Q") + (int(time.time() * 1000) if lifetime == 2 else 0)
        deadline = struct.pack("<Q", moment)
    change = codes & 15
    if options & (1 if existed else 2) or change == 0 and not existed:
        return 0, record, bytes([existed | 2 * bool(options & 3)]) + optional(value)
    if change == 1:  # set
        content = reader.blob()
    elif change == 2:  # remove
        return 0, None, bytes([existed]) + optional(value)
    elif change == 3:  # add
        try:
            content = value = str(int(content or b"0") + reader.take("q")).encode()
        except ValueError:
            return INVALID, record, b"value is not an integer or out of range"
    elif change == 5:  # append
        content += reader.blob()
        value = str(len(content)).encode()
    new = bytes([HAS_DEADLINE if deadline else 0]) + deadline + content
    return 0, new, bytes([existed]) + optional(value)


def read_commands(encoded):
    """The words of each command in RESP."""
    stream = io.BytesIO(encoded)
    while head := stream.readline():
        yield [stream.read(int(stream.readline()[1:]) + 2)[:-2] for _ in range(int(head[1:]))]


def resp(value, version):
    """A reply. A `str` is a whole line, with its type."""
    if value is None:
        return b"_\r\n" if version == 3 else b"$-1\r\n"
    if isinstance(value, str):
        return value.encode() + b"\r\n"
    if isinstance(value, int):
        return b":%d\r\n" % value
    if isinstance(value, bytes):
        return b"$%d\r\n%s\r\n" % (len(value), value)
    head = b"*%d\r\n" % len(value)
    if isinstance(value, dict):
        head = b"%%%d\r\n" % len(value) if version == 3 else b"*%d\r\n" % (2 * len(value))
        value = [one for pair in value.items() for one in pair]
    return head + b"".join(resp(one, version) for one in value)


def run_command(record, sequencer, command, *words):
    """What a leader makes of a command on one name: the new record, and the reply. Only the commands and forms that the
    tests of the router use are known. `sequencer` is that of a write."""
    match command:
        case b"SET":
            return b"\0" + words[0], "+OK"
        case b"INCRBY":
            number = int(record[1:] if record else 0) + int(words[0])
            return b"\0%d" % number, number
        case b"DEL":
            return None, int(record is not None)
    if record and not record[0] & HASH:
        return record, "-WRONGTYPE Operation against a key holding the wrong kind of value"
    fields = unpack_hash(record)
    count = len(fields)
    match command:
        case b"HSET":
            fields.update(zip(words[::2], words[1::2]))
            reply = len(fields) - count
        case b"HSETNX":
            fields.setdefault(*words)
            reply = len(fields) - count
        case b"KV.PUT":
            fields[words[0]] = words[1]
            reply = b"%016x-%08x-%08x" % struct.unpack("<QII", sequencer)
        case b"HINCRBY":
            reply = int(fields.get(words[0], 0)) + int(words[1])
            fields[words[0]] = b"%d" % reply
        case b"HDEL":
            reply = sum(fields.pop(field, None) is not None for field in words)
        case b"HGET":
            reply = fields.get(words[0])
        case b"HLEN":
            reply = count
        case b"HGETALL":
            reply = fields
        case _:
            reply = f"-ERR the fake node does not know {command.decode()}"
    return pack_hash(fields) if fields else None, reply


def pack_hash(fields):
    """The record of a small hash."""
    def count(number):
        digits = []
        while number >= 128:
            digits.append(number & 127 | 128)
            number >>= 7
        return bytes([*digits, number])

    return bytes([HASH]) + b"".join(
        count(len(name)) + count(2 * len(fields[name])) + name + fields[name]
        for name in sorted(fields))


def unpack_hash(record):
    reader, fields = Reader(record or b"\0"), {}
    reader.take("B")

    def count():
        number = shift = 0
        while True:
            digit = reader.take("B")
            number |= (digit & 127) << shift
            shift += 7
            if digit < 128:
                return number

    while reader.more:
        name_count, value_count = count(), count() // 2
        name = reader.raw(name_count)
        fields[name] = reader.raw(value_count)
    return fields


def optional(data):
    return b"\0" if data is None else b"\1" + blob(data)


def response(token, error=0, flags=0, sequencer=bytes(16), payload=b""):
    return struct.pack("<IBBH", token, error, flags, 0) + sequencer + blob(payload)


def leader_hint(term, node):
    return struct.pack("<QI", term, node)


class FakeNode:
    """One node. `behave(operation)` answers None to have the operation done, bytes to have them
    sent instead, "hang" to leave it unanswered, "drop" to close the connection before doing it."""

    def __init__(self, cluster, number):
        self.cluster, self.number = cluster, number
        self.behave = lambda operation: None
        self.seen = []
        self.is_silent = False
        self.frames = 0
        self.server = None
        self.writers = set()
        self.port = None
        #: What else it answers, by the kind of frame.
        self.serves = {}

    async def start(self, port=0):
        self.server = await asyncio.start_server(self._serve, "127.0.0.1", port)
        self.port = self.server.sockets[0].getsockname()[1]

    async def stop(self):
        self.server.close()
        for writer in list(self.writers):
            writer.transport.abort()
        await asyncio.sleep(0)

    async def _serve(self, reader, writer):
        self.writers.add(writer)
        try:
            _, greeting = await read_frame(reader)
            greeting = Reader(greeting)
            greeting.take("BQII")
            name = greeting.blob().decode()
            writer.write(self.cluster.greeting(1, self.number, f"node-{self.number}"))
            while True:
                kind, body = await read_frame(reader)
                if name in self.cluster.cut_off:
                    continue
                if kind == REQUESTS:
                    self.frames += 1
                    self._answer(writer, Reader(body))
                elif kind in self.serves:
                    self.serves[kind](self, writer, Reader(body))
                elif kind == PING and not self.is_silent:
                    writer.write(frame(PONG, body[:8] + struct.pack("<Q", time.time_ns())))
        except (asyncio.IncompleteReadError, ConnectionError):
            pass
        finally:
            self.writers.discard(writer)
            writer.close()

    def _answer(self, writer, reader):
        answers = []
        while reader.more:
            operation = Operation(reader)
            self.seen.append(operation)
            verdict = self.behave(operation)
            if verdict == "hang":
                continue
            if verdict == "drop":
                writer.transport.abort()
                return
            if verdict == "do and drop":
                self.cluster.apply(operation)
                writer.transport.abort()
                return
            answers.append(self.cluster.apply(operation) if verdict is None else verdict)
        if answers:
            writer.write(frame(RESPONSES, b"".join(answers)))


def hello(role, node, name, cluster=CLUSTER):
    return struct.pack("<BQII", role, cluster, node, 0) + blob(name) + sequence([])


class FakeCluster:
    """Three nodes, `groups` groups, group g led by node g (1, 2, ...)."""

    def __init__(self, groups=2, port=0, tables=()):
        self.port = port
        self.group_count = groups
        self.revision = 1
        self.tables = {}  # name -> (id, virtual ranges, [(shard, start, end, group, epoch)])
        #: Names of tables that are not active yet.
        self.creating = set()
        self.leaders = {group: (1, group) for group in range(1, groups + 1)}
        self.records = {}  # (shard) -> {key: (value, sequencer)}
        self.next_id = 1
        self.counter = 0
        self.unreachable = []
        #: Of the frames that the controller got.
        self.kinds = set()
        #: Names of routers of which nothing arrives at the nodes.
        self.cut_off = set()
        self.table_requests = 0
        self.watchers = set()
        for name in tables:
            self.add_table(name)
        self.loop = asyncio.new_event_loop()
        self.thread = threading.Thread(target=self.loop.run_forever, daemon=True)
        self.thread.start()
        self.nodes = [FakeNode(self, number) for number in (1, 2, 3)]
        self.call(self._start())

    def call(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result(10)

    def greeting(self, role, node, name):
        return frame(HELLO, hello(role, node, name))

    def standing(self):
        """The controller acts, in the term of its revision, and the cluster is at the lowest format version."""
        levels = struct.pack("<QBQ", max(1, self.revision >> 32), LOWEST, 0)
        return frame(STANDING, b"\1" + blob("controller-1") + blob("") + levels)

    def close(self):
        async def end():
            self.server.close()
            for writer in list(self.watchers):
                writer.transport.abort()
            for node in self.nodes:
                await node.stop()

        self.call(end())
        self.loop.call_soon_threadsafe(self.loop.stop)
        self.thread.join()

    async def _start(self):
        for node in self.nodes:
            await node.start()
        self.server = await asyncio.start_server(self._serve, "127.0.0.1", self.port)
        self.port = self.server.sockets[0].getsockname()[1]

    # Records

    def _sequencer(self):
        self.counter += 1
        return struct.pack("<QII", 1_000_000, self.counter, 1)

    def apply(self, operation):
        if operation.code == LIST:
            return self._list(operation)
        if operation.code in (TRANSACT, LOOK_AT_MANY):
            return response(operation.token, *self._transact(Reader(operation.value)))
        return response(operation.token, *self._carry_out(operation))

    def _transact(self, reader):
        for _ in range(reader.take("I")):
            shard, epoch = reader.take("II")
            key, sequencer = reader.blob(), reader.raw(16)
            if self.shard(shard)[4] != epoch:
                return STALE_EPOCH, 0, bytes(16), b"another epoch"
            if self.records.get(shard, {}).get(key, (b"", bytes(16)))[1] != sequencer:
                return CONDITION_FAILED, 0, bytes(16), b"a watched record differs"
        operations = [Operation(reader, 0) for _ in range(reader.take("I"))]
        if any(self.shard(one.shard)[4] != one.epoch for one in operations):
            return STALE_EPOCH, 0, bytes(16), b"another epoch"
        answers = [self._carry_out(one) for one in operations]
        return 0, 0, self._sequencer(), sequence(
            [struct.pack("<BB", error, found) + sequencer + blob(payload)
             for error, found, sequencer, payload in answers])

    def _carry_out(self, operation):
        """Error, whether there is or was a record, sequencer, payload."""
        known = self.shard(operation.shard)
        if known is None or known[4] != operation.epoch:
            return STALE_EPOCH, 0, bytes(16), b"another epoch"
        shard = self.records.setdefault(operation.shard, {})
        if operation.code in (EXECUTE, QUERY):
            return 0, 0, self._sequencer(), self._evaluate(shard, Reader(operation.value))
        before = shard.get(operation.key)
        found = 1 if before else 0
        if operation.code in (GET, LOOK):
            if not before:
                return 0, 0, bytes(16), b""
            if operation.code == LOOK:
                value = self._look(
                    operation.shard, before[0], operation.flags & WITHOUT_VALUE, operation.value)
            else:
                value = b"" if operation.flags & WITHOUT_VALUE else before[0]
            return 0, 1, before[1], value
        current = before[1] if before else bytes(16)
        if operation.expected is not None and operation.expected != current:
            return CONDITION_FAILED, 0, current, b"condition"
        if operation.code in (UPDATE, UPDATE_NAME):
            if operation.code == UPDATE_NAME:
                error, value, payload = update_name(before and before[0], operation.value)
            else:
                error, value, payload = update_value(
                    before and b"\0" + before[0], Reader(operation.value))
                value = value and value[1:]
            if error or value == (before and before[0]):
                return error, found, current, payload
            if value is None:
                shard.pop(operation.key, None)
            else:
                shard[operation.key] = (value, self._sequencer())
            return 0, found, shard.get(operation.key, (b"", bytes(16)))[1], payload
        sequencer = self._sequencer()
        if operation.code == PUT:
            shard[operation.key] = (operation.value, sequencer)
        else:
            shard.pop(operation.key, None)
        return 0, found if operation.flags & WANTS_PREVIOUS else 0, sequencer, b""

    def _evaluate(self, shard, reader):
        """The result of a program, as ProgramResult.swift has it."""
        version, is_transaction, _, _, dropped = reader.take("BBBBI")
        assert reader.take("IB") == (0, 0), "names of tables, or access rules"
        watched = [(reader.blob(), reader.raw(16)) for _ in range(reader.take("I"))]
        assert not reader.take("B"), "a blocking command"

        def result(ending, replies=()):
            return ending + sequence([blob(resp(reply, version)) for reply in replies]) + sequence([])

        if any(shard.get(name, (None, bytes(16)))[1] != sequencer for name, sequencer in watched):
            return result(bytes([CONFLICT]))
        records, replies = dict(shard) if is_transaction else shard, []
        for command, name, *words in read_commands(reader.blob()):
            if len(name) > 1 << 20:
                replies.append("-TOOLARGE the key is too long")
                continue
            record = records.get(name, (None,))[0]
            if record and record[0] & CLAIM:
                if record[1:] != struct.pack("<I", dropped):
                    return result(bytes([CLAIMED]) + record[1:], () if is_transaction else replies)
                record = None
            sequencer = self._sequencer()
            new, reply = run_command(record, sequencer, command.upper(), *words)
            replies.append(reply)
            if new is None:
                records.pop(name, None)
            elif new != record:
                records[name] = (new, sequencer)
        if is_transaction:
            shard.clear()
            shard.update(records)
        return result(bytes([FINISHED]), replies)

    def _list(self, operation):
        reader = Reader(operation.value)
        parts = [reader.take("II") for _ in range(reader.take("I"))]
        start, exclusive = reader.blob(), reader.take("B")
        end, limit, bytes_max, count_only = reader.optional(), *reader.take("IIB")
        merged = {}
        for number, epoch in parts:
            known = self.shard(number)
            if known is None or known[4] != epoch:
                return response(operation.token, STALE_EPOCH, payload=b"another epoch")
            merged.update(self.records.get(number, {}))
        keys = sorted(merged)
        at = bisect.bisect_right(keys, start) if exclusive else bisect.bisect_left(keys, start)
        if count_only == 2:
            # A count in the order of routed keys goes to the end of its shards at once.
            return response(operation.token, payload=struct.pack("<IB", len(keys) - at, 0) + blob(b"") + sequence([]))
        page, size = [], 0
        while at < len(keys) and len(page) < limit and size < bytes_max:
            if end is not None and keys[at] >= end:
                break
            page.append(keys[at])
            size += len(keys[at]) + len(merged[keys[at]][0])
            at += 1
        more = at < len(keys) and (end is None or keys[at] < end)
        body = struct.pack("<IB", len(page), more) + blob(page[-1] if page else b"")
        listed = {} if count_only else {key: merged[key] for key in page}
        if operation.flags & WITHOUT_VALUE:
            listed = {key: (self._look(parts[0][0], value, True), sequencer)
                      for key, (value, sequencer) in listed.items()}
        body += sequence([sequencer + blob(key) + blob(value)
                          for key, (value, sequencer) in listed.items()])
        return response(operation.token, payload=body)

    def _look(self, shard, record, without_value, wanted=b""):
        """A record with its flags. Those of names are kept with them, others are strings without a deadline. `wanted`:
        a list of fields, which a small hash is asked for."""
        if shard not in [shard for shard, *_ in self.tables.get(NAMES, (0, 0, []))[2]]:
            record = b"\0" + record
        if wanted and record[0] & HASH:
            reader, fields = Reader(wanted), unpack_hash(record)
            names = {reader.blob() for _ in range(reader.take("I"))}
            return pack_hash({name: fields[name] for name in names & fields.keys()})
        if not (without_value or wanted) or record[0] & CLAIM:
            return record
        return record[: 9 if record[0] & HAS_DEADLINE else 1]

    def claim(self, name, table):
        """The table with that number has the name. Returns the record that was there."""
        record = bytes([CLAIM]) + struct.pack("<I", table)
        names = self.records.setdefault(self.tables[NAMES][2][0][0], {})
        before = names.get(name.encode(), (None, None))[0]
        names[name.encode()] = (record, self._sequencer())
        return before

    def grow(self, name):
        """A table takes the place of the small hash of that name, as a router of release 0.5 asks. Nobody is told."""
        [shard] = self.add_table(name)
        fields = unpack_hash(self.claim(name, self.tables[name][0]))
        self.records[shard[0]] = {
            field: (value, self._sequencer()) for field, value in fields.items()}
        self.revision += 1

    def shard(self, number):
        for _, _, shards in self.tables.values():
            for shard in shards:
                if shard[0] == number:
                    return shard
        return None

    # Map

    def map_update(self):
        return frame(
            MAP_UPDATE, struct.pack("<BQQIB", 1, 0, self.revision, 0, 1) + sequence(self.changes()))

    def changes(self):
        changes = []
        for node in self.nodes:
            address = f"127.0.0.1:{node.port}"
            changes.append(
                struct.pack("<BI", 7, node.number)
                + blob(f"node-{node.number}") + blob(address) + blob("") + blob("")
                + struct.pack("<BB", 0, 1))
        for group in range(1, self.group_count + 1):
            places = [struct.pack("<IIB", 10 * group + n, n, 0) for n in (1, 2, 3)]
            changes.append(struct.pack("<BIB", 5, group, 1) + sequence(places) + b"\x02")
        for name, (number, ranges, shards) in self.tables.items():
            state = 1 if name in self.creating else 2
            changes.append(
                struct.pack("<BI", 1, number) + blob(name)
                + struct.pack("<HBBB", ranges, 1, 3, state))
            for shard, start, end, group, epoch in shards:
                edge = b"\x00" if end is None else b"\x01" + blob(end)
                changes.append(
                    struct.pack("<BII", 3, shard, number) + blob(start) + edge
                    + struct.pack("<IIB", group, epoch, 2))
        for group, (term, node) in self.leaders.items():
            changes.append(struct.pack("<BIQI", 9, group, term, node))
        return changes

    def publish(self):
        """Raises the revision and tells every follower; from the test's thread."""

        async def push():
            self.revision += 1
            self._push()

        self.call(push())

    def _push(self):
        for writer in self.watchers:
            writer.write(self.map_update())

    def set_leader(self, group, node):
        """A new term with another leader, published."""
        self.leaders[group] = (self.leaders[group][0] + 1, node)
        self.publish()

    def add_table(self, name, splits=(), virtual_ranges=0):
        """A table over all groups in turn; returns its shards."""
        if virtual_ranges:
            edges = [struct.pack(">H", n) for n in range(1, virtual_ranges)]
        else:
            edges = [split.encode() for split in splits]
        number = self.next_id
        self.next_id += 1
        shards = []
        for place, (start, end) in enumerate(zip([b""] + edges, edges + [None])):
            shards.append((number * 10_000 + place, start, end, place % self.group_count + 1, 1))
        self.tables[name] = (number, virtual_ranges, shards)
        return shards

    # Controller

    async def _serve(self, reader, writer):
        try:
            await read_frame(reader)
            writer.write(self.greeting(3, 0, "controller-1"))
            writer.write(self.standing())
            while True:
                kind, body = await read_frame(reader)
                self.kinds.add(kind)
                if kind == WATCH_MAP:
                    self.watchers.add(writer)
                    writer.write(self.map_update())
                elif kind == UNREACHABLE:
                    self.unreachable.append(Reader(body).take("I"))
                elif kind == TABLE_REQUEST:
                    self._table(writer, Reader(body))
        except (asyncio.IncompleteReadError, ConnectionError):
            pass
        finally:
            self.watchers.discard(writer)
            writer.close()

    def _table(self, writer, reader):
        number, kind = reader.take("IB")
        error = b"\x00"
        if kind == 3:  # only an answer is wanted, behind what was published
            self._push()
            writer.write(frame(TABLE_RESPONSE, struct.pack("<I", number) + error))
            return
        self.table_requests += 1
        name = reader.blob().decode()
        if kind == 1:
            ranges, _, _ = reader.take("HBB")
            splits = [reader.blob().decode() for _ in range(reader.take("I"))]
            if name not in self.tables:
                self.add_table(name, splits, ranges)
            elif not reader.take("B"):
                error = bytes([TABLE_EXISTS]) + blob("the table exists")
        elif name in self.tables:
            for shard in self.tables.pop(name)[2]:
                self.records.pop(shard[0], None)
        else:
            error = bytes([TABLE_NOT_FOUND]) + blob("no such table")
        self.revision += 1
        self._push()
        writer.write(frame(TABLE_RESPONSE, struct.pack("<I", number) + error))


if __name__ == "__main__":
    print(FakeCluster().port, flush=True)
    threading.Event().wait()
