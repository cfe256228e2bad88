// Remembers how far a leader has searched a shard for pages, so that the next attempt to split it continues there.

import KVBase
import ShardCore

public struct PageSearch: Sendable {
    /// The progress of the last search: in this epoch and term, `shard` has no collection page below the routed key
    /// `below`.
    private var searched: (shard: ShardID, epoch: Epoch, term: Term, below: Bytes)?

    public init() {}

    /// Returns the shard's keys that remain to be searched for pages. A new term starts over, as pages may have been
    /// added.
    public func remainingRange(of shard: ShardID, _ epoch: Epoch, in term: Term) -> KeyRange {
        var range = ReservedKey.range
        // Stored scripts do not prevent a split.
        range.start = ReservedKey.page(0, of: ReservedKey.scriptOwner + 1, slot: 0)
        if let searched, searched.shard == shard, searched.epoch == epoch, searched.term == term {
            range.start = searched.below
        }
        return range
    }

    public mutating func didSearch(_ shard: ShardID, _ epoch: Epoch, in term: Term, below: Bytes) {
        searched = (shard, epoch, term, below)
    }

    public mutating func didStagePage(in shard: ShardID) {
        if searched?.shard == shard { searched = nil }
    }
}
