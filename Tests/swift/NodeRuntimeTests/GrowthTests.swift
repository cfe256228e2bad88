// A small hash becomes a table in one operation: nothing of it is lost, and nothing comes back.

import BackupCore
import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import Testing
import ValueCore

@testable import NodeRuntime

/// Lies there for as long as the tests run.
private func raw(_ text: String) -> UnsafeRawBufferPointer {
    let copy = UnsafeMutableRawBufferPointer.allocate(byteCount: text.utf8.count, alignment: 1)
    copy.copyBytes(from: text.utf8)
    return UnsafeRawBufferPointer(copy)
}

@Suite struct GrowthTests {
    /// Names are in shard 1. Shards 2 and 3 have all keys of the tables 7 and 8.
    private let fixture: StoreFixture
    private let table = TableID(7)

    init() throws {
        let fixture = try StoreFixture()
        for (id, table) in [(2, 7), (3, 8)] as [(UInt32, UInt32)] {
            let shard = Shard(
                id: ShardID(id), table: TableID(table), range: .all, group: GroupID(1),
                epoch: Epoch(1), state: .active)
            try fixture.apply {
                $0.apply(
                    .createShard(OwnedShard(shard: shard, partitioning: .range)), fixture.at(1), nil
                )
            }
        }
        self.fixture = fixture
    }

    private func operation(_ action: RecordUpdate.Action, flags: OperationFlags = []) -> Bytes {
        var writer = ByteWriter()
        RecordUpdate(action).encode(into: &writer)
        return fixture.bytes(.updateKey, "h", writer.take(), flags: flags)
    }

    private func set(_ name: String, _ value: String, _ lifetime: Lifetime? = nil) -> FieldUpdate {
        FieldUpdate(raw(name), ValueUpdate(.set(raw(value)), lifetime))
    }

    /// What a read finds, and the sequencer of that.
    private func record(
        _ key: String, in shard: UInt32, at time: UInt64
    ) throws -> (NewValue, Sequencer)? {
        fixture.store.begin()
        return try fixture.with(fixture.bytes(.readRecord, key, [], shard: shard)) { operation in
            var found: (NewValue, Sequencer)?
            try fixture.store.read(operation, fixture.at(time)) { record, _ in
                found = record.map { (NewValue($0.value), $0.sequencer) }
            }
            return found
        }
    }

    private func value(_ text: String, until deadline: Timestamp = .never) -> NewValue {
        NewValue(deadline: deadline, content: Bytes(text.utf8))
    }

    /// The claim sees what was written before it in its entry, and is seen by what comes behind it.
    @Test func fieldsBecomeRecordsAndTheNameAClaim() throws {
        let end = Timestamp(milliseconds: 110)
        try fixture.write(
            operation(
                .fields([set("a", "1"), set("b", "2", .until(end)), set("c", "3", .lasting(1))])),
            at: 100)
        let claim = operation(.claim(table, into: ShardID(2)))
        let update = operation(.fields([set("d", "4")]))
        try fixture.apply(last: fixture.at(107)) { store in
            for (time, bytes) in [(105, update), (106, claim), (107, update)] as [(UInt64, Bytes)] {
                try fixture.with(bytes) { try store.apply($0, fixture.at(time), .noOne) }
            }
        }
        #expect(fixture.store.changes.outcomes.map(\.error) == [nil, nil, .isTable(table)])
        for _ in 0..<2 {
            let name = try #require(try record("h", in: 1, at: 107))
            #expect(name == (NewValue(kind: .table, content: [7, 0, 0, 0]), fixture.at(106)))
            for (key, expected) in [
                ("a", value("1")), ("b", value("2", until: end)), ("c", nil), ("d", value("4")),
            ] as [(String, NewValue?)] {
                let found = try record(key, in: 2, at: 107)
                #expect(found?.0 == expected && found?.1 == expected.map { _ in fixture.at(106) })
            }
            #expect(try record("b", in: 2, at: 111) == nil)
            // A claim that comes twice changes nothing.
            #expect(try fixture.write(claim, at: 108)?.error == nil)
        }
    }

    @Test func fieldsKeepTheSequencerOfTheHashAndBackupsGetThatOfTheClaim() throws {
        try fixture.write(operation(.fields([set("a", "1")])), at: 100)
        let claim = operation(.claim(table, into: ShardID(2)), flags: .keepsSequencer)
        let before = fixture.store.state.applied
        try fixture.apply(last: fixture.at(106)) { store in
            store.changes.recordsChanges = true
            try fixture.with(claim) { try store.apply($0, fixture.at(106), .noOne) }
        }
        #expect(
            fixture.store.changes.recorded.map(\.sequencer) == [fixture.at(106), fixture.at(106)])
        #expect(try record("a", in: 2, at: 107)?.1 == fixture.at(100))

        // The same when the changes are recovered from the engine after a restart.
        var payload = ByteWriter()
        payload.write(fixture.at(106))
        payload.write(UInt32(1))
        payload.writeRaw(claim)
        let state = fixture.store.state
        let entry = LogEntry(
            term: Term(1), index: state.applied.index, kind: .command, payload: payload.take())
        let source = SpanSource(
            group: GroupID(1), store: fixture.store.id, applied: state.applied,
            shards: state.shards, before: before, entries: [entry])
        let span = try #require(try source.read(behind: nil, from: fixture.engine))
        #expect(span.changes.changes.map(\.sequencer) == [fixture.at(106), fixture.at(106)])
    }

    @Test func whatCannotGrowStaysAsItIs() throws {
        let fields = RecordUpdate.Action.fields([set("a", "1")])
        let text = RecordUpdate.Action.value(ValueUpdate(.set(raw("1"))))
        try fixture.apply {
            $0.apply(
                .shard(.split(ShardID(3), Epoch(1), at: [5], into: ShardID(4))), fixture.at(2), nil)
        }
        let expectations: [([RecordUpdate.Action], RecordUpdate.Action, ErrorCode?)] = [
            ([fields], .claim(table), .tableExists),
            // The table's shard is not here, or not whole. The router looks the key up again.
            ([fields], .claim(table, into: ShardID(9)), .tableNotFound),
            ([fields], .claim(TableID(9), into: ShardID(2)), .tableNotFound),
            ([fields], .claim(TableID(8), into: ShardID(3)), .tableNotFound),
            (
                [fields, .value(ValueUpdate(.keep, .lasting(1_000)))],
                .claim(table, into: ShardID(2)), .refused
            ),
            ([text], .claim(table, into: ShardID(2)), .wrongKind),
            // It was deleted meanwhile, and must not be back as an empty table.
            ([], .claim(table, into: ShardID(2)), .tableNotFound),
            ([], .claim(table), nil),
        ]
        for (before, claim, code) in expectations {
            try fixture.write(operation(.value(ValueUpdate(.remove))), at: 10)
            for action in before { try fixture.write(operation(action), at: 10) }
            let present = try record("h", in: 1, at: 10)?.0
            #expect(try fixture.write(operation(claim), at: 11)?.error?.code == code)
            let left = try record("h", in: 1, at: 11)?.0
            #expect(code == nil ? left?.kind == .table : left == present)
            #expect(try record("a", in: 2, at: 11) == nil)
        }
    }

    /// What a client is told of a field: the error's code, or the answer.
    private func answer(
        _ outcome: EngineChanges.Outcome?, isOfName: Bool
    ) throws -> (ErrorCode?, ValueResponse?) {
        let outcome = try #require(outcome)
        guard outcome.error == nil else { return (outcome.error?.code, nil) }
        let response = try ByteReader.decode(outcome.response) { (reader) throws(DatabaseError) in
            let whole = try ValueResponse(from: &reader)
            guard isOfName else { return whole }
            return try reader.readList { (reader) throws(DatabaseError) in
                try ValueResponse(from: &reader)
            }[0]
        }
        return (nil, response)
    }

    /// Clients cannot tell a small hash from a table, nor when the one became the other.
    @Test(arguments: 1...10 as ClosedRange<UInt64>)
    func aHashThatGrowsIsATableAllAlong(seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        var time: UInt64 = 100
        var isTable = false
        let names = ["a", "b", "c", "d", "e"]
        for step in 0..<150 {
            time += random.below(4)
            if step >= 75, !isTable {
                // It may have no field just now.
                let claim = operation(.claim(table, into: ShardID(2)))
                isTable = try fixture.write(claim, at: time)?.error == nil
            }
            let changes: [ValueUpdate.Change] = [
                .set(raw("\(step)")), .set(raw("x")), .add(3), .append(raw("1")), .keep, .remove,
            ]
            let lifetimes: [Lifetime?] = [nil, .kept, .dropped, .lasting(random.below(30))]
            let options: [UpdateOptions] = [[], [], .returnsValue, .ifAbsent, .ifPresent, .ifLater]
            let name = names[Int(random.below(5))]
            let update = ValueUpdate(
                changes[Int(random.below(6))], lifetimes[Int(random.below(4))],
                options[Int(random.below(6))])
            var encoded = ByteWriter()
            update.encode(into: &encoded)
            let grown =
                isTable
                ? fixture.bytes(.update, name, encoded.bytes, shard: 2)
                : operation(.fields([FieldUpdate(raw(name), update)]))
            let told = try answer(fixture.write(grown, at: time), isOfName: !isTable)
            let expected = try answer(
                fixture.write(fixture.bytes(.update, name, encoded.bytes, shard: 3), at: time),
                isOfName: false)
            #expect(told == expected, "step \(step)")
            guard isTable else { continue }
            for name in names {
                #expect(
                    try record(name, in: 2, at: time)?.0 == record(name, in: 3, at: time)?.0,
                    "field \(name), step \(step)")
            }
        }
    }
}
