import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import Testing

@Suite struct LargeCommitTests {
    private struct Group {
        var state = GroupState(membership: .empty)
        private var time: UInt64 = 0

        /// Shards 1 and 2 are the halves of table 1, and shard 3 is table 2.
        init() throws {
            for (id, table) in [(1, 1), (3, 2)] as [(UInt32, UInt32)] {
                let shard = Shard(
                    id: ShardID(id), table: TableID(table), range: .all, group: GroupID(1),
                    epoch: Epoch(1), state: .active)
                try run(.createShard(OwnedShard(shard: shard, partitioning: .range)))
            }
            try run(.shard(.split(ShardID(1), Epoch(1), at: [9], into: ShardID(2))))
        }

        var commit: LargeCommit? { state.shards[ShardID(2)]?.commit }

        mutating func run(_ command: LogCommand) throws(DatabaseError) {
            _ = try state.apply(command, sequencer: .zero)
        }

        /// Passes each step through its encoding, and returns which ones took effect in shard 2.
        @discardableResult
        mutating func log(_ actions: CommitStep.Action..., id: UInt64 = 7) throws -> [Bool] {
            try actions.map { action in
                time += 1
                var payload = ByteWriter()
                payload.write(Sequencer(time: time, counter: 0, node: NodeID(1)))
                payload.write(UInt32(1))
                payload.writeRaw(
                    CommitStep(action, of: id, in: ShardID(2), Epoch(2)).encoded(for: GroupID(1)))
                return try payload.bytes.withUnsafeBytes { bytes in
                    var batch = try CommandBatch(bytes)
                    guard case .commit(let step) = try batch.next() else { return false }
                    return state.apply(step, sequencer: batch.base) != nil
                }
            }
        }
    }

    private let number = RequestNumber(router: 5, serial: 6, leaderTerm: 2)

    private func stage(_ part: UInt32) -> CommitStep.Action {
        .stage(part: part, content: UnsafeRawBufferPointer(start: nil, count: 0))
    }

    @Test func stepsTakeEffectOnceAndInOrder() throws {
        var group = try Group()
        #expect(try group.log(stage(0), .begin(number), .begin(nil)) == [false, true, false])
        #expect(try group.log(stage(0), .abort, id: 8) == [false, false])
        #expect(
            try group.log(stage(1), stage(0), stage(0), stage(1)) == [false, true, false, true])
        #expect(try group.log(.apply(part: 0), .finish) == [false, false])
        #expect(
            try group.log(.decide(effectPartCount: 3), .decide(effectPartCount: 1)) == [
                false, true,
            ])
        #expect(try group.log(.abort, stage(2), .finish) == [false, false, false])
        #expect(group.commit?.number == number)
        #expect(
            try group.log(.apply(part: 0), .apply(part: 0), .apply(part: 1)) == [
                true, false, false,
            ])
        #expect(try group.log(.finish, .finish) == [true, false])
        #expect(group.commit == nil)
    }

    @Test func aLockedShardRefusesRequestsAndCommandsUntilItsCommitEnds() throws {
        var group = try Group()
        let (id, epoch) = (ShardID(2), Epoch(2))
        let shard = try group.state.owned(id, epoch).shard
        var adopted = shard
        (adopted.id, adopted.epoch) = (ShardID(8), Epoch(5))
        let commands: [LogCommand] = [
            .dropShard(shard), .shard(.fence(id, epoch, to: GroupID(2))),
            .shard(.split(id, epoch, at: [10], into: ShardID(4))),
            .shard(.merge(ShardID(1), epoch, with: id, at: epoch)), .shard(.verify(id, epoch)),
            .shard(.raiseEpoch(TableID(1), to: Epoch(3))),
            .shard(.adopt(adopted, .range, next: ShardID(9))),
        ]
        try group.log(.begin(nil))
        #expect(throws: DatabaseError.locked(id)) { try group.state.owned(id, epoch) }
        #expect(throws: DatabaseError.locked(id)) { try group.state.flushable(id, epoch) }
        for command in commands {
            #expect(throws: DatabaseError.locked(id)) { try group.run(command) }
        }
        try group.run(.shard(.verify(ShardID(1), epoch)))
        try group.run(.shard(.raiseEpoch(TableID(2), to: Epoch(3))))

        try group.log(.abort)
        for command in commands {
            var copy = group
            try copy.run(command)
        }
    }

    @Test func aRestartMergesTheProgressOfTheSameCommitOnly() throws {
        var group = try Group()
        func restarted(_ state: GroupState, cursors: GroupState) throws -> LargeCommit? {
            var (whole, progress) = (ByteWriter(), ByteWriter())
            state.encode(into: &whole)
            cursors.encodeCursors(into: &progress)
            var decoded = try ByteReader.decode(whole.bytes) { (reader) throws(DatabaseError) in
                try GroupState(from: &reader, applied: LogPosition(), floor: .zero)
            }
            try ByteReader.decode(progress.bytes) { (reader) throws(DatabaseError) in
                try decoded.mergeCursors(from: &reader)
            }
            return decoded.shards[ShardID(2)]?.commit
        }
        try group.log(.begin(number), stage(0))
        let staging = group.state
        try group.log(stage(1), .decide(effectPartCount: 1))
        let decided = group.state
        #expect(try restarted(decided, cursors: staging) == group.commit)
        try group.log(.apply(part: 0))
        let applied = group.state
        #expect(try restarted(decided, cursors: applied) == group.commit)
        try group.log(.finish)
        #expect(try restarted(group.state, cursors: applied) == nil)
        try group.log(.begin(nil), id: 8)
        #expect(try restarted(group.state, cursors: applied) == group.commit)
    }
}
