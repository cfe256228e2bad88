import KVBase
import ShardCore

/// Updates the `ShardHistory` of each shard that an operation has split, moved or merged.
enum ShardHistories {
    /// Updates the history of each shard that the finished operation split, moved or merged, and adds the records to
    /// `transaction`, which stores the operation's end. Does nothing for an unfinished operation or a mere proposal.
    static func record(
        _ record: OperationRecord, in transaction: inout MetadataTransaction,
        _ cluster: inout ClusterRecords
    ) {
        // A mere proposal changed nothing.
        guard record.isFinished, let work = record.work,
            cluster.operations[record.id]?.record.step != .proposed
        else { return }
        let at = max(1, cluster.wallClock(cluster.now))
        let isDone = record.step == .done
        // A merge that was cancelled too late has moved the neighbour, but has not merged it.
        let isJoined = isDone && work.neighbour != .none && !record.isCancelled
        let inherited = cluster.histories[work.shard]?.home ?? .none
        // The transaction that ends a split may be the one that makes the upper shard.
        if work.cut != nil, isDone || cluster.shards[work.upper] != nil {
            update(work.shard, in: &transaction, &cluster) { $0.cutAt = at }
            update(
                work.upper, madeNow: work.moving == .none ? work.upper : .none, in: &transaction,
                &cluster
            ) {
                history in
                history.isCut = true
                history.isCutAutomatically = record.isAutomatic
                history.cutAt = at
                history.home = inherited
            }
        }
        if work.moving != .none, cluster.shards[work.moving] != nil || isDone,
            !(isJoined && work.moving == work.neighbour)
        {
            let hasMoved = isDone && !work.isReversed
            // A shard cannot return to a group of its table's former kind, so an alteration gives it a new home.
            let keepsHome = record.isAutomatic && cluster.operations.altering(work.table) == nil
            update(work.moving, in: &transaction, &cluster) { history in
                history.movedAt = at
                guard hasMoved else { return }
                let home = history.home == .none ? work.source : history.home
                history.home = !keepsHome || home == work.target ? .none : home
            }
            if hasMoved, !keepsHome {
                forgetHomes(leftBehindBy: work, in: &transaction, &cluster)
            }
        }
        if isJoined {
            update(work.shard, in: &transaction, &cluster) { $0.joinedAt = at }
            forget(work.neighbour, in: &transaction, &cluster)
        }
    }

    /// Clears `ShardHistory.home` for shards that an operator's move left behind: shards of the same or a colocated
    /// table that are in the move's source group, and whose home is its target group. Otherwise it would appear that a
    /// rule had separated them from the moved shard.
    private static func forgetHomes(
        leftBehindBy work: ShardWork, in transaction: inout MetadataTransaction,
        _ cluster: inout ClusterRecords
    ) {
        let related = Set(cluster.tables.colocated.memberIDs(with: work.table) + [work.table])
        for history in cluster.histories.elements where history.home == work.target {
            guard let shard = cluster.shards[history.shard], shard.group == work.source,
                related.contains(shard.table)
            else { continue }
            update(shard.id, in: &transaction, &cluster) { $0.home = .none }
        }
    }

    static func forget(
        _ shard: ShardID, in transaction: inout MetadataTransaction, _ cluster: inout ClusterRecords
    ) {
        guard cluster.histories.remove(shard) != nil else { return }
        cluster.rules.coldShards.historiesChanged()
        transaction.changes.removeAll { $0.key == StoreKey.history(shard) }
        transaction.changes.append(.delete(key: StoreKey.history(shard)))
    }

    private static func update(
        _ shard: ShardID, madeNow made: ShardID = .none, in transaction: inout MetadataTransaction,
        _ cluster: inout ClusterRecords, _ body: (inout ShardHistory) -> Void
    ) {
        // A table may have been dropped meanwhile: nothing is kept of shards that are gone.
        guard cluster.shards[shard] != nil || shard == made else { return }
        var history = cluster.histories[shard] ?? ShardHistory(shard)
        body(&history)
        cluster.histories.set(history, for: shard)
        cluster.rules.coldShards.historiesChanged()
        transaction.changes.removeAll { $0.key == StoreKey.history(shard) }
        transaction.put(StoreKey.history(shard)) { history.encode(into: &$0) }
    }
}
