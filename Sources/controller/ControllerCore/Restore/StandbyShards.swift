// The shards that a standby controller decodes in advance, since they are the slowest part of the
// metadata to read at a failover.

import KVBase
import ShardCore

/// All shards as of one revision of the metadata store. Copies are cheap, because they share unchanged storage.
public struct StandbyShards: Sendable {
    public static var prefix: Bytes { StoreKey.shardPrefix }

    public private(set) var revision: Revision
    private(set) var shards = SortedRecords<ShardID, Shard>()
    /// The number of shards in each group. Its iteration order is never used.
    private(set) var counts: [GroupID: Int] = [:]

    /// Creates an empty set of shards at `revision`, to be filled with `load`.
    public init(revision: Revision) { self.revision = revision }

    /// Decodes a shard's metadata record, as read at `revision`, and adds the shard.
    public mutating func load(_ record: MetadataRecord) throws(DatabaseError) {
        try set(record.value)
    }

    /// Applies the shard changes in a metadata event, and advances `revision`. Ignores an event that is not newer than
    /// `revision`.
    public mutating func apply(_ event: MetadataEvent) throws(DatabaseError) {
        guard event.revision > revision else { return }
        revision = event.revision
        for change in event.changes where change.key.starts(with: StoreKey.shardPrefix) {
            switch change {
            case .put(_, let value, _): try set(value)
            case .delete(let key):
                if let old = shards.remove(ShardID(StoreKey.number(of: key))) {
                    counts[old.group, default: 0] -= 1
                }
            }
        }
    }

    private mutating func set(_ value: Bytes) throws(DatabaseError) {
        let shard = try ByteReader.decode(value, Shard.init(from:))
        if let old = shards[shard.id] { counts[old.group, default: 0] -= 1 }
        shards.set(shard, for: shard.id)
        counts[shard.group, default: 0] += 1
    }
}
