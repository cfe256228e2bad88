import KVBase
import ReplicationCore
import ShardCore
import Testing
import ValueCore

@testable import NodeCore

/// What operations do to records that may be over, in shards of every phase.
@Suite struct UpdateTests {
    private let key: Bytes = [5]

    private func sequencer(_ milliseconds: UInt64) -> Sequencer {
        Sequencer(time: milliseconds * 1_000_000, counter: 0, node: NodeID(1))
    }

    private func shard(_ phase: ShardPhase = .owned) -> OwnedShard {
        OwnedShard(
            shard: Shard(
                id: ShardID(1), table: TableID(1), range: .all, group: GroupID(1), epoch: Epoch(1),
                state: .active), partitioning: .range, phase: phase)
    }

    /// Nothing above key 3 is copied, and what was logged up to 50 does not count.
    private var importing: OwnedShard {
        shard(.importing(from: .group(GroupID(2)), floor: sequencer(50), cursor: [3]))
    }

    private func record(
        _ time: UInt64, _ value: String, until deadline: UInt64? = nil, flags: UInt8 = 0
    ) -> Bytes {
        var writer = ByteWriter()
        writer.write(sequencer(time))
        writer.write(flags | (deadline == nil ? 0 : StoredValue.deadlineFlag))
        if let deadline { writer.write(deadline) }
        writer.writeRaw(Bytes(value.utf8))
        return writer.take()
    }

    private func with<R>(
        _ code: OperationCode, _ value: Bytes, flags: OperationFlags = [],
        expected: Sequencer? = nil, _ body: (ClientOperation) throws -> R
    ) throws -> R {
        var writer = ByteWriter()
        key.withUnsafeBytes { key in
            value.withUnsafeBytes { value in
                writer.writeOperation(
                    group: GroupID(1), shard: ShardID(1), epoch: Epoch(1), code: code, flags: flags,
                    expected: expected, key: key, value: value)
            }
        }
        return try writer.bytes.withUnsafeBytes { bytes in
            var reader = ByteReader(bytes)
            return try body(try ClientOperation(from: &reader))
        }
    }

    private func encoded(_ update: ValueUpdate) -> Bytes {
        var writer = ByteWriter()
        update.encode(into: &writer)
        return writer.take()
    }

    private func encoded(_ action: RecordUpdate.Action) -> Bytes {
        var writer = ByteWriter()
        RecordUpdate(action).encode(into: &writer)
        return writer.take()
    }

    /// Logged at `time`.
    private func update(
        _ value: Bytes, as code: OperationCode = .update, at time: UInt64, in owned: OwnedShard,
        _ record: Bytes?, flags: OperationFlags = [], expected: Sequencer? = nil
    ) throws -> WriteDecision {
        try with(code, value, flags: flags, expected: expected) { operation in
            try (record ?? []).withUnsafeBytes { bytes in
                try owned.decide(
                    operation, sequencer: sequencer(time),
                    at: Timestamp(milliseconds: time), routedKey: operation.key,
                    record: record.flatMap { _ in StoredRecord(bytes) })
            }
        }
    }

    @Test func updatesBuildOnWhatIsThere() throws {
        let add = encoded(ValueUpdate(.add(5)))
        let present = record(60, "10", until: 100)
        let alive = try update(add, at: 100, in: shard(), present)
        let sum = NewValue(deadline: Timestamp(milliseconds: 100), content: Bytes("15".utf8))
        #expect(alive.effect == .putNew(sum) && alive.previous == sequencer(60))
        let over = try update(add, at: 101, in: shard(), present)
        #expect(over.effect == .putNew(NewValue(content: Bytes("5".utf8))))
        #expect(over.previous == .zero && over.sequencer == sequencer(101))
        let response = try ByteReader.decode(alive.response) { (reader) throws(DatabaseError) in
            try ValueResponse(from: &reader)
        }
        #expect(response.existed && response.value == Bytes("15".utf8))
    }

    @Test func aRemovalLeavesATombstoneWhereAnOlderRecordMayCome() throws {
        let expire = encoded(RecordUpdate.Action.expire)
        let present = record(60, "10", until: 100)
        func effect(_ time: UInt64, in owned: OwnedShard) throws -> WriteDecision.Effect {
            try update(expire, as: .updateKey, at: time, in: owned, present).effect
        }
        #expect(try effect(100, in: shard()) == .none)
        #expect(try effect(101, in: shard()) == .remove)
        #expect(try effect(101, in: importing) == .putTombstone)
    }

    /// In a shard that is being copied an update rests on the newest record or on none.
    @Test func updatesWaitForTheFormerOwner() throws {
        let add = encoded(ValueUpdate(.add(5)))
        func error(_ time: UInt64, _ record: Bytes?, _ flags: OperationFlags = []) throws
            -> ErrorCode?
        {
            try update(add, at: time, in: importing, record, flags: flags).error?.code
        }
        #expect(try error(50, nil, .previousImported) == .unavailable)
        #expect(try error(60, nil) == .unavailable)
        #expect(try error(60, record(40, "1")) == .unavailable)
        #expect(try error(60, record(40, "1"), .previousImported) == nil)
        #expect(try error(70, record(60, "1")) == nil)
        // Over, and still the newest.
        #expect(try error(70, record(60, "1", until: 65)) == nil)
    }

    @Test func whatDoesNotFitIsTheAnswerAndDamageIsNot() throws {
        let append = encoded(ValueUpdate(.append(UnsafeRawBufferPointer(start: nil, count: 0))))
        let hash = StoredValue(
            kind: .hash, content: UnsafeRawBufferPointer(start: nil, count: 0)
        ).flags
        let table = ValueKind.table.rawValue << 2
        let refused = try update(append, at: 9, in: shard(), record(1, "", flags: hash))
        #expect(refused.error?.code == .wrongKind && refused.effect == .none)
        let claimed = try update(
            append, at: 9, in: shard(), record(1, "\u{7}\0\0\0", flags: table))
        #expect(claimed.error?.table == TableID(7))
        let isMet = try update(
            append, at: 9, in: shard(), record(1, "a"), expected: sequencer(2))
        #expect(isMet.error?.code == .conditionFailed && isMet.previous == sequencer(1))
        // A count of more bytes than there are.
        let fields = encoded(RecordUpdate.Action.fields([]))
        let error = #expect(throws: DatabaseError.self) {
            try update(fields, as: .updateKey, at: 9, in: shard(), record(1, "~~", flags: hash))
        }
        #expect(error?.code == .malformed)
    }

    /// `IF`, HSETNX, and the answer whether there was a record.
    @Test(arguments: [100, 101] as [UInt64]) func conditionsTakeWhatIsOverForAbsent(time: UInt64)
        throws
    {
        let isThere = time == 100
        let version = RecordVersion(
            sequencer: sequencer(60), isTombstone: false, deadline: Timestamp(milliseconds: 100))
        func decide(_ expected: Sequencer?) throws -> WriteDecision {
            try with(.put, [1], flags: .wantsPrevious, expected: expected) { operation in
                try shard().decide(
                    operation, sequencer: sequencer(time), at: Timestamp(milliseconds: time),
                    routedKey: operation.key, asksPrevious: true,
                    present: { () throws(DatabaseError) in version })
            }
        }
        #expect(try decide(nil).previous == (isThere ? sequencer(60) : .zero))
        #expect(try decide(.zero).error?.code == (isThere ? .conditionFailed : nil))
        #expect(try decide(sequencer(60)).error?.code == (isThere ? nil : .conditionFailed))
    }

    /// What only the leader's clock has passed is not over for the next leader.
    @Test func aReadJudgesByTheGroupsTimeFirst() throws {
        var state = GroupState(membership: .empty)
        state.floor = sequencer(100)
        let time = ReadTime(group: state.time, clock: 200 * 1_000_000)
        func standing(_ deadline: UInt64, _ time: ReadTime) -> ReadTime.Expiry {
            time.expiry(
                of: StoredValue(
                    deadline: Timestamp(milliseconds: deadline),
                    content: UnsafeRawBufferPointer(start: nil, count: 0)))
        }
        #expect(standing(99, time) == .over)
        #expect(standing(100, time) == .ending && standing(199, time) == .ending)
        #expect(standing(200, time) == .there)
        // A clock that is behind the group.
        let late = ReadTime(group: state.time, clock: 1)
        #expect(standing(99, late) == .over && standing(100, late) == .there)
        // A shard that was taken over brings a later time than an operation has that was logged before.
        #expect(state.time(of: sequencer(90)) == Timestamp(milliseconds: 100))
        #expect(state.time(of: sequencer(110)) == Timestamp(milliseconds: 110))
    }

    @Test func aLeaderReadsUpdatesBeforeItLogsThem() throws {
        func demand(_ code: OperationCode, _ value: Bytes) throws -> WriteDemand {
            try with(code, value) { try $0.demand() }
        }
        for code in [OperationCode.update, .updateKey] {
            #expect(throws: DatabaseError.self) { try demand(code, [99, 0]) }
            #expect(throws: DatabaseError.self) { try demand(code, []) }
        }
        let far = try Bytes([1]).withUnsafeBytes {
            try demand(.update, encoded(ValueUpdate(.overwrite(offset: 1_000, $0))))
        }
        #expect(far.written > 1_000 && far.growth == 0 && far.needsSpace && !far.answersValue)
        let removal = ValueUpdate(.remove, nil, .returnsValue)
        let taken = try demand(.updateKey, encoded(RecordUpdate.Action.value(removal)))
        #expect(!taken.needsSpace && taken.answersValue)
        #expect(throws: DatabaseError.self) {
            try demand(.update, encoded(ValueUpdate(.add(1))) + [0])
        }
    }

    /// A read of fields judges each by itself, and says nothing before the log does.
    @Test func aFieldEndsAsARecordDoes() throws {
        // Field a ends with 150 ms, b does not.
        let content: Bytes = [1, 19, 97, 150, 0, 0, 0, 0, 0, 0, 0, 49, 1, 2, 98, 50]
        func finding(
            group: UInt64, clock: UInt64, _ names: Bytes, flags: OperationFlags = []
        ) throws -> (ReadTime.Expiry, Bytes?) {
            try content.withUnsafeBytes { content in
                let time = ReadTime(group: Timestamp(sequencer(group)), clock: clock * 1_000_000)
                let hash = StoredValue(kind: .hash, content: content)
                let (standing, excerpt) = try with(.readRecord, names, flags: flags) {
                    try time.expiry(of: hash, $0.fieldNames())
                }
                return (standing, excerpt?.body)
            }
        }
        let a: Bytes = [1, 0, 0, 0, 1, 0, 0, 0, 97]
        let b: Bytes = [1, 0, 0, 0, 1, 0, 0, 0, 98]
        #expect(try finding(group: 100, clock: 150, a) == (.there, [4] + content[..<12]))
        #expect(try finding(group: 100, clock: 151, a) == (.ending, nil))
        #expect(try finding(group: 100, clock: 151, []) == (.ending, nil))
        #expect(try finding(group: 100, clock: 151, b) == (.there, [4] + content[12...]))
        #expect(try finding(group: 151, clock: 100, a) == (.there, [4]))
        #expect(try finding(group: 151, clock: 100, []) == (.there, [4] + content[12...]))
        // EXISTS and TYPE.
        #expect(try finding(group: 100, clock: 151, [], flags: .withoutValue) == (.there, nil))
        #expect(
            try finding(group: 100, clock: 100, b, flags: .withoutValue)
                == (.there, [4] + content[12...]))
    }

    /// `readRecord` answers what `get` leaves out.
    @Test func readsAnswerWhatTheyAskFor() throws {
        func answers(_ record: Bytes) -> [Bytes] {
            record.withUnsafeBytes { bytes in
                guard let stored = StoredRecord(bytes) else { return [] }
                return [
                    (OperationCode.get, false), (.get, true), (.readRecord, false),
                    (.readRecord, true),
                ].map {
                    Bytes(stored.response(to: $0.0, withoutValue: $0.1))
                }
            }
        }
        #expect(answers(record(1, "ab")) == [[97, 98], [], [0, 97, 98], [0]])
        let deadline: Bytes = [9, 0, 0, 0, 0, 0, 0, 0]
        #expect(
            answers(record(1, "ab", until: 9)) == [
                [97, 98], [], [2] + deadline + [97, 98], [2] + deadline,
            ])
        let claim: Bytes = [8, 55, 48, 48, 48]
        #expect(answers(record(1, "7000", flags: 8))[2...] == [claim, claim])
        // Who asks for fields wants none of a string's bytes.
        for (record, response) in [(record(1, "ab"), [0]), (record(1, "7000", flags: 8), claim)] {
            let told = try with(.readRecord, [0, 0, 0, 0]) { operation in
                record.withUnsafeBytes {
                    StoredRecord($0).map { Bytes($0.response(to: operation)) }
                }
            }
            #expect(told == response)
        }
        #expect(answers(record(1, "short", flags: 2)).isEmpty && answers([1, 2]).isEmpty)
    }
}
