// What a replica that follows no leader keeps of its shards, over batches that fail and restarts.

import KVBase
import LSMEngine
import NodeCore
import QuorumCore
import ReplicationCore
import ShardCore
import StorageAPI
import TestKit
import Testing

@testable import NodeRuntime

@Suite struct RangeStoreTests {
    private final class Owner {
        let engine: FullEngine
        var store: ReplicaStore
        let shard = Shard(
            id: ShardID(1), table: TableID(1), range: .all, group: GroupID(1), epoch: Epoch(1),
            state: .active)
        private var index: UInt64 = 0

        init(_ conflicts: Conflicts = .last, engine: FullEngine = FullEngine()) throws {
            self.engine = engine
            let membership = Membership(voters: [Member(replica: ReplicaID(1), node: NodeID(1))])
            store = ReplicaStore(
                GroupID(1), ReplicaID(1),
                StoreContents(id: StoreID(1), state: GroupState(membership: membership)),
                in: try RemappedEngine(engine), .lsm, changes: EngineChanges(),
                ranges: RangeStore(StoreID(1), in: engine))
            try store.create()
            try apply([
                .hold(
                    shard, .hash(virtualRanges: 2),
                    QuorumPlacement(epoch: Epoch(1), owners: [ReplicaID(1)], hintReplicas: []),
                    QuorumPolicy(copies: 1, writes: 1, reads: 1, conflicts: conflicts),
                    isFirst: true)
            ])
        }

        /// All of one log entry.
        func apply(_ actions: [RangeStep.Action]) throws {
            index += 1
            let sequencer = Sequencer(time: index, counter: 0, node: NodeID(1))
            store.begin()
            for action in actions {
                try store.apply(
                    RangeStep(shard: shard.id, epoch: Epoch(1), action), sequencer, nil)
            }
            store.endEntry(
                at: LogPosition(index: LogIndex(index), term: Term(1)), last: sequencer)
            try store.commit()
        }

        func restart() throws {
            store = try #require(
                try ReplicaStore(
                    GroupID(1), ReplicaID(1), recovering: StoreID(1),
                    in: try RemappedEngine(engine), .lsm,
                    changes: EngineChanges()))
        }

        var count: Int { store.ranges!.recordCount(of: shard.id) }
        var parts: [KeyPart]? {
            store.ranges!.parts(of: ComparedRange(range: .all, bits: 65), in: shard.id)
        }
    }

    private func write(_ key: String, _ value: Bytes?, at time: UInt64) -> RangeStep.Action {
        let record = QuorumRecord(
            Sequencer(time: time, counter: 0, node: NodeID(9)), value: value)
        return .request(.key([0, 0] + Bytes(key.utf8), .store(record, isNew: true)))
    }

    /// The batch is applied again when there is room.
    @Test func whatWasNotWrittenIsNotCounted() throws {
        let owner = try Owner()
        try owner.apply([write("a", [1], at: 10)])
        owner.engine.isFull = true
        for _ in 0..<2 {
            #expect(throws: DatabaseError.self) {
                try owner.apply([self.write("b", [1], at: 11), self.write("a", nil, at: 12)])
            }
        }
        owner.engine.isFull = false
        try owner.apply([write("b", [1], at: 11), write("a", nil, at: 12)])
        #expect(owner.count == 2)
        let parts = owner.parts
        try owner.restart()
        #expect(owner.parts == parts)
        #expect(owner.store.ranges?.oldestDelete(in: owner.shard.id)?.time == 12)
    }

    /// The engine still has to pass over them, on the node's loop.
    @Test func aPageEndsAmongForgottenDeletes() throws {
        let directory = TemporaryDirectory()
        let engine: any StorageEngine = try LSMEngine(path: directory.path + "/engine")
        defer { engine.close() }
        let owner = try Owner(engine: FullEngine(engine))
        let count = 3 * ListMerge.deletedMax
        try owner.apply(
            (0..<count).map { write("gone \($0)", nil, at: 20) } + [write("z", [1], at: 20)])
        let floor = Sequencer(time: 30, counter: 0, node: NodeID(1))
        try owner.apply([.request(.step(.seal(floor))), .request(.step(.agree(floor)))])
        try owner.store.forgetDeletes(count: count)
        let held = try #require(owner.store.ranges?[owner.shard.id])
        var (start, found) = (Bytes?([]), [[Bytes]]())
        while let from = start, found.count < 9 {
            let request = PageRequest(
                range: KeyRange(start: from, end: nil), count: 10, bytes: 1_000, withValues: true)
            let page = try owner.store.page(request, of: held)
            found.append(page.entries.map(\.key))
            start = page.end.map { $0 + [0] }
        }
        #expect(found == [[], [], [], [[0, 0] + Bytes("z".utf8)]])
    }

    @Test(arguments: [Conflicts.last, .keep])
    func deletesOfOneEntryAreAllForgotten(conflicts: Conflicts) throws {
        let owner = try Owner(conflicts)
        let keys = (0..<5).map { "key \($0)" }
        try owner.apply(
            keys.map { key in
                // With `KEEP` all get the sequencer of the entry.
                conflicts == .last
                    ? write(key, nil, at: 20)
                    : .request(.key([0, 0] + Bytes(key.utf8), .put(nil, context: [])))
            })
        #expect(owner.count == 5)
        let floor = Sequencer(time: 30, counter: 0, node: NodeID(1))
        try owner.apply([.request(.step(.seal(floor))), .request(.step(.agree(floor)))])
        for _ in 0..<5 { try owner.store.forgetDeletes(count: 2) }
        #expect(owner.count == 0)
        #expect(owner.store.ranges?.oldestDelete(in: owner.shard.id) == nil)
        try owner.restart()
        #expect(owner.count == 0)
    }
}
