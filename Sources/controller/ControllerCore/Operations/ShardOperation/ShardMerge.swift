import KVBase
import ShardCore

/// The stored step `merging` of a `ShardOperation`. The group joins two adjacent shards through its log,
/// and then the controller stores the result. This step can be neither paused nor cancelled.
struct ShardMerge: OperationMachine {
    func advance(
        _ operation: OperationSnapshot, in cluster: some ShardOperationCluster, now: Instant
    )
        -> [OperationAction]
    {
        let record = operation.record
        guard let work = record.work, let left = cluster.shards[work.shard],
            let right = cluster.shards[work.neighbour]
        else { return [] }
        guard left.group == right.group, left.range.end == right.range.start else {
            let outcome =
                "shard \(left.id) is no longer next to shard \(right.id) after a quorum recovery"
            return [.end(record, as: .failed, outcome)]
        }
        // The source releases a shard that it handed over before that shard's ID disappears, unless it cannot.
        if let former = cluster.pendingDeletions.former[record.id]?.record,
            former.departure == .handedOver,
            cluster.serving(former.group) != nil,
            now - operation.progressedAt < cluster.settings.stallTimeout
        {
            return [.note("group \(former.group) must first release shard \(former.shard)")]
        }
        guard operation.isConfirmed else {
            let merge = ShardCommand.merge(left.id, left.epoch, with: right.id, at: right.epoch)
            return [.send(merge, to: left.group, isUrgent: false)]
        }
        var whole = left
        whole.range.end = right.range.end
        whole.epoch = max(left.epoch, right.epoch).next()
        let change = OperationChange(record: record, shards: [whole], removedShards: [right])
        let key = right.range.start
        let event = ClusterEvent.shardsMerged(
            shard: left.id, upper: right.id, key: cluster.keyText(key, of: work.table))
        let outcome = "\(event.text); " + cluster.tables.adviceToUndoMerge(at: key, of: work.table)
        return [.finish(change, as: .done, outcome: outcome, event: event)]
    }

    func obstacleToCancel(_ operation: OperationSnapshot, in cluster: some ClusterState)
        -> DatabaseError?
    {
        let id = operation.record.id
        guard !operation.record.isCancelled else { return nil }
        return DatabaseError(
            .refused,
            "operation \(id) is merging the shards already; once it is done, its outcome "
                + "says how to split them again: kvctl ops show \(id)")
    }

    func cancel(_ operation: OperationSnapshot, in cluster: some ClusterState, now: Instant)
        -> [OperationAction]
    {
        []
    }
}
