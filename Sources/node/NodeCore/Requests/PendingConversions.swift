// Shards that may still wait for the fields of an inline hash.

import KVBase

/// Tracks which shards may still await the fields of an inline hash that is being converted to a table. Such a shard is
/// created empty, and a later log entry moves the fields into it. A stale read between the two entries would report
/// fields as missing that are much older than the replica's state.
public struct PendingConversions: Sendable {
    /// The shards that were seen to have records.
    private var filled: Set<ShardID> = []

    public init() {}

    /// Whether the shard may still await a hash's fields. `isConvertedHash` is nil if the table is not known.
    public func mayInclude(_ shard: ShardID, range: KeyRange, isConvertedHash: Bool?) -> Bool {
        range == .all && !filled.contains(shard) && isConvertedHash != false
    }

    /// Records that the shard is not empty. The set is cleared beyond twice the group's `shardCount`, to bound memory.
    public mutating func didFindRecords(in shard: ShardID, shardCount: Int) {
        if filled.count > 2 * shardCount { filled = [] }
        filled.insert(shard)
    }
}
