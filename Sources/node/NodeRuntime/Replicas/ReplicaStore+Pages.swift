// Finds the pages of collections, and the collections that a batch removes.

import CollectionCore
import KVBase
import NodeCore
import ShardCore
import StorageAPI
import ValueCore

extension ReplicaStore {
    /// Adds the collections that the open batch may leave without a key to `pageBacklogs`. Call it just before the
    /// batch is written. Every write passes through a batch, so no kind of command needs code of its own.
    func queueDroppedCollections() {
        var dropped = DroppedCollections()
        func visit(_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer?) {
            guard let location = pageBacklogs.location(of: key) else { return }
            let name = location.name(of: key)
            if ReservedKey.isReserved(name) {
                guard value != nil, let page = ReservedKey.parsePage(name) else { return }
                pageBacklogs[location.shard]?.didWritePage()
                guard page.number == PageID.keyPageNumber else { return }
                // A collection may be created and removed within the batch.
                return dropped.suspect(
                    .init(slot: page.slot, owner: page.owner), in: location.shard)
            }
            let owner = value.flatMap { StoredRecord($0) }?.value.pageOwner ?? 0
            dropped.didWrite(key, owner: owner)
            guard pageBacklogs[location.shard]?.hasPages == true else { return }
            do throws(DatabaseError) {
                let previous = try engine.get(key) {
                    $0.flatMap { StoredRecord($0) }?.value.pageOwner
                }
                guard let previous, previous != 0, previous != owner else { return }
                let slot = location.partitioning.usesSlots ? HashSlot.of(name) : 0
                dropped.suspect(.init(slot: slot, owner: previous), in: location.shard)
            } catch {
                // The write itself does not depend on the previous record.
                pageBacklogs[location.shard]?.restartSearch()
            }
        }
        changes.batch.forEachOperation { operation in
            switch operation {
            case .put(let key, let value): visit(key, value)
            case .delete(let key): visit(key, nil)
            // A flush deletes the pages with the keys.
            case .deleteRange: break
            }
        }
        for (shard, collection) in dropped.all { pageBacklogs[shard]?.add(collection) }
    }

    /// Returns the routed keys of up to `countMax` collection pages and stored scripts at the start of `range`. `next`
    /// is the routed key at which to continue, or nil if the range is exhausted.
    func pageKeys(in range: KeyRange, of owned: OwnedShard, countMax: Int)
        throws(DatabaseError) -> (keys: [Bytes], next: Bytes?)
    {
        var keys: [Bytes] = []
        var last: Bytes?
        var visited = 0
        let stored = StorageLayout.range(id, owned.shard.table, range)
        let stop = try engine.scan(stored, passing: ListMerge.deletedMax) { key, value in
            if StoredRecord(value)?.value.kind == .page {
                keys.append(Bytes(key[StorageLayout.keyPrefixByteCount...]))
            }
            visited += 1
            if keys.count >= countMax || visited >= ListMerge.deletedMax { last = Bytes(key) }
            return last == nil
        }
        return (keys, (last ?? stop).map { $0[StorageLayout.keyPrefixByteCount...] + [0] })
    }

    /// The key and root record of the collection with the ID `owner`, or nil if no key refers to its pages.
    func collection(_ owner: UInt64, slot: UInt16, in owned: OwnedShard) throws(DatabaseError) -> (
        key: Bytes, root: NewValue
    )? {
        let keyPage = ReservedKey.page(PageID.keyPageNumber, of: owner, slot: slot)
        guard let key = try value(of: keyPage, in: owned)?.content,
            let root = try value(of: key, in: owned), try root.withStored({ $0.pageOwner }) == owner
        else { return nil }
        return (key, root)
    }

    private func value(of name: Bytes, in owned: OwnedShard) throws(DatabaseError) -> NewValue? {
        let stored = StorageLayout.key(
            id, owned.shard.table, name.withUnsafeBytes(owned.partitioning.routedKey))
        guard let bytes = try engine.value(of: stored) else { return nil }
        return try bytes.withRawBytes { (bytes) throws(DatabaseError) in
            guard let record = StoredRecord(bytes) else {
                throw DatabaseError(.malformed, "a record is damaged")
            }
            return record.isTombstone ? nil : NewValue(record.value)
        }
    }
}
