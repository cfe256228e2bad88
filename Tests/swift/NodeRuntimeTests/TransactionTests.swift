// All of a transaction, or nothing.

import KVBase
import NodeCore
import ShardCore
import StorageAPI
import Testing
import ValueCore

@testable import NodeRuntime

@Suite struct TransactionTests {
    private let fixture: StoreFixture

    init() throws { fixture = try StoreFixture() }

    private func update(_ key: String, _ change: ValueUpdate.Change, shard: UInt32 = 1) -> Bytes {
        var writer = ByteWriter()
        ValueUpdate(change).encode(into: &writer)
        return fixture.bytes(.update, key, writer.take(), shard: shard)
    }

    private func transaction(
        watched: [(key: String, sequencer: Sequencer)] = [], _ operations: [Bytes]
    ) -> Bytes {
        let keys = watched.map { Bytes($0.key.utf8) }
        var writer = ByteWriter()
        // Keys are only lent.
        writer.write(UInt32(keys.count))
        for (key, watched) in zip(keys, watched) {
            writer.write(ShardID(1))
            writer.write(Epoch(1))
            writer.write(key)
            writer.write(watched.sequencer)
        }
        writer.write(UInt32(operations.count))
        for operation in operations { writer.writeRaw(operation) }
        return fixture.bytes(.transact, "", writer.take())
    }

    private func value(of key: String) throws -> String? {
        fixture.store.begin()
        return try fixture.value(of: key)
    }

    @Test func eachOperationSeesThoseBeforeIt() throws {
        let outcome = try fixture.write(
            transaction([
                fixture.bytes(.put, "a", Bytes("7".utf8)), update("a", .add(1)),
                fixture.bytes(.get, "a", []), update("b", .add(1)),
                fixture.bytes(.put, "c", Bytes("x".utf8)), update("c", .add(1)),
                fixture.bytes(.delete, "b", [], flags: .wantsPrevious),
                fixture.bytes(.readRecord, "b", []),
            ]), at: 50)
        #expect(outcome?.error == nil && outcome?.sequencer == fixture.at(50))
        try (outcome?.response ?? []).withUnsafeBytes { bytes in
            let responses = try TransactionResponse.list(bytes)
            #expect(
                responses.map(\.error) == [nil, nil, nil, nil, nil, .invalidRequest, nil, nil])
            #expect(responses.map(\.found) == [false, true, true, false, false, true, true, false])
            #expect(Bytes(responses[2].payload) == Bytes("8".utf8))
            #expect(responses[2].sequencer == fixture.at(50))
        }
        #expect(try value(of: "a") == "8" && value(of: "b") == nil && value(of: "c") == "x")
    }

    @Test func aFailedOperationCanAbortTheTransaction() throws {
        var increment = ByteWriter()
        ValueUpdate(.add(1)).encode(into: &increment)
        let outcome = try fixture.write(
            transaction([
                fixture.bytes(.put, "a", Bytes("x".utf8)),
                fixture.bytes(.update, "a", increment.take(), flags: .abortsOnError),
            ]), at: 50)
        #expect(outcome?.error?.code == .invalidRequest)
        #expect(try value(of: "a") == nil)
    }

    /// By the time of the transaction, as what was written just before.
    @Test func fieldsOfASmallHashAreReadAmongOtherOperations() throws {
        let (a, b) = (Bytes("a".utf8), Bytes("b".utf8))
        let write = a.withUnsafeBytes { a in
            b.withUnsafeBytes { b in
                var writer = ByteWriter()
                RecordUpdate(
                    .fields([
                        FieldUpdate(a, ValueUpdate(.add(1), .lasting(5))),
                        FieldUpdate(b, ValueUpdate(.add(2))),
                    ])
                ).encode(into: &writer)
                return fixture.bytes(.updateKey, "h", writer.take())
            }
        }
        var names = ByteWriter()
        names.write(list: [b, a, Bytes("c".utf8)]) { writer, name in writer.write(name) }
        let read = fixture.bytes(.readRecord, "h", names.bytes, flags: .withoutValue)
        let deadline: Bytes = [55, 0, 0, 0, 0, 0, 0, 0]
        for (time, operations, expected) in [
            (50, [write, read], [4, 1, 19, 97] + deadline + [49, 1, 2, 98, 50]),
            (56, [read], [4, 1, 2, 98, 50]),
        ] as [(UInt64, [Bytes], Bytes)] {
            let outcome = try fixture.write(transaction(operations), at: time)
            try (outcome?.response ?? []).withUnsafeBytes { bytes in
                let response = try #require(try TransactionResponse.list(bytes).last)
                #expect(response.found && Bytes(response.payload) == expected)
            }
        }
    }

    private func named(_ name: String, _ action: RecordUpdate.Action) -> Bytes {
        var writer = ByteWriter()
        RecordUpdate(action).encode(into: &writer)
        return fixture.bytes(.updateKey, name, writer.take())
    }

    private func field(_ hash: String, _ field: String, _ update: ValueUpdate) -> Bytes {
        Bytes(field.utf8).withUnsafeBytes { named(hash, .fields([FieldUpdate($0, update)])) }
    }

    /// Of each operation its error and what it answers. Whether there was a hash is left out.
    private func answers(_ operations: [Bytes], at time: UInt64) throws -> [Bytes] {
        let outcome = try #require(try fixture.write(transaction(operations), at: time))
        #expect(outcome.error == nil)
        return try outcome.response.withUnsafeBytes { bytes in
            try TransactionResponse.list(bytes).map {
                [$0.error?.rawValue ?? 0] + Bytes($0.payload.dropFirst())
            }
        }
    }

    /// Those of "a" and "c" can be joined; on "b" a read parts each from the next.
    @Test(arguments: 1...30) func updatesOfOneHashEndAsEachAlone(seed: Int) throws {
        var random = SeededRandom(seed: UInt64(seed))
        let updates = [
            ValueUpdate(.add(1)), ValueUpdate(.add(1)), ValueUpdate(.add(.max)),
            ValueUpdate(.add(1), .kept, .ifAbsent), ValueUpdate(.add(1), .lasting(4)),
            ValueUpdate(.remove), ValueUpdate(.remove), ValueUpdate(.keep, .lasting(4)),
            ValueUpdate(.keep, .lasting(0)), ValueUpdate(.keep, .until(Timestamp(milliseconds: 3))),
        ]
        for time in stride(from: 10 as UInt64, to: 40, by: 3) {
            var operations: [(String) -> Bytes] = []
            for _ in 0..<10 {
                let name = ["x", "y", "z"].randomElement(using: &random)!
                let update = updates.randomElement(using: &random)!
                operations.append(
                    random.chance(1, in: 10)
                        ? { named($0, .value(ValueUpdate(.keep, .lasting(5)))) }
                        : { field($0, name, update) })
            }
            let look = { (name: String) in fixture.bytes(.readRecord, name, []) }
            let joined = try answers(
                operations.flatMap { [$0("a"), $0("c")] } + [look("a"), look("c")], at: time)
            let alone = try answers(
                operations.flatMap { [$0("b"), look("b")] } + [look("b")], at: time)
            for index in 0...operations.count {
                #expect(joined[2 * index] == alone[2 * index], "\(time): operation \(index)")
                #expect(joined[2 * index + 1] == alone[2 * index], "\(time): operation \(index)")
            }
        }
    }

    @Test func aHashIsFilledFieldByField() throws {
        let operations = (0..<3_000).map { field("h", "field\($0)", ValueUpdate(.add(1))) }
        #expect(try answers(operations, at: 10).count == 3_000)
        #expect(try answers(operations, at: 11).allSatisfy { $0.last == UInt8(ascii: "2") })
    }

    @Test func aWatchedRecordThatChangedPreventsAll() throws {
        try fixture.write(fixture.bytes(.put, "a", [65]), at: 10)
        let put = fixture.bytes(.put, "b", [66])
        let expectations: [(key: String, sequencer: Sequencer, isMet: Bool)] = [
            ("a", fixture.at(9), false), ("a", .zero, false), ("c", fixture.at(9), false),
            ("a", fixture.at(10), true), ("c", .zero, true),
        ]
        for (time, expected) in zip((20 as UInt64)..., expectations) {
            let outcome = try fixture.write(
                transaction(watched: [(expected.key, expected.sequencer)], [put]), at: time)
            #expect(outcome?.error?.code == (expected.isMet ? nil : .conditionFailed))
            #expect(try value(of: "b") == (expected.isMet ? "B" : nil))
            try fixture.write(fixture.bytes(.delete, "b", []), at: time)
        }
    }

    @Test func aShardThatMovedOnPreventsAll() throws {
        let outcome = try fixture.write(
            transaction([update("a", .add(1)), update("b", .add(1), shard: 2)]), at: 5)
        #expect(outcome?.error?.code == .staleEpoch)
        #expect(try value(of: "a") == nil)
    }

    /// Its router does not know of the table yet, and plans all of it anew when it does.
    @Test func fieldsOfAHashThatBecameATablePreventAll() throws {
        func name(_ action: RecordUpdate.Action) -> Bytes {
            var writer = ByteWriter()
            RecordUpdate(action).encode(into: &writer)
            return fixture.bytes(.updateKey, "h", writer.take())
        }
        let users = TableID(7)
        try fixture.write(name(.claim(users)), at: 10)
        let field = Bytes("f".utf8)
        var names = ByteWriter()
        names.write(list: [field]) { writer, name in writer.write(name) }
        let updating = field.withUnsafeBytes {
            name(.fields([FieldUpdate($0, ValueUpdate(.add(1)))]))
        }
        for (time, operation, code) in [
            (11, updating, .isTable), (12, fixture.bytes(.readRecord, "h", names.bytes), .isTable),
            (13, fixture.bytes(.readRecord, "h", []), nil),
            (14, name(.value(ValueUpdate(.add(1)))), nil),
            // TTL names no field.
            (15, fixture.bytes(.readRecord, "h", [0, 0, 0, 0], flags: .withoutValue), nil),
        ] as [(UInt64, Bytes, ErrorCode?)] {
            let put = fixture.bytes(.put, "\(time)", [65])
            let outcome = try fixture.write(transaction([put, operation]), at: time)
            #expect(outcome?.error?.code == code && (code == nil || outcome?.error?.table == users))
            #expect(try value(of: "\(time)") == (code == nil ? "A" : nil))
        }
    }

    /// What is too much is taken back, and what was in the batch before stays.
    @Test func whatIsTooMuchHasNotHappened() throws {
        let large = Bytes(repeating: 65, count: 1 << 20)
        let tooLong = [Bytes](repeating: fixture.bytes(.get, "large", []), count: 5)
        let one = Bytes([1])
        let rewritten = one.withUnsafeBytes { one in
            [Bytes](repeating: update("large", .overwrite(offset: 0, one)), count: 10)
        }
        let before = fixture.bytes(.put, "a", [65])
        for (time, operations) in zip((10 as UInt64)..., [tooLong, rewritten]) {
            try fixture.write(fixture.bytes(.put, "large", large), at: time)
            let whole = transaction(
                [fixture.bytes(.put, "a", [66]), update("b", .add(1))] + operations)
            try fixture.apply { store in
                for operation in [
                    before, whole,
                    update("a", .append(UnsafeRawBufferPointer(start: nil, count: 0))),
                ] {
                    try fixture.with(operation) { try store.apply($0, fixture.at(time), .noOne) }
                }
            }
            #expect(fixture.store.changes.outcomes.map(\.error?.code) == [nil, .tooLarge, nil])
            #expect(try value(of: "a") == "A" && value(of: "b") == nil)
            #expect(try value(of: "large")?.utf8.first == 65)
        }
    }
}
