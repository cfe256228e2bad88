import KVBase
import ShardCore

/// The stored step `splitting` of a `ShardOperation`. The shard's group splits it through its log, and
/// then the controller stores both halves at the next epoch.
struct ShardSplit: OperationMachine {
    func advance(
        _ operation: OperationSnapshot, in cluster: some ShardOperationCluster, now: Instant
    )
        -> [OperationAction]
    {
        let record = operation.record
        guard let work = record.work, let shard = cluster.shards[work.shard], let key = work.cut
        else { return [] }
        guard operation.isConfirmed else {
            let split = ShardCommand.split(shard.id, shard.epoch, at: key, into: work.upper)
            return [.send(split, to: shard.group, isUrgent: false)]
        }
        var (lower, upper) = (shard, shard)
        (lower.epoch, lower.range.end) = (shard.epoch.next(), key)
        (upper.id, upper.epoch, upper.range.start) = (work.upper, lower.epoch, key)
        var change = OperationChange(record: record, shards: [lower, upper])
        let event = ClusterEvent.shardSplit(
            shard: shard.id, upper: upper.id, key: cluster.keyText(key, of: work.table))
        let outcome = event.text
        if record.isCancelled {
            let stopped = "stopped by the operator after the split: \(outcome)"
            return [.finish(change, as: .cancelled, outcome: stopped, event: event)]
        }
        guard work.moving != .none else {
            return [.finish(change, as: .done, outcome: outcome, event: event)]
        }
        let mustWait =
            operation.isPaused || cluster.serving(work.target) == nil
            || cluster.objection(toHandover: work) != nil
        change.record.step = mustWait ? .forming : .switching
        change.record.outcome = outcome
        return [
            .log("operation \(record.id): \(outcome)", event, group: shard.group, shard: shard.id),
            .store(change),
        ]
    }

    func commandRefused(
        _ error: DatabaseError, _ record: OperationRecord, in cluster: some ClusterState,
        now: Instant
    ) -> [OperationAction] {
        guard error.code != .fenced else { return [] }
        let outcome = "the split was refused: \(error.message)"
        return [.end(record, as: record.isCancelled ? .cancelled : .failed, outcome)]
    }

    func cancel(_ operation: OperationSnapshot, in cluster: some ShardLookup, now: Instant)
        -> [OperationAction]
    {
        let record = operation.record
        guard let work = record.work else { return [] }
        // A split that may be in the group's log is completed, and the operation ends after it.
        return operation.mayHaveSent
            ? [.store(OperationChange(record: record))]
            : ShardMoveRollback(record, work).cancelUnstarted(in: cluster)
    }
}
