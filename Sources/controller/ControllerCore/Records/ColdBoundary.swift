import KVBase

/// The boundary between two cold shards. Stored every few minutes, so that the timer survives a
/// failover. Times are wall-clock milliseconds since 1970.
struct ColdBoundary: Hashable, Sendable {
    /// The shard above the boundary. It is stored in the record's key, not in its value.
    var upper: ShardID
    var since: UInt64
    /// When both shards were last known to be cold.
    var seen: UInt64
    /// The stored value of `seen`, or 0 if the boundary is not stored.
    var stored: UInt64 = 0

    func encode(into writer: inout ByteWriter) {
        writer.write(since)
        writer.write(seen)
    }

    init(_ upper: ShardID, since: UInt64) {
        self.upper = upper
        self.since = since
        seen = since
    }

    init(_ upper: ShardID, from reader: inout ByteReader) throws(DatabaseError) {
        self.upper = upper
        since = try reader.readUInt64()
        seen = try reader.readUInt64()
        stored = seen
    }
}
