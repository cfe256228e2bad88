"""Tables without a leader for tests of kvrouter alone: `fake_cluster.py` with owners that keep records in memory.

Written after the layouts in QuorumMessages.swift, as another program would be: it shares nothing with the cores.
"""

import bisect
import struct

from fake_cluster import FakeCluster, blob, frame, optional, sequence

QUORUM_REQUESTS, QUORUM_ANSWERS, TABLE_RESPONSE = 56, 57, 19
ASK, STORE_NEW, STORE_COPY, PUT, PAGE = 1, 2, 3, 4, 13
HOLDING, STORED, PUT_DONE, NOT_TAKEN, PAGE_FOUND = 1, 2, 3, 4, 9
LAST, KEEP = 1, 2
UNLED, HAS_OPTIONS = 128, 128
NONE = bytes(16)


def order(sequencer):
    return struct.unpack("<QII", sequencer)


def issuer(sequencer):
    return order(sequencer)[2]


class Record:
    """Marks, and values by their sequencers."""

    def __init__(self, conflicts, marks, values):
        self.conflicts, self.marks, self.values = conflicts, marks, values

    @classmethod
    def read(cls, reader):
        conflicts = reader.take("B")
        marks = [reader.raw(16) for _ in range(reader.take("I"))]
        values = {}
        for _ in range(reader.take("I")):
            sequencer = reader.raw(16)
            values[sequencer] = reader.blob()
        return cls(conflicts, marks, values)

    def encode(self, with_values=True):
        return (
            bytes([self.conflicts]) + sequence(self.marks)
            + sequence([one + blob(self.values[one] if with_values else b"")
                        for one in sorted(self.values, key=order)]))

    def covers(self, sequencer):
        return any(order(mark) >= order(sequencer)
                   and (self.conflicts == LAST or issuer(mark) == issuer(sequencer)) for mark in self.marks)

    def merge(self, other):
        """What both know together."""
        values = {one: value for one, value in self.values.items() if one in other.values or not other.covers(one)}
        values |= {one: value for one, value in other.values.items() if one in self.values or not self.covers(one)}
        return Record(self.conflicts, newest(self.marks + other.marks, self.conflicts), values)


def newest(marks, conflicts):
    if conflicts == LAST:
        return [max(marks, key=order)]
    best = {}
    for mark in sorted(marks, key=order):
        best[issuer(mark)] = mark
    return [best[one] for one in sorted(best)]


class QuorumCluster(FakeCluster):
    """Table `t` has `ranges` virtual ranges, and a replica of each on each of the three nodes, with the node's number."""

    def __init__(self, *, ranges=4, copies=3, writes=2, reads=2, conflicts=LAST, is_weak=False):
        self.terms = bytes([copies, writes, reads, conflicts, False, is_weak])
        self.conflicts = conflicts
        self.epoch = 1
        self.leaderless = None
        self.held = {}  # (node, shard) -> {routed key: Record}
        self.numbers = 1_000
        self.asked = []
        #: What a table was asked for with.
        self.wishes = {}
        super().__init__(groups=1, tables=("led",))
        for node in self.nodes:
            node.serves[QUORUM_REQUESTS] = self.answer_requests
        self.add_table("t", virtual_ranges=ranges)
        #: As in `tables`, where only those with a leader are.
        self.leaderless = self.tables.pop("t")
        self.publish()

    # Map

    def changes(self):
        changes = super().changes()
        if not self.leaderless:
            return changes
        number, ranges, shards = self.leaderless
        places = [struct.pack("<IIB", n, n, 0) for n in (1, 2, 3)]
        changes.append(struct.pack("<BIB", 5, 99, 1) + sequence(places) + bytes([2 | UNLED]))
        changes.append(
            struct.pack("<BI", 1, number) + blob("t") + struct.pack("<HBBB", ranges, 1, 3, 2 | HAS_OPTIONS)
            + blob(b"\0\1" + self.terms))
        owners = sequence([struct.pack("<I", n) for n in (1, 2, 3)])
        for shard, start, end, _, epoch in shards:
            changes.append(
                struct.pack("<BII", 3, shard, number) + blob(start) + optional(end)
                + struct.pack("<IIB", 99, epoch, 2))
            changes.append(
                struct.pack("<BII", 10, shard, self.epoch) + sequence([owners]) + b"\0" + sequence([]))
        return changes

    def _table(self, writer, reader):
        number, kind = reader.take("IB")
        if kind == 7:
            self.numbers += 1
            return writer.write(frame(TABLE_RESPONSE, struct.pack("<IBI", number, 0, self.numbers)))
        if kind == 6:
            name = reader.blob().decode()
            ranges, _, copies = reader.take("HBB")
            assert reader.take("I") == 0, "split keys"
            reader.take("B")
            self.wishes[name] = (ranges, copies, *reader.take("BBBBB"))
            return writer.write(frame(TABLE_RESPONSE, struct.pack("<IB", number, 0)))
        reader.at = 0
        return super()._table(writer, reader)

    # Owners

    def answer_requests(self, node, writer, reader):
        answers = []
        while reader.more:
            number, replica, shard, epoch, code = reader.take("QIIIB")
            assert replica == node.number
            self.asked.append((replica, code))
            records = self.held.setdefault((replica, shard), {})
            # Read in any case: the next request stands behind it.
            body = self.carry_out(code, reader, records if epoch == self.epoch else {}, replica)
            if epoch != self.epoch:
                body = bytes([NOT_TAKEN])
            if not node.is_silent:
                answers.append(struct.pack("<QIB", number, self.epoch, 0) + body)
        if answers:
            writer.write(frame(QUORUM_ANSWERS, b"".join(answers)))

    def carry_out(self, code, reader, records, replica):
        if code == PAGE:
            return self.page(reader, records)
        key = reader.blob()
        held = records.get(key)
        if code == ASK:
            with_values = reader.take("B")
            found = b"\0" if held is None else b"\1" + held.encode(with_values)
            return bytes([HOLDING]) + found + NONE + NONE + bytes([not with_values])
        if code in (STORE_NEW, STORE_COPY):
            record = Record.read(reader)
            records[key] = held.merge(record) if held else record
            return bytes([STORED])
        assert code == PUT, f"request {code}"
        value = reader.optional()
        context = [reader.raw(16) for _ in range(reader.take("I"))]
        self.counter += 1
        sequencer = struct.pack("<QII", 2_000_000, self.counter, replica)
        known = Record(KEEP, context, {})
        values = {one: old for one, old in (held.values if held else {}).items() if not known.covers(one)}
        if value is not None:
            values[sequencer] = value
        marks = newest((held.marks if held else []) + context + [sequencer], KEEP)
        records[key] = Record(KEEP, marks, values)
        return bytes([PUT_DONE]) + records[key].encode() + sequencer

    def page(self, reader, records):
        start, end, count, size, with_values = reader.blob(), reader.optional(), *reader.take("IIB")
        keys = sorted(records)
        keys = keys[bisect.bisect_left(keys, start) : None if end is None else bisect.bisect_left(keys, end)]
        entries = []
        for key in keys[:count]:
            if entries and sum(map(len, entries)) > size:
                break
            entries.append(blob(key) + records[key].encode(with_values))
        last = keys[len(entries) - 1] if len(entries) < len(keys) else None
        return bytes([PAGE_FOUND]) + sequence(entries) + optional(last) + NONE
