import KVBase

/// Identifies a table's records in the data backup as of a recovery point. It names no backup objects: a restore finds
/// the objects that contain the records, and any choice of objects yields the same records.
public struct ArchivedRecords: Hashable, Sendable {
    /// The cluster that wrote the backup.
    public var cluster: UInt64
    /// The table's id in that cluster.
    public var table: TableID
    /// The recovery point. For each key, the highest version up to this one is restored.
    public var recoveryPoint: Sequencer
    /// The range of user keys to restore. Only HASH tables need this, since a RANGE shard has its
    /// own bounds.
    public var keys: KeyRange

    public init(cluster: UInt64, table: TableID, recoveryPoint: Sequencer, keys: KeyRange = .all) {
        self.cluster = cluster
        self.table = table
        self.recoveryPoint = recoveryPoint
        self.keys = keys
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(cluster)
        writer.write(table)
        writer.write(recoveryPoint)
        writer.write(keys)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        cluster = try reader.readUInt64()
        table = try reader.read()
        recoveryPoint = try reader.readSequencer()
        keys = try reader.readKeyRange()
    }
}
