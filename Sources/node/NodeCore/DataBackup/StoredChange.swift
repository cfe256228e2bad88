// Changes as an engine's batch has them, for a backup.

import BackupCore
import KVBase
import QuorumCore
import ShardCore

extension ChangeList.Change {
    /// `value`: as the engine has it under `storageKey`, nil when it was deleted. A tombstone says the same.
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
    /// The same in the stream of a replica without a leader. Its log orders what comes to a key, whatever sequencers the records
    /// have: so these are part of what is stored, as tombstones are.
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

    /// Its agreed floor as its replica's stream has it. Pages lack the tombstones up to there.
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
    /// What a restored quorum table gets of a key; nil: no read found it. `held`: of each replica
    /// the record as its stream has it, and its agreed floor.
    public init?(
        restoring routedKey: Bytes, of table: TableID, _ conflicts: Conflicts,
        from held: [(record: Bytes?, floor: Sequencer)]
    ) throws(DatabaseError) {
        var whole = Holding(record: nil, floor: .zero)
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
            whole.merge(Holding(record: record, floor: floor))
        }
        guard let merged = whole.record, !merged.values.isEmpty else { return nil }
        self = try merged.withoutIssuers().withStored { sequencer, flags, value in
            RecordChange(
                table: table, key: routedKey, sequencer: sequencer, record: [flags] + Bytes(value))
        }
    }
}

extension QuorumRecord {
    /// Values are kept without their writer. The restored table may have the same owners, of which one may be away and lack the record:
    /// its first put would claim to know, and so replace, all values that it had issued for the other table.
    fileprivate func withoutIssuers() throws(DatabaseError) -> QuorumRecord {
        guard conflicts == .keep else { return self }
        var last = Sequencer.zero
        let values = values.map { value in
            var own = value.sequencer
            own.node = .none
            last = own > last ? own : Sequencer(time: last.time + 1, counter: 0, node: .none)
            return QuorumValue(sequencer: last, bytes: value.bytes)
        }
        // By its form, which is checked as it is read.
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
