import KVBase

/// The progress of a quorum shard's restore. All records below `cursor` are on a write quorum. It
/// describes the shard, not the owner that stores it, so any one owner's copy is enough to resume.
/// Owner changes preserve it, as they preserve acknowledged writes.
public struct QuorumRestoreProgress: Hashable, Sendable {
    /// The routed key at which the restore continues.
    public var cursor: Bytes
    /// The number of records below the cursor.
    public var records: UInt64
    public var bytes: UInt64

    public init(cursor: Bytes, records: UInt64, bytes: UInt64) {
        self.cursor = cursor
        self.records = records
        self.bytes = bytes
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(cursor)
        writer.write(records)
        writer.write(bytes)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        cursor = try reader.readBytes()
        records = try reader.readUInt64()
        bytes = try reader.readUInt64()
    }
}
