import KVBase
import ReplicationCore
import ShardCore
import Testing
import ValueCore

@testable import NodeCore

/// What a group's log holds: that all of it can be read back, in the form that was released.
@Suite struct LogCommandTests {
    private func owned(_ start: Bytes, _ end: Bytes?) -> OwnedShard {
        OwnedShard(
            shard: Shard(
                id: ShardID(7), table: TableID(2), range: KeyRange(start: start, end: end),
                group: GroupID(1), epoch: Epoch(3), state: .active), partitioning: .range)
    }

    /// As a leader of the first release logged it.
    private func released(_ code: UInt8, _ value: (inout ByteWriter) -> Void) -> Bytes {
        var content = ByteWriter()
        value(&content)
        var writer = ByteWriter()
        for field in [1, 7, 3] as [UInt32] { writer.write(field) }
        writer.write(code)
        writer.write(UInt8(0))
        writer.write(UInt16(0))
        writer.write(UInt32(0))
        writer.write(UInt32(content.count))
        writer.writeRaw(content.bytes)
        return writer.take()
    }

    private func batch(_ steps: [Bytes]) -> Bytes {
        var writer = ByteWriter()
        writer.write(Sequencer(time: 1, counter: 0, node: NodeID(1)))
        writer.write(UInt32(steps.count))
        for step in steps { writer.writeRaw(step) }
        return writer.take()
    }

    private func commands(_ steps: [Bytes]) throws -> [LogCommand] {
        try batch(steps).withUnsafeBytes { payload in
            var batch = try CommandBatch(payload)
            return try (0..<batch.count).map { _ in
                guard case .command(let command) = try batch.next() else {
                    throw DatabaseError(.malformed, "not a command")
                }
                return command
            }
        }
    }

    @Test func commandsHaveTheReleasedForm() throws {
        let shard = owned([1], [2])
        let finish = ShardCommand.finish(ShardID(7), Epoch(3))
        let forms: [(LogCommand, Bytes)] = [
            (.createShard(shard), released(16) { shard.encode(into: &$0) }),
            (.dropShard(shard.shard), released(17) { shard.encode(into: &$0) }),
            (.shard(finish), released(18) { finish.encode(into: &$0) }),
        ]
        for (command, bytes) in forms {
            #expect(try command.encoded(for: GroupID(1)) == bytes)
            #expect(try commands([bytes]) == [command])
        }
    }

    /// Two keys of the largest size are in the longest commands. The first release logged them too,
    /// and could not read them back.
    @Test func commandsWithLongKeysCanBeApplied() throws {
        let low = Bytes(repeating: 1, count: Limits.keyBytesMax)
        let high = Bytes(repeating: 2, count: Limits.keyBytesMax)
        let shard = owned(low, high)
        let commands: [LogCommand] = [
            .createShard(shard), .dropShard(shard.shard),
            .shard(.split(ShardID(7), Epoch(3), at: low, into: ShardID(8))),
            .shard(.activate(shard.shard, .range, from: GroupID(2), floor: .zero)),
            .shard(.advance(ShardID(7), Epoch(3), from: low, to: high)),
        ]
        for command in commands {
            let bytes = try command.encoded(for: GroupID(1))
            #expect(try self.commands([bytes]) == [command])
        }
        let logged = released(16) { shard.encode(into: &$0) }
        #expect(try self.commands([logged]) == [.createShard(shard)])
    }

    @Test func aRestoreSurvivesTheLog() throws {
        let records = ArchivedRecords(cluster: 1, table: TableID(3), recoveryPoint: .zero)
        let command = LogCommand.shard(.restore(owned([1], [2]).shard, .range, from: records))
        let bytes = try command.encoded(for: GroupID(1))
        #expect(try commands([bytes]) == [command])
    }

    private func imported(
        _ sequencer: Sequencer, flags: UInt8, key: Bytes, value: Bytes
    ) -> Bytes {
        var writer = ByteWriter()
        key.withUnsafeBytes { key in
            value.withUnsafeBytes { value in
                ImportedRecord(
                    shard: ShardID(7), epoch: Epoch(3), key: key, sequencer: sequencer,
                    flags: flags, value: value
                ).encode(for: GroupID(1), into: &writer)
            }
        }
        return writer.take()
    }

    /// Calls `body` with the record that a log with these bytes holds.
    private func withImported(_ bytes: Bytes, _ body: (ImportedRecord) -> Void) throws {
        try batch([bytes]).withUnsafeBytes { payload in
            var batch = try CommandBatch(payload)
            guard case .importRecord(let record) = try batch.next() else {
                Issue.record("another step")
                return
            }
            body(record)
        }
    }

    @Test func importedRecordsHaveTheReleasedForm() throws {
        let sequencer = Sequencer(time: 5, counter: 6, node: NodeID(7))
        for isTombstone in [false, true] {
            let key = Bytes(repeating: 3, count: Limits.keyBytesMax)
            let bytes = imported(sequencer, flags: isTombstone ? 1 : 0, key: key, value: [])
            // Code, then the flags: conditional, and a tombstone's; then nothing.
            #expect(Array(bytes[12..<16]) == [19, isTombstone ? 17 : 1, 0, 0])
            try withImported(bytes) { record in
                #expect(Bytes(record.key) == key && record.value.isEmpty)
                #expect(record.sequencer == sequencer && record.isTombstone == isTombstone)
            }
        }
    }

    /// A record takes its kind and its deadline along, the largest one too.
    @Test func importedRecordsHaveTheirFlags() throws {
        let sequencer = Sequencer(time: 5, counter: 6, node: NodeID(7))
        let largest = Limits.valueBytesMax + StoredValue.overheadMax
        for flags in [2, 4, 6, 10] as [UInt8] {
            let value = Bytes(repeating: 1, count: flags == 6 ? largest : 12)
            try withImported(imported(sequencer, flags: flags, key: [1], value: value)) { record in
                #expect(record.flags == flags && Bytes(record.value) == value)
            }
        }
        let unsound = [
            imported(sequencer, flags: 2, key: [1], value: [1, 2, 3]),
            imported(sequencer, flags: 36, key: [1], value: []),
            imported(sequencer, flags: 64, key: [1], value: []),
            imported(sequencer, flags: 0, key: [1], value: Bytes(repeating: 1, count: largest + 1)),
        ]
        for bytes in unsound {
            #expect(throws: DatabaseError.self) { try withImported(bytes) { _ in } }
        }
    }

    /// By that a follower on a full disk tells what it cannot take.
    @Test func whatAddsRecordsIsTold() throws {
        func entry(_ steps: [Bytes], _ kind: LogEntry.Kind = .command) -> LogEntry {
            LogEntry(term: Term(1), index: LogIndex(1), kind: kind, payload: batch(steps))
        }
        func write(_ code: OperationCode) -> Bytes { released(code.rawValue) { _ in } }
        func imported(_ isTombstone: Bool) -> Bytes {
            self.imported(.zero, flags: isTombstone ? 1 : 0, key: [], value: [])
        }
        func update(_ action: RecordUpdate.Action) -> Bytes {
            released(OperationCode.updateKey.rawValue) { RecordUpdate(action).encode(into: &$0) }
        }
        let command = released(18) { ShardCommand.finish(ShardID(7), Epoch(3)).encode(into: &$0) }
        #expect(entry([write(.delete), command, write(.put)]).addsRecords)
        #expect(entry([imported(true), imported(false)]).addsRecords)
        #expect(!entry([write(.delete), command, imported(true)]).addsRecords)
        #expect(!entry([]).addsRecords && !entry([write(.put)], .membership).addsRecords)
        #expect(entry([update(.value(ValueUpdate(.add(1))))]).addsRecords)
        #expect(!entry([update(.value(ValueUpdate(.remove))), update(.expire)]).addsRecords)
        for effect in [OperationCode.store, .delete] {
            let transaction = released(OperationCode.transact.rawValue) {
                $0.writeTransaction(watched: [], operations: 3)
                for code in [.get, .result, effect] { $0.writeRaw(write(code)) }
            }
            #expect(entry([transaction]).addsRecords == (effect == .store))
        }
    }

    /// A replica that guessed would differ from the others in silence.
    @Test func whatIsNotKnownDoesNotDecode() {
        let unknown: [Bytes] = [
            released(20) { _ in }, released(0) { _ in },
            // A read, a command of an unknown kind, half a shard.
            released(1) { _ in }, released(18) { $0.write(UInt8(200)) },
            released(16) { $0.write(UInt32(7)) },
            // An import without a sequencer.
            released(19) { _ in },
        ]
        for bytes in unknown {
            #expect(throws: DatabaseError.self, "\(bytes)") { try commands([bytes]) }
        }
    }

    @Test func aBatchWithoutRoomForItsSequencersIsMalformed() throws {
        var writer = ByteWriter()
        writer.write(Sequencer(time: 1, counter: .max - 1, node: NodeID(1)))
        writer.write(UInt32(2))
        let fits = writer.take()
        let last = try fits.withUnsafeBytes { try CommandBatch($0).last }
        #expect(last.counter == .max)
        writer = ByteWriter()
        writer.write(Sequencer(time: 1, counter: .max - 1, node: NodeID(1)))
        writer.write(UInt32(3))
        let tooMany = writer.take()
        #expect(throws: DatabaseError.self) {
            try tooMany.withUnsafeBytes { _ = try CommandBatch($0) }
        }
    }
}
