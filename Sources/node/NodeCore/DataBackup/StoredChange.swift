// Changes as an engine's batch has them, for a backup.

import BackupCore
import KVBase
import QuorumCore
import ShardCore

extension ChangeList.Change {
    /// Creates the backup's change for a write to the engine key `storageKey`. `value` is the engine's new value; nil
    /// and a tombstone both mean that the key was deleted.
    public init(
        storageKey: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer?, _ sequencer: Sequencer
    ) {
        let table = storageKey.loadUnaligned(fromByteOffset: 4, as: UInt32.self)
        let body = value.map { UnsafeRawBufferPointer(rebasing: $0[Sequencer.byteCount...]) }
        self.init(
            table: TableID(UInt32(bigEndian: table)),
            key: UnsafeRawBufferPointer(
                rebasing: storageKey[StorageLayout.keyPrefixByteCount...]),
            sequencer: sequencer,
            record: body.flatMap { $0[0] & StorageLayout.tombstoneFlag == 0 ? $0 : nil })
    }
}

extension ChangeList {
    /// Appends a write to the engine key `storageKey` to the backup stream of a quorum replica. The replica's log, not
    /// the records' sequencers, orders the changes of a key, so `value` is stored whole, including its sequencer and
    /// tombstone flag.
    public mutating func append(
        storageKey: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer?,
        _ sequencer: Sequencer, inStream stream: GroupID
    ) {
        StreamKey.ofRecord(UnsafeRawBufferPointer(rebasing: storageKey[4...])).withUnsafeBytes {
            append(
                Change(
                    table: TableID(stream: stream), key: $0, sequencer: sequencer, record: value))
        }
    }
}

extension HeldRange {
    public var ownership: Ownership { Ownership(placement, policy) }

    /// Returns the change that records the quorum shard's agreed floor in the backup. The floor is the sequencer up to
    /// which tombstones may have been purged, and so may be missing from the backup.
    public func floorChange(at sequencer: Sequencer) -> RecordChange {
        var writer = ByteWriter()
        writer.write(core.agreed)
        return RecordChange(
            table: TableID(streamOf: core.id),
            key: StreamKey.ofFloor(shard.table, shard.range.start), sequencer: sequencer,
            record: writer.take())
    }
}

extension RecordChange {
    /// Creates the record to restore for a key of a quorum table, by merging its replicas' backed-up copies. `held` has
    /// each replica's record and tombstone purge floor. Returns nil if the merged record is absent or deleted, so that
    /// no read would have found it.
    public init?(
        restoring routedKey: Bytes, of table: TableID, _ conflicts: Conflicts,
        from held: [(record: Bytes?, floor: Sequencer)]
    ) throws(DatabaseError) {
        var whole = KeyState(record: nil, floor: .zero)
        for (bytes, floor) in held {
            var record: QuorumRecord?
            if let bytes {
                record = try bytes.withRawBytes { (bytes) throws(DatabaseError) -> QuorumRecord in
                    guard let stored = StoredRecord(bytes) else {
                        throw DatabaseError(.malformed, "the backup contains an invalid record")
                    }
                    return try QuorumRecord(stored, conflicts)
                }
            }
            whole.merge(KeyState(record: record, floor: floor))
        }
        guard let merged = whole.record, !merged.values.isEmpty else { return nil }
        self = try merged.withoutIssuers().withStored { sequencer, flags, value in
            RecordChange(
                table: table, key: routedKey, sequencer: sequencer, record: [flags] + Bytes(value))
        }
    }
}

extension QuorumRecord {
    /// Returns the record with the writer's node removed from each sequencer, if the table keeps conflicting values.
    /// Otherwise a node that owns both the original and the restored table, but lacks the record, would replace with
    /// its first put all values that it had once written.
    fileprivate func withoutIssuers() throws(DatabaseError) -> QuorumRecord {
        guard conflicts == .keep else { return self }
        var last = Sequencer.zero
        let values = values.map { value in
            var own = value.sequencer
            own.node = .none
            last = own > last ? own : Sequencer(time: last.time + 1, counter: 0, node: .none)
            return QuorumValue(sequencer: last, bytes: value.bytes)
        }
        // Build the record by decoding it, which also validates it.
        var writer = ByteWriter()
        writer.write(conflicts.rawValue)
        writer.write(list: [last]) { $0.write($1) }
        writer.write(list: values) { writer, value in
            writer.write(value.sequencer)
            writer.write(value.bytes)
        }
        return try ByteReader.decode(writer.take()) { (reader) throws(DatabaseError) in
            try QuorumRecord(from: &reader)
        }
    }
}
