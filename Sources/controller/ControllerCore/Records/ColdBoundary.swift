import KVBase

/// Records how long two adjacent shards have been cold, that is, small and idle enough to merge. It is stored every few
/// minutes, so that the timer survives a failover. Times are wall-clock milliseconds since 1970.
struct ColdBoundary: Hashable, Sendable {
    /// The shard above the boundary. It is stored in the record's key, not in its value.
    var upper: ShardID
    var since: UInt64
    /// When both shards were last known to be cold.
    var seen: UInt64
    /// The value of `seen` when the boundary was last written to the metadata store, or 0 if it has not been written.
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
