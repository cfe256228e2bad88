// Checks the collections that the digest of a shard passes, in slices, on the same view of the engine.

import CollectionCore
import KVBase
import NodeCore
import ShardCore
import StorageAPI
import ValueCore

/// Checks the integrity of the collections that a shard's digest encounters, a few at a time.
struct CollectionScan: Sendable {
    /// A lookup costs at least as much as scanning this many bytes.
    private static let lookupBytesMin = 1 << 10

    private let store: StoreID
    private let owned: OwnedShard
    /// Collections that had expired by this time are skipped, since no command can read them.
    private let time: Timestamp
    private var pending: ArraySlice<(key: Bytes, value: NewValue)> = []
    private var check: CollectionCheck?
    private(set) var report = CollectionReport()

    init(of owned: OwnedShard, in store: StoreID, at time: Timestamp) {
        self.store = store
        self.owned = owned
        self.time = time
    }

    var hasPendingChecks: Bool { check != nil || !pending.isEmpty }

    /// Queues the check of the record, if it is a collection.
    mutating func add(_ record: StoredRecord, at routedKey: UnsafeRawBufferPointer) {
        guard record.value.kind.isCollection, record.isThere(at: time) else { return }
        let key = Bytes(routedKey.dropFirst(owned.partitioning.prefixByteCount))
        pending.append((key, NewValue(record.value)))
    }

    /// Continues the queued checks until they have read about `bytesMax` bytes. Returns the bytes read, counting at
    /// least `lookupBytesMin` for each page.
    mutating func advance(in view: any EngineReader, bytesMax: Int) throws(DatabaseError) -> Int {
        var byteCount = 0
        while byteCount < bytesMax {
            guard var current = check.take() ?? beginNextCheck(&byteCount) else { break }
            let key = current.key
            while current.verdict == nil, byteCount < bytesMax {
                try current.step { (id) throws(DatabaseError) in
                    let content = try page(id, of: key, in: view)
                    byteCount += max(content?.count ?? 0, Self.lookupBytesMin)
                    return content
                }
            }
            switch current.verdict {
            case nil: check = current
            case .intact: report.addIntact()
            case .damaged(let damage): report.add(.init(key, problem: damage.description))
            }
        }
        // A slice keeps the elements that were removed from its front.
        if pending.isEmpty { pending = [] }
        return byteCount
    }

    private mutating func beginNextCheck(_ byteCount: inout Int) -> CollectionCheck? {
        guard let (key, value) = pending.popFirst() else { return nil }
        byteCount += key.count + value.content.count
        return CollectionCheck(value, key: key)
    }

    private func page(_ id: PageID, of key: Bytes, in view: any EngineReader) throws(DatabaseError)
        -> Bytes?
    {
        let slot = owned.partitioning.usesSlots ? key.withUnsafeBytes(HashSlot.of) : 0
        let routedKey = ReservedKey.page(id.number, of: id.owner, slot: slot)
            .withUnsafeBytes(owned.partitioning.routedKey)
        // Commands cannot reach a page in another shard, even if this replica has it.
        guard owned.shard.range.contains(routedKey) else { return nil }
        return try view.value(of: StorageLayout.key(store, owned.shard.table, routedKey))?
            .withUnsafeBytes { bytes in
                StoredRecord(bytes).flatMap { $0.isTombstone ? nil : Bytes($0.value.content) }
            }
    }
}
