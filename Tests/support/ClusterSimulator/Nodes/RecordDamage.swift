// Removes or changes single records behind the back of the commands, as a bug or an incomplete restore would.

import KVBase
import NodeCore
import ShardCore
import SimulatedHosts
import StorageAPI

@testable import NodeRuntime

extension SimulatedNode {
    /// Deletes the first record of each of the table's shards from the engines of this node only, so that its replica differs.
    public func loseFirstRecord(of table: TableID) {
        forEachShard(of: table) { (replica, owned, keys) throws(DatabaseError) in
            guard let first = keys.first else { return }
            var batch = EngineBatch()
            StorageLayout.key(replica.store.id, table, first).withUnsafeBytes {
                batch.delete(key: $0)
            }
            try replica.store.engine.apply(batch)
        }
    }

    /// The stored values of the shard by routed key, or nil if this node has no replica that can be read.
    func records(of shard: Shard) -> [Bytes: Bytes]? {
        guard let replica = server?.replicas[shard.group], !replica.isFailed else { return nil }
        var records: [Bytes: Bytes] = [:]
        let range = StorageLayout.range(replica.store.id, shard.table, shard.range)
        let scanned: Void? = process.inspect {
            try? replica.store.engine.scan(range) { key, value in
                records[Bytes(key[StorageLayout.keyPrefixByteCount...])] = Bytes(value)
                return true
            }
        }
        return scanned == nil ? nil : records
    }

    /// Replaces a stored value in the engine of this node only.
    func overwrite(_ routedKey: Bytes, of shard: Shard, with value: Bytes) {
        guard let store = server?.replicas[shard.group]?.store else { return }
        var batch = EngineBatch()
        StorageLayout.key(store.id, shard.table, routedKey).withUnsafeBytes { key in
            value.withUnsafeBytes { batch.put(key: key, value: $0) }
        }
        process.perform { try? store.engine.apply(batch) }
    }

    /// Logs the deletion of that page of every collection in the table's shards that this node leads. All replicas and
    /// the backup then have the same damage.
    public func deletePages(numbered number: UInt32, of table: TableID) {
        forEachShard(of: table) { (replica, owned, keys) throws(DatabaseError) in
            for routedKey in keys where replica.isLeader {
                let key = routedKey.dropFirst(owned.partitioning.prefixByteCount)
                guard key.withUnsafeBytes(ReservedKey.parsePage)?.number == number else { continue }
                var writer = ByteWriter()
                key.withUnsafeBytes {
                    writer.writeOperation(
                        group: replica.group, shard: owned.shard.id, epoch: owned.shard.epoch,
                        code: .delete, key: $0, value: UnsafeRawBufferPointer(start: nil, count: 0))
                }
                try writer.bytes.withRawBytes { (bytes) throws(DatabaseError) in
                    try replica.writes.enqueue(bytes, keyHash: nil, waiter: .noOne)
                }
            }
        }
    }

    /// Passes the routed keys of each shard's records.
    private func forEachShard(
        of table: TableID, _ body: (GroupReplica, OwnedShard, [Bytes]) throws(DatabaseError) -> Void
    ) {
        process.perform {
            for replica in server?.replicas.elements ?? [] {
                for owned in replica.store.state.shards.elements where owned.shard.table == table {
                    do throws(DatabaseError) {
                        var keys: [Bytes] = []
                        let range = StorageLayout.range(replica.store.id, table, owned.shard.range)
                        try replica.store.engine.scan(range) { key, _ in
                            keys.append(Bytes(key[StorageLayout.keyPrefixByteCount...]))
                            return true
                        }
                        try body(replica, owned, keys)
                    } catch {
                        preconditionFailure("cannot damage table \(table): \(error)")
                    }
                }
            }
        }
    }
}
