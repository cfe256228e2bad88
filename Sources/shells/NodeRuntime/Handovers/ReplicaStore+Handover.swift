// What a handover reads and writes in the stores of its two groups on one disk.

import KVBase
import NodeCore
import ShardCore
import StorageAPI

extension ReplicaStore {
    /// The epoch of the fence since which this store has had all records of the shard; nil if it may lack some.
    /// A snapshot brings no such mark, because its source may have given the records away.
    func frozenEpoch(of shard: ShardID) throws(DatabaseError) -> Epoch? {
        guard let bytes = try engine.value(of: StorageLayout.frozenKey(id, shard)) else {
            return nil
        }
        return try ByteReader.decode(bytes) { (reader) throws(DatabaseError) -> Epoch in
            try reader.read()
        }
    }

    /// Sets or removes that mark in the batch, for a command that changed the shard.
    func updateFrozenMark(from before: OwnedShard?, to after: OwnedShard?) {
        guard changes.allowsHandovers, let before, before != after else { return }
        if before.phase == .owned, let after, after.isFenced {
            mark(after.shard, asFrozenIn: changes.contents.id)
        } else if before.isFenced {
            changes.marks.append((StorageLayout.frozenKey(id, before.shard.id), nil))
        }
    }

    /// Makes the batch end by taking the records of a shard that it has just taken over. The shard's range is empty
    /// in this store by then, and so it is in `source` afterwards.
    func takeRecords(of owned: OwnedShard, from source: ReplicaStore) {
        let range = range(of: owned).withoutStore
        changes.exchange = RemappedEngine.Exchange(range: range, stores: (id, source.id))
        changes.marks.append((StorageLayout.frozenKey(source.id, owned.shard.id), nil))
        if source.sweeps.contains(where: range.inStore(source.id).overlaps) {
            changes.contents.sweeps.append(range.inStore(id))
        }
        if source.isSuspect { changes.contents.isSuspect = true }
    }

    /// Makes the batch, which installs a snapshot, keep this store's records of a shard that is fenced in both.
    func keepFrozenRecords(of shard: Shard) {
        let new = changes.contents.id
        changes.exchange = RemappedEngine.Exchange(
            range: StorageLayout.range(id, shard.table, shard.range).withoutStore, stores: (id, new)
        )
        mark(shard, asFrozenIn: new)
    }

    private func mark(_ shard: Shard, asFrozenIn store: StoreID) {
        var writer = ByteWriter()
        writer.write(shard.epoch)
        changes.marks.append((StorageLayout.frozenKey(store, shard.id), writer.bytes))
    }
}
