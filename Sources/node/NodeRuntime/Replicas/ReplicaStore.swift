import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI

/// A replica's stored metadata: everything in its store except the records.
struct StoreContents {
    /// The store's id. A snapshot is received into a new store, which then replaces this one.
    var id: StoreID
    var state: GroupState
    /// The key ranges whose records are still to be deleted, oldest first.
    var garbage: [KeyRange] = []
    /// The key ranges whose tombstones, left by shard copies, are still to be deleted.
    var sweeps: [KeyRange] = []
    /// Whether the records may differ from those of the other replicas, after an unsafe quorum recovery.
    var isSuspect = false
    /// What is known about the shard copies into this store that lets them skip work.
    var importHints = ImportHints()
    var retained = RetainedRanges()
}

/// The records of one replica and the state of its group. No other type writes to them. Its properties reflect what the
/// engine holds: changes collect in `changes`, and become visible with `commit`.
///
/// The store makes no callbacks: all outcomes are returned to the caller. It is a class, because a read that lends
/// the engine's bytes would otherwise copy the whole store value.
final class ReplicaStore {
    let group: GroupID
    let replica: ReplicaID
    let engine: RemappedEngine
    let engineKind: EngineKind
    let changes: EngineChanges
    @exclusivity(unchecked) private(set) var contents: StoreContents
    /// Shards that are being copied here.
    private(set) var imports: [ShardID]
    /// Shards with a large commit under way.
    private(set) var lockedShards: [ShardID]
    /// The cached value of `state.byteCount`.
    private(set) var stateBytes: Int
    /// The state of the replica's quorum table ranges; nil unless the replica belongs to a quorum table.
    let ranges: RangeStore?
    /// The journal of changed keys, kept while another replica pulls a snapshot.
    @exclusivity(unchecked) var journal: ChangeJournal?
    /// Whether `install` has switched to another store, and the switch is not durable yet.
    @exclusivity(unchecked) var isSwitching = false
    @exclusivity(unchecked) var absenceWatches = AbsenceWatches()
    @exclusivity(unchecked) var awaitedKeys = AwaitedKeys()
    var sizes = StoreSizes()
    /// What the page sweep has to do in each shard of a Redis database; empty unless the replica leads.
    var pageBacklogs = PageBacklogs()
    /// The store from which the open batch takes retained records, and the ranges that it retains afterwards.
    @exclusivity(unchecked) var giver: (store: ReplicaStore, retained: RetainedRanges)?

    /// Wraps a store that exists in the engine, or that `create` is about to write. It does not access the engine.
    init(
        _ group: GroupID, _ replica: ReplicaID, _ contents: StoreContents,
        in engine: RemappedEngine, _ engineKind: EngineKind, changes: EngineChanges,
        ranges: RangeStore? = nil
    ) {
        self.ranges = ranges
        self.group = group
        self.replica = replica
        self.contents = contents
        self.engine = engine
        self.engineKind = engineKind
        self.changes = changes
        imports = contents.state.imports
        lockedShards = contents.state.lockedShards
        stateBytes = contents.state.byteCount
    }

    var id: StoreID { contents.id }
    var state: GroupState { contents.state }
    var garbage: [KeyRange] { contents.garbage }
    var sweeps: [KeyRange] { contents.sweeps }
    var isSuspect: Bool { contents.isSuspect }
    var retained: RetainedRanges { contents.retained }
    /// Whether the replica is a member of a Raft group. False for a replica of a quorum table (`RangeStore`), which is
    /// the only member and the leader of its own log.
    var isRaftGroup: Bool { ranges == nil }

    /// The estimated bytes of the store's records in the engine's files, including obsolete records; nil if the engine
    /// cannot tell.
    var estimatedDiskBytes: UInt64? {
        engine.estimatedBytes(in: [StorageLayout.records(id)])?.first
    }

    // MARK: Reading

    /// A reused buffer that holds the storage key most recently built, for example by `locate`.
    var key: StorageKey { changes.key }

    /// Returns the shard that holds the operation's key, and sets `self.key` to its storage key.
    func locate(_ operation: ClientOperation) throws(DatabaseError) -> OwnedShard {
        try locate(operation.shard, operation.epoch, operation.key)
    }

    func locate(
        _ shard: ShardID, _ epoch: Epoch, _ bytes: UnsafeRawBufferPointer
    ) throws(DatabaseError) -> OwnedShard {
        let owned = try contents.state.shards.owned(shard, epoch)
        try key.set(contents.id, owned, bytes)
        return owned
    }

    func version(of key: UnsafeRawBufferPointer) throws(DatabaseError) -> RecordVersion? {
        try engine.get(key) { $0.flatMap { StoredRecord($0) }?.version }
    }

    // MARK: Writing

    /// Opens a batch. Writes go to `changes`, and take effect only with `commit`.
    func begin() {
        changes.begin(contents)
        giver = nil
        ranges?.beginBatch()
    }

    /// Writes `changes` to the engine in one batch, and updates the store's properties. If that fails, the store is
    /// unchanged. The ranges in `carried`, whose keys have no store ID, move from this store into the one that the
    /// batch installs.
    func commit(carrying carried: [KeyRange] = []) throws(DatabaseError) {
        let next = changes.contents
        if let journal, next.state.applied != contents.state.applied, !changes.entersCatalog {
            journal.append(to: changes, after: contents.state.applied)
        }
        if next.state.applied != contents.state.applied || changes.entersCatalog {
            changes.batch.put(
                StorageLayout.appliedKey(next.id),
                StorageLayout.encodeApplied(
                    next.state.applied, floor: next.state.floor, time: next.state.loggedTime))
        }
        if changes.entersCatalog {
            changes.batch.put(
                StorageLayout.catalogKey(group, replica),
                withUnsafeBytes(of: next.id.rawValue.bigEndian) { Bytes($0) })
        }
        if changes.changedState {
            put(StorageLayout.stateKey(next.id)) { next.state.encode(into: &$0) }
            put(StorageLayout.garbageKey(next.id)) { $0.write(ranges: next.garbage) }
            if next.isSuspect {
                changes.batch.put(StorageLayout.suspectKey(next.id), [])
            } else if contents.isSuspect {
                changes.batch.delete(StorageLayout.suspectKey(next.id))
            }
            let hints = next.importHints.stored
            if !hints.isEmpty {
                changes.batch.put(StorageLayout.importHintsKey(next.id), hints)
            } else if !contents.importHints.stored.isEmpty {
                changes.batch.delete(StorageLayout.importHintsKey(next.id))
            }
            if !next.retained.isEmpty || !retained.isEmpty { put(next.retained, of: next.id) }
        } else if changes.movedCursor {
            put(StorageLayout.cursorsKey(next.id)) { next.state.encodeCursors(into: &$0) }
        }
        if changes.changedState || changes.changedSweeps {
            put(StorageLayout.sweepKey(next.id)) { $0.write(ranges: next.sweeps) }
        }
        ranges?.endBatch(&changes.batch)
        for (key, value) in changes.marks {
            if let value { changes.batch.put(key, value) } else { changes.batch.delete(key) }
        }
        if !pageBacklogs.isEmpty { queueDroppedCollections() }
        if let giver { put(giver.retained, of: giver.store.id) }
        if let exchange = changes.exchange {
            try engine.apply(changes.batch, then: [exchange])
        } else if !carried.isEmpty {
            let stores = (id, next.id)
            try engine.apply(changes.batch, then: carried.map { .init(range: $0, stores: stores) })
        } else if !changes.batch.isEmpty {
            try engine.apply(changes.batch)
        }
        if let taken = giver.take() { taken.store.contents.retained = taken.retained }
        ranges?.didCommit()
        sizes.record(changes)
        contents = next
        guard changes.changedState else { return }
        imports = next.state.imports
        lockedShards = next.state.lockedShards
        stateBytes = next.state.byteCount
    }

    private func put(_ key: Bytes, _ encode: (inout ByteWriter) -> Void) {
        var writer = ByteWriter()
        encode(&writer)
        changes.batch.put(key, writer.bytes)
    }

    private func put(_ retained: RetainedRanges, of store: StoreID) {
        let key = StorageLayout.retainedKey(store)
        if retained.isEmpty {
            changes.batch.delete(key)
        } else {
            changes.batch.put(key, retained.encoded)
        }
    }

    // MARK: Creating and replacing

    /// Writes a new replica's state and catalog entry. Whatever an unfinished earlier use left in the store is deleted.
    func create() throws(DatabaseError) {
        begin()
        changes.batch.delete(StorageLayout.range(id))
        if ranges != nil { changes.batch.put(StorageLayout.rangesKey(id), []) }
        enterCatalog(after: LogPosition())
        try commit()
    }

    /// Switches to the store of a completely received snapshot. The old store's records become garbage, except for the
    /// records of `frozen`, a shard that is being handed over to another group, and those of `retained`.
    func install(
        _ snapshot: StoreContents, keeping frozen: Shard? = nil,
        retaining retained: RetainedRanges = RetainedRanges()
    ) throws(DatabaseError) {
        // The snapshot may contain writes that the watches have not seen.
        absenceWatches = AbsenceWatches()
        begin()
        changes.contents = snapshot
        changes.contents.garbage = garbage + [StorageLayout.range(id)] + snapshot.garbage
        // The position is recorded in case the process ends before the log records the snapshot.
        enterCatalog(after: snapshot.state.applied)
        changes.contents.retained = retained
        var kept = retained.parts.map(\.shard)
        if let frozen {
            markFrozen(frozen)
            kept.append(frozen)
        }
        try commit(carrying: kept.map { StorageLayout.range(id, $0.table, $0.range).withoutStore })
        journal = nil
    }

    /// Makes the batch write the catalog entry, and the position of the store's initial snapshot (index 0 for none).
    private func enterCatalog(after snapshot: LogPosition) {
        changes.changedState = true
        changes.entersCatalog = true
        changes.batch.put(
            StorageLayout.snapshotKey(changes.contents.id), StorageLayout.encode(snapshot))
    }

    /// Schedules the deletion of the store `id`, which holds an unwanted snapshot. If the process ends before the
    /// garbage list is written, the next start deletes the store, since it belongs to no replica.
    func discard(_ id: StoreID) { contents.garbage.append(StorageLayout.range(id)) }
}

extension GroupState {
    fileprivate var imports: [ShardID] {
        shards.elements.filter(\.isImporting).map(\.shard.id)
    }

    fileprivate var lockedShards: [ShardID] {
        shards.elements.filter(\.isLocked).map(\.shard.id)
    }
}

extension StorageKey {
    /// Builds the storage key of a record. Throws if the key is outside the shard's range.
    func set(
        _ store: StoreID, _ owned: OwnedShard, _ key: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        set(store, owned.shard.table, owned.partitioning, key: key)
        guard owned.shard.range.contains(routedKey) else {
            throw DatabaseError(
                .staleEpoch, "misrouted request: the key is not in shard \(owned.shard.id)")
        }
    }
}

extension Bytes {
    /// Decodes these bytes as a `ClientOperation` and passes it to `body`, which must not keep it. Throws if the bytes
    /// are malformed.
    func withOperation<Result>(_ body: (ClientOperation) throws(DatabaseError) -> Result)
        throws(DatabaseError) -> Result
    {
        try withRawBytes { (bytes) throws(DatabaseError) in
            var reader = ByteReader(bytes)
            return try body(ClientOperation(from: &reader))
        }
    }
}

extension ByteWriter {
    mutating func write(ranges: [KeyRange]) {
        write(list: ranges) { writer, range in writer.write(range) }
    }
}

extension ByteReader {
    mutating func readRanges() throws(DatabaseError) -> [KeyRange] {
        try readList(elementBytesMin: 5) { (reader) throws(DatabaseError) in
            try reader.readKeyRange()
        }
    }
}
