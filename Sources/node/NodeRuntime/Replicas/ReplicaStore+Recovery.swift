// Reads and writes the store metadata that a restart needs.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI

extension ReplicaStore {
    /// Loads a store's state from the engine at startup. Nil if the engine lacks it.
    convenience init?(
        _ group: GroupID, _ replica: ReplicaID, recovering id: StoreID,
        in engine: RemappedEngine, _ engineKind: EngineKind, changes: EngineChanges
    ) throws(DatabaseError) {
        guard let applied = try engine.value(of: StorageLayout.appliedKey(id)),
            let state = try engine.value(of: StorageLayout.stateKey(id)),
            let garbage = try engine.value(of: StorageLayout.garbageKey(id))
        else { return nil }
        let (position, floor, time) = try StorageLayout.decodeApplied(applied)
        var contents = StoreContents(
            id: id,
            state: try ByteReader.decode(state) { (reader) throws(DatabaseError) in
                try GroupState(from: &reader, applied: position, floor: floor, time: time)
            })
        if let cursors = try engine.value(of: StorageLayout.cursorsKey(id)) {
            try ByteReader.decode(cursors) { (reader) throws(DatabaseError) in
                try contents.state.mergeCursors(from: &reader)
            }
        }
        contents.garbage = try ByteReader.decode(garbage) { (reader) throws(DatabaseError) in
            try reader.readRanges()
        }
        if let sweeps = try engine.value(of: StorageLayout.sweepKey(id)) {
            contents.sweeps = try ByteReader.decode(sweeps) { (reader) throws(DatabaseError) in
                try reader.readRanges()
            }
        }
        if let hints = try engine.value(of: StorageLayout.importHintsKey(id)) {
            contents.importHints = try ByteReader.decode(hints) { (reader) throws(DatabaseError) in
                try ImportHints(from: &reader)
            }
        }
        if let retained = try engine.value(of: StorageLayout.retainedKey(id)) {
            contents.retained = try ByteReader.decode(retained) { (reader) throws(DatabaseError) in
                try RetainedRanges(from: &reader)
            }
        }
        contents.isSuspect = try engine.value(of: StorageLayout.suspectKey(id)) != nil
        self.init(
            group, replica, contents, in: engine, engineKind, changes: changes,
            ranges: try RangeStore.recover(id, in: engine))
        journal = try ChangeJournal(recovering: id, at: position.index, in: engine)
    }

    /// The log position of the snapshot from which the store was created; index 0 if there was none. Nil for a store
    /// made by release 0.1, which did not record it.
    func snapshotPosition() throws(DatabaseError) -> LogPosition? {
        try position(StorageLayout.snapshotKey(id))
    }

    func recordSnapshot(at position: LogPosition) throws(DatabaseError) {
        try store(position, at: StorageLayout.snapshotKey(id))
    }

    /// Reads the stored position at which the replica's log ended before it was lost (`RestoredState.owed`), if any.
    func owedPosition() throws(DatabaseError) -> LogPosition? {
        try position(StorageLayout.owedKey(group, replica))
    }

    func recordOwed(_ position: LogPosition) throws(DatabaseError) {
        try store(position, at: StorageLayout.owedKey(group, replica))
    }

    private func position(_ key: Bytes) throws(DatabaseError) -> LogPosition? {
        guard let bytes = try engine.value(of: key) else { return nil }
        return try StorageLayout.decodePosition(bytes)
    }

    private func store(_ position: LogPosition, at key: Bytes) throws(DatabaseError) {
        var batch = EngineBatch()
        batch.put(key, StorageLayout.encode(position))
        try engine.apply(batch)
    }
}
