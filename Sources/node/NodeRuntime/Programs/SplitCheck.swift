// Refuses to split a shard that has pages of collections.
//
// Pages must stay in the shard of their key. Sharded databases ensure that by their slots, but `_keys` can be split
// anywhere. Programs wait behind a split, so none can add pages after the check.

import KVBase
import LeaderCommands
import NodeCore
import ReplicationCore
import ShardCore

/// Searches a shard for pages of collections before it is split. Each replica has one, owned by the loop.
final class SplitCheck {
    /// The time limit of one attempt. Passing deleted pages can take longer, so the next attempt continues.
    private static let timeMax = Nanoseconds.milliseconds(10)

    private var search = PageSearch()

    func didStagePage(in shard: ShardID) { search.didStagePage(in: shard) }

    /// Throws if the shard must not be split because it has or may get pages of collections, or if that is not known
    /// yet. Only a RANGE shard that covers its whole table is checked. `unapplied` holds programs' unapplied effects,
    /// or is nil if they are unknown.
    func check(_ shard: ShardID, of replica: RaftDriver, unapplied: UnappliedEffects?)
        throws(DatabaseError)
    {
        guard let owned = replica.store.state.shards[shard], owned.partitioning == .range,
            owned.shard.range == .all
        else { return }
        guard let unapplied else {
            throw DatabaseError(.unavailable, "other commands are in progress; try again")
        }
        guard !unapplied.hasPages(of: owned.shard.table),
            try !hasStoredPages(owned, of: replica)
        else {
            throw DatabaseError(
                .refused,
                "the table holds large hashes, lists, sets, sorted sets or streams, which must stay"
                    + " in one shard with their keys: move it whole, or use a sharded database")
        }
    }

    private func hasStoredPages(_ owned: OwnedShard, of replica: RaftDriver)
        throws(DatabaseError) -> Bool
    {
        let (shard, term) = (owned.shard, replica.core.term)
        let end = replica.context.now + Self.timeMax
        repeat {
            let range = search.remainingRange(of: shard.id, shard.epoch, in: term)
            let (keys, next) = try replica.store.pageKeys(in: range, of: owned, countMax: 1)
            guard keys.isEmpty, let next else { return !keys.isEmpty }
            search.didSearch(shard.id, shard.epoch, in: term, below: next)
        } while replica.context.now <= end
        throw DatabaseError(.unavailable, "still searching the table for collections; try again")
    }
}
