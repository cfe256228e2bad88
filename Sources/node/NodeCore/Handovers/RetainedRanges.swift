// The records that a disk keeps of ranges that have left a group (docs/internals/migration.md#retained-ranges).

import KVBase
import ShardCore

/// The key ranges whose records a store still holds, although its group has given them up. They are not part of the
/// replicated state, and may be outdated. Only an unsafe quorum recovery uses them.
///
/// Invariant: the ranges overlap neither each other nor a shard of the store's `GroupState`.
public struct RetainedRanges: Hashable, Sendable {
    /// The ranges, each with the epoch at which the store last had it. They have no shard ID, because the group may
    /// still use that ID for another part of the shard.
    public private(set) var parts: [OwnedShard] = []

    public init() {}

    public var isEmpty: Bool { parts.isEmpty }

    /// Adds a shard of which the store has all records.
    public mutating func insert(_ held: OwnedShard) {
        var shard = held.shard
        shard.id = .none
        remove(shard)
        parts.append(OwnedShard(shard: shard, partitioning: held.partitioning))
    }

    /// Removes the keys of `shard`, and returns the parts that were removed.
    @discardableResult
    public mutating func remove(_ shard: Shard) -> [OwnedShard] {
        var (kept, removed): ([OwnedShard], [OwnedShard]) = ([], [])
        for var part in parts {
            let range = part.shard.range
            guard part.shard.table == shard.table, range.overlaps(shard.range) else {
                kept.append(part)
                continue
            }
            part.shard.range = range.intersection(shard.range)
            removed.append(part)
            for rest in range.without([shard.range]) {
                part.shard.range = rest
                kept.append(part)
            }
        }
        parts = kept
        return removed
    }

    /// Removes and returns the parts for which `neighbour`, the state of another replica on the disk, has newer records.
    public mutating func remove(replacedIn neighbour: GroupState) -> [OwnedShard] {
        var removed: [OwnedShard] = []
        for held in neighbour.shards.elements where held.phase == .owned {
            var rest = self
            let overlap = rest.remove(held.shard)
            // A neighbour that is behind may own the keys from an earlier stay.
            guard overlap.allSatisfy({ $0.shard.epoch < held.shard.epoch }) else { continue }
            self = rest
            removed += overlap
        }
        return removed
    }

    /// Whether all keys of `shard` are retained, at its epoch or an earlier one.
    public func covers(_ shard: Shard) -> Bool {
        let usable = parts.filter { $0.shard.table == shard.table && $0.shard.epoch <= shard.epoch }
        return shard.range.without(usable.map(\.shard.range)).isEmpty
    }

    /// The ranges as a reconciliation sees them: complete copies that serve no client.
    public var inventories: [ShardInventory] {
        parts.map {
            ShardInventory(
                shard: $0.shard, partitioning: $0.partitioning,
                ownership: .fenced(to: .none, isWhole: true))
        }
    }

    public var encoded: Bytes {
        var writer = ByteWriter()
        for part in parts { part.encode(into: &writer) }
        return writer.bytes
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        while !reader.isAtEnd { parts.append(try OwnedShard(from: &reader)) }
    }
}

/// Decides when to delete retained ranges that no replica on the disk has replaced. A node does not know which group
/// owns a range, so it concludes that the range has gone elsewhere once all those replicas are up to date without it.
public struct RetentionClock: Sendable {
    /// How long the replicas must stay up to date. A group that was recovered from quorum loss is up to date at once,
    /// and the reconciliation needs this time to find the ranges.
    public static let patience = Nanoseconds.seconds(300)

    private var upToDateSince: Instant?

    public init() {}

    /// Records whether all replicas on the disk are up to date, and returns whether the ranges may be deleted.
    public mutating func observe(isUpToDate: Bool, at now: Instant) -> Bool {
        upToDateSince = isUpToDate ? upToDateSince ?? now : nil
        return upToDateSince.map { now - $0 >= Self.patience } ?? false
    }
}
