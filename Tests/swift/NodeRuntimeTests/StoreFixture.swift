import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import StorageKit
import ValueCore

@testable import NodeRuntime

/// A replica's store that holds one shard.
final class StoreFixture {
    let engine: FullEngine
    let shard = Shard(
        id: ShardID(1), table: TableID(1), range: .all, group: GroupID(1), epoch: Epoch(1),
        state: .active)
    let store: ReplicaStore
    private var index: UInt64 = 0

    init(_ kind: EngineKind = .lsm, on base: any StorageEngine = MemoryEngine()) throws {
        engine = FullEngine(base)
        let membership = Membership(voters: [Member(replica: ReplicaID(1), node: NodeID(1))])
        store = ReplicaStore(
            GroupID(1), ReplicaID(1),
            StoreContents(id: StoreID(1), state: GroupState(membership: membership)),
            in: try RemappedEngine(engine),
            kind, changes: EngineChanges())
        try store.create()
        try apply { store in
            store.apply(.createShard(OwnedShard(shard: shard, partitioning: .range)), at(1), nil)
        }
    }

    /// Of the millisecond.
    func at(_ time: UInt64) -> Sequencer {
        Sequencer(time: time * 1_000_000, counter: 0, node: NodeID(1))
    }

    /// Applies one entry, whose highest sequencer is `last`.
    func apply(last: Sequencer = .zero, _ body: (ReplicaStore) throws -> Void) throws {
        store.begin()
        try body(store)
        index += 1
        store.endEntry(at: LogPosition(index: LogIndex(index), term: Term(1)), last: last)
        try store.commit()
    }

    func recovered(_ id: StoreID = StoreID(1)) throws -> ReplicaStore? {
        try ReplicaStore(
            GroupID(1), ReplicaID(1), recovering: id, in: try RemappedEngine(engine), .lsm,
            changes: EngineChanges())
    }

    /// The operation as bytes.
    func bytes(
        _ code: OperationCode, _ key: String, _ value: Bytes, flags: OperationFlags = [],
        shard: UInt32 = 1, epoch: Epoch = Epoch(1)
    ) -> Bytes {
        var writer = ByteWriter()
        Bytes(key.utf8).withUnsafeBytes { key in
            value.withUnsafeBytes { value in
                writer.writeOperation(
                    group: GroupID(1), shard: ShardID(shard), epoch: epoch, code: code,
                    flags: flags, key: key, value: value)
            }
        }
        return writer.take()
    }

    func with<R>(_ bytes: Bytes, _ body: (ClientOperation) throws -> R) throws -> R {
        try bytes.withUnsafeBytes { bytes in
            var reader = ByteReader(bytes)
            return try body(try ClientOperation(from: &reader))
        }
    }

    /// Applies a write of its own entry, and tells how it ended.
    @discardableResult
    func write(_ operation: Bytes, at time: UInt64) throws -> EngineChanges.Outcome? {
        try apply(last: at(time)) { store in
            try with(operation) { try store.apply($0, at(time), .noOne) }
        }
        return store.changes.outcomes.first
    }

    /// What a read of the key finds in the batch under construction.
    func value(of key: String, at time: UInt64 = 1) throws -> String? {
        try with(bytes(.get, key, [])) { operation in
            var found: String?
            try store.read(operation, at(time)) { record, _ in
                found = record.map { String(decoding: $0.value.content, as: UTF8.self) }
            }
            return found
        }
    }
}
