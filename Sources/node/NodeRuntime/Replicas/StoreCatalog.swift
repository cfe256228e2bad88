import KVBase
import NodeCore
import ShardCore
import StorageAPI

/// Reads an engine's catalog of replicas, stores and tombstones.
struct StoreCatalog {
    let engine: any StorageEngine

    /// Returns the replicas in the catalog with their stores; nil if any entry is malformed.
    func replicas() throws(DatabaseError) -> [(group: GroupID, replica: ReplicaID, store: StoreID)]?
    {
        var entries: [(GroupID, ReplicaID, StoreID)] = []
        var isDamaged = false
        try engine.scan(StorageLayout.catalogRange) { key, value in
            guard let (group, replica) = StorageLayout.parseCatalogKey(key), value.count == 4 else {
                isDamaged = true
                return false
            }
            entries.append(
                (group, replica, StoreID(UInt32(bigEndian: value.loadUnaligned(as: UInt32.self)))))
            return true
        }
        return isDamaged ? nil : entries
    }

    /// The stores that have any keys in the engine.
    func stores() throws(DatabaseError) -> [StoreID] {
        var stores: [StoreID] = []
        var next = StoreID(1)
        while true {
            var found: StoreID?
            let rest = KeyRange(start: StorageLayout.range(next).start, end: nil)
            try engine.scan(rest) { key, _ in
                found = StorageLayout.store(of: key)
                return false
            }
            guard let store = found, store.rawValue < .max else { return stores }
            stores.append(store)
            next = StoreID(store.rawValue + 1)
        }
    }

    func clear(_ stores: [StoreID]) throws(DatabaseError) {
        guard !stores.isEmpty else { return }
        var batch = EngineBatch()
        for store in stores { batch.delete(StorageLayout.range(store)) }
        try engine.apply(batch)
    }

    // MARK: Removed replicas

    func hasTombstone(_ group: GroupID, _ replica: ReplicaID) -> Bool {
        (try? engine.value(of: StorageLayout.tombstoneKey(group, replica))) ?? nil != nil
    }

    /// The removed replicas that still have records to delete.
    func removed() throws(DatabaseError) -> [(GroupID, ReplicaID, garbage: [KeyRange])] {
        var found: [(GroupID, ReplicaID, Bytes)] = []
        try engine.scan(StorageLayout.tombstoneRange) { key, value in
            if let (group, replica) = StorageLayout.parseCatalogKey(key) {
                found.append((group, replica, Bytes(value)))
            }
            return true
        }
        var removed: [(GroupID, ReplicaID, [KeyRange])] = []
        for (group, replica, value) in found {
            let garbage = try ByteReader.decode(value) { (reader) throws(DatabaseError) in
                try reader.readRanges()
            }
            if !garbage.isEmpty { removed.append((group, replica, garbage)) }
        }
        return removed
    }
}

/// A replica that was removed from this node. It writes the replica's tombstone, and deletes its records piece by
/// piece.
final class RemovedReplica {
    let disk: Disk
    let group: GroupID
    let replica: ReplicaID
    let engineKind: EngineKind
    private(set) var garbage: [KeyRange]

    var engine: any StorageEngine { disk.engine(engineKind) }

    init(
        disk: Disk, engineKind: EngineKind, group: GroupID, replica: ReplicaID,
        garbage: [KeyRange]
    ) {
        self.disk = disk
        self.engineKind = engineKind
        self.group = group
        self.replica = replica
        self.garbage = garbage
    }

    /// Replaces the replica's catalog entry with a tombstone that lists the key ranges still to be deleted.
    func writeTombstone() throws(DatabaseError) {
        var batch = EngineBatch()
        batch.delete(StorageLayout.catalogKey(group, replica))
        batch.delete(StorageLayout.owedKey(group, replica))
        putTombstone(leaving: garbage, in: &batch)
        // The tombstone's checkpoint may lack the space to write the replica's unflushed records first.
        if disk.isSpent, engineKind == .lsm {
            for range in garbage { batch.delete(range) }
        }
        try engine.apply(batch)
    }

    /// Deletes the first range in `garbage`: all of it in the LSM engine, otherwise a bounded part. Returns the range
    /// once it is completely deleted; nil if a part remains or there is no garbage.
    func collectGarbage() throws(DatabaseError) -> KeyRange? {
        guard let first = garbage.first else { return nil }
        let piece = engineKind == .lsm ? first : try engine.firstPiece(of: first)
        var rest = garbage
        if piece == first { rest.removeFirst() } else { rest[0].start = piece.end ?? first.start }
        var batch = EngineBatch()
        batch.delete(piece)
        if piece == first { putTombstone(leaving: rest, in: &batch) }
        try engine.apply(batch)
        garbage = rest
        return piece == first ? piece : nil
    }

    private func putTombstone(leaving garbage: [KeyRange], in batch: inout EngineBatch) {
        var writer = ByteWriter()
        writer.write(ranges: garbage)
        batch.put(StorageLayout.tombstoneKey(group, replica), writer.bytes)
    }
}
