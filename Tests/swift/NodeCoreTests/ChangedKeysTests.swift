import KVBase
import ReplicationCore
import ShardCore
import Testing
import ValueCore

@testable import NodeCore

/// Which records a log wrote to, as a start wants to know it.
@Suite struct ChangedKeysTests {
    /// Of table 1: shard 1 below the key 5, shard 2 from there on.
    private let shards: SortedRecords<ShardID, OwnedShard> = {
        var shards = SortedRecords<ShardID, OwnedShard>()
        for (id, range) in [
            (ShardID(1), KeyRange(start: [], end: [5])),
            (ShardID(2), KeyRange(start: [5], end: nil)),
        ] {
            let shard = Shard(
                id: id, table: TableID(1), range: range, group: GroupID(1), epoch: Epoch(2),
                state: .active)
            shards.set(OwnedShard(shard: shard, partitioning: .range), for: id)
        }
        return shards
    }()

    private func write(
        _ code: OperationCode, _ key: Bytes, in shard: UInt32 = 1, value: Bytes = []
    ) -> Bytes {
        var writer = ByteWriter()
        key.withUnsafeBytes { key in
            value.withUnsafeBytes { value in
                writer.writeOperation(
                    group: GroupID(1), shard: ShardID(shard), epoch: Epoch(1), code: code, key: key,
                    value: value)
            }
        }
        return writer.take()
    }

    private func command(_ command: LogCommand) throws -> Bytes {
        try command.encoded(for: GroupID(1))
    }

    /// One entry for each list, with its place for the time of its sequencer.
    private func entries(_ steps: [[Bytes]]) -> [LogEntry] {
        steps.enumerated().map { index, steps in
            var writer = ByteWriter()
            writer.write(Sequencer(time: UInt64(index + 1), counter: 0, node: NodeID(1)))
            writer.write(UInt32(steps.count))
            for step in steps { writer.writeRaw(step) }
            return LogEntry(
                term: Term(1), index: LogIndex(UInt64(index + 1)), kind: .command,
                payload: writer.take())
        }
    }

    private func keys(_ steps: [[Bytes]]) -> [ShardID: Set<Bytes>]? {
        ChangedKeys(entries(steps), shards: shards)?.keys
    }

    @Test func writesAreFoundWhereTheyAreNow() throws {
        var transaction = ByteWriter()
        transaction.write(UInt32(0))
        transaction.write(UInt32(3))
        transaction.writeRaw(write(.put, [2]))
        transaction.writeRaw(write(.get, [3]))
        transaction.writeRaw(write(.delete, [6], in: 2))
        let split = ShardCommand.split(ShardID(1), Epoch(1), at: [5], into: ShardID(2))
        let found = keys([
            [write(.put, [1]), write(.delete, [4])],
            // In the shard that was cut afterwards.
            [write(.put, [7])],
            [try command(.shard(split))],
            [write(.transact, [], value: transaction.take())],
            // Refused by all replicas, for there is no such shard.
            [write(.put, [1], in: 9)],
        ])
        #expect(found == [ShardID(1): [[1], [2], [4]], ShardID(2): [[6], [7]]])
    }

    @Test func aNeighbourHasWhatAMergeBrought() throws {
        let merge = ShardCommand.merge(ShardID(1), Epoch(1), with: ShardID(3), at: Epoch(1))
        let found = keys([[write(.put, [3], in: 3)], [try command(.shard(merge))]])
        #expect(found == [ShardID(1): [[3]]])
    }

    @Test func shardsThatCameOrWentLeaveNoTrace() throws {
        let held = try #require(shards[ShardID(2)])
        for lost in [
            LogCommand.createShard(held), .dropShard(held.shard),
            .shard(.fence(ShardID(2), Epoch(2), to: GroupID(2))),
            .shard(.release(ShardID(4), Epoch(4))),
        ] {
            #expect(keys([[write(.put, [1])], [try command(lost)]]) == nil)
        }
        #expect(keys([[try command(.shard(.finish(ShardID(2), Epoch(2))))]]) == [:])
    }

    @Test func claimsNameTheTableThatTheyMayFill() throws {
        var update = ByteWriter()
        RecordUpdate(.claim(TableID(8), into: ShardID(2))).encode(into: &update)
        let changed = try #require(
            ChangedKeys(
                entries([[write(.updateKey, [1], value: update.take())], []]), shards: shards))
        #expect(changed.keys == [ShardID(1): [[1]]])
        #expect(changed.grown == [ShardID(2)])
        // An empty entry is a mark too.
        #expect(changed.mark == Sequencer(time: 2, counter: 0, node: NodeID(1)))
    }
}
