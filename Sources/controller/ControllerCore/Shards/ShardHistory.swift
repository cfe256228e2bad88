// A shard's history, which keeps rules from undoing each other. It is stored at the end of each
// shard operation, so that it survives a failover.

import KVBase

/// What operations last did to a shard. Times are in milliseconds since 1970, or 0 for never.
struct ShardHistory: Hashable, Sendable {
    /// The shard that this history describes. Its ID is stored in the record's key, not in its value.
    var shard: ShardID
    /// Whether a split created the shard. Rules never merge a table's initial shards.
    var isCut = false
    var cutAt: UInt64 = 0
    var joinedAt: UInt64 = 0
    var movedAt: UInt64 = 0
    /// The group in which the shard was before rules moved it away, or `.none` if it is still where its creation or an
    /// operator put it.
    var home = GroupID.none
    /// Whether the controller, not an operator, chose the split that created the shard.
    var isCutAutomatically = false

    var lastChange: UInt64 { max(cutAt, joinedAt, movedAt) }

    init(_ shard: ShardID) { self.shard = shard }

    func encode(into writer: inout ByteWriter) {
        writer.write(isCut)
        writer.write(cutAt)
        writer.write(joinedAt)
        writer.write(movedAt)
        if home != .none || isCutAutomatically { writer.write(home) }
        if isCutAutomatically { writer.write(true) }
    }

    init(_ shard: ShardID, from reader: inout ByteReader) throws(DatabaseError) {
        self.shard = shard
        isCut = try reader.readBool()
        cutAt = try reader.readUInt64()
        joinedAt = try reader.readUInt64()
        movedAt = try reader.readUInt64()
        if !reader.isAtEnd { home = try reader.read() }
        if !reader.isAtEnd { isCutAutomatically = try reader.readBool() }
    }
}

extension ClusterRecords {
    /// Returns whether at least `time` has passed since `at`, in milliseconds since 1970. Returns true if `at` is 0,
    /// which means never, and otherwise false while the wall clock is unknown. A time equally far in the future also
    /// counts, since the clock was then set back.
    func isPast(_ at: UInt64, by time: Nanoseconds, now: Instant) -> Bool {
        if at == 0 { return true }
        guard clock != nil else { return false }
        let present = wallClock(now)
        return max(present, at) - min(present, at) >= time.count / 1_000_000
    }
}
