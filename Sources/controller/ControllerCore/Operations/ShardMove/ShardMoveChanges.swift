import KVBase
import ShardCore

/// Builds the metadata changes by which a `ShardMove` goes forward from one stored step to the next,
/// together with their entries in the event log.
struct ShardMoveChanges {
    private(set) var record: OperationRecord
    private(set) var work: ShardWork
    /// The moving shard, as it is stored now.
    let shard: Shard

    /// Returns nil if the operation moves no shard, or if that shard no longer exists.
    init?(_ record: OperationRecord, in cluster: some ShardMoveCluster) {
        guard let work = record.work, let shard = cluster.shard(work.moving) else { return nil }
        (self.record, self.work, self.shard) = (record, work, shard)
    }

    var rollback: ShardMoveRollback { ShardMoveRollback(record, work) }

    var shardInTarget: Shard { shard(in: work.target, at: shard.epoch.next()) }

    /// The shard as the source serves it after an abort. Its epoch skips the one that the target has declined.
    var shardBackInSource: Shard { shard(in: work.source, at: shard.epoch.next().next()) }

    /// A builder for the original direction of a reversed move, for use when that move turns out to have finished.
    var withoutReversal: ShardMoveChanges {
        var original = self
        original.work = work.exchangingGroups(isReversal: false)
        original.record.work = original.work
        return original
    }

    /// Returns the actions that publish the target as the group that serves the shard, and move the operation to
    /// `copying`.
    func publishActivation() -> [OperationAction] {
        var change = OperationChange(record: record, shards: [shardInTarget])
        change.record.step = .copying
        return [logNewOwner(at: shard.epoch.next()), .store(change)]
    }

    private func logNewOwner(at epoch: Epoch) -> OperationAction {
        let event = ClusterEvent.shardHandedOver(
            shard: shard.id, from: work.source, to: work.target, epoch: epoch,
            isRollback: work.isReversed)
        let text = "operation \(record.id): \(event.text)"
        return .log(text, event, group: work.target, shard: shard.id)
    }

    /// Returns the action that moves the operation to the stored step `step`. An empty `outcome` keeps the record's
    /// previous outcome, and `copiedBytes` replaces the estimated size of the move.
    func advance(to step: OperationRecord.Step, _ outcome: String = "", copiedBytes: UInt64? = nil)
        -> OperationAction
    {
        var next = record
        next.step = step
        if !outcome.isEmpty { next.outcome = outcome }
        if let copiedBytes { next.work?.bytes = copiedBytes }
        return .advance(OperationChange(record: next))
    }

    /// Pauses the move because the target's replicas differ. It waits for an operator, and the
    /// source keeps its records.
    func pause(mismatch: String) -> [OperationAction] {
        var next = record
        next.isPaused = true
        next.outcome = mismatch
        let text =
            "operation \(record.id) is paused: \(mismatch); continue with: kvctl ops resume "
            + "\(record.id), roll back with: kvctl ops cancel \(record.id)"
        return [
            .log(text, .plain(.operationPaused), group: work.target, shard: shard.id),
            .store(OperationChange(record: next)),
        ]
    }

    /// Stores the target as the shard's sole owner, and ends the operation or continues with its merge. The operation
    /// does not wait for the source's former copy, which is deleted later by a `FormerShardRelease`.
    func complete(isPaused: Bool, in cluster: some ShardMoveCluster, now: Instant)
        -> [OperationAction]
    {
        let isHandover = work.isHandover
        // A takeover has the effect of an activation and a finish, each of which takes an epoch.
        let owned =
            isHandover ? shard(in: work.target, at: shard.epoch.next().next()) : shardInTarget
        var change = OperationChange(record: record, shards: [owned])
        change.former = FormerShard(
            operation: record.id, shard: owned.id, table: owned.table, range: owned.range,
            group: work.source, epoch: owned.epoch, since: max(1, cluster.wallClock(now)),
            bytes: isHandover ? 0 : cluster.size(of: shard.id) ?? work.bytes,
            departure: isHandover ? .handedOver : .copied)
        let remark =
            record.isCancelled && !work.isReversed ? "; the cancellation came too late" : ""
        let text =
            "operation \(record.id): group \(work.target) owns shard \(shard.id) with epoch "
            + "\(owned.epoch), \(record.outcome)" + remark
        // The verdicts are stored before the new owner, after which no successor would repeat this step.
        let first: [OperationAction] =
            isHandover
            ? [.passVerdicts(in: work), logNewOwner(at: owned.epoch)]
            : [.log(text, .plain(.operationProgress), group: work.target, shard: shard.id)]
        if work.isReversed {
            let outcome =
                "rolled back: shard \(shard.id) is in group \(work.target) again, including all "
                + "writes made during the move" + rollback.remainingSplit(in: cluster)
            return first + [.finish(change, as: .cancelled, outcome: outcome)]
        }
        let moved =
            "shard \(shard.id) moved from group \(work.source) to group \(work.target)"
            + methodText
        if work.neighbour != .none, !record.isCancelled {
            // A merge cannot be paused once it has begun, so a paused one waits in `forming`.
            change.record.step = isPaused ? .forming : .merging
            change.record.outcome = moved
            return first + [.advance(change)]
        }
        let retention = cluster.formerCopyRetention.count
        let kept =
            retention == 0 || isHandover
            ? ""
            : "; group \(work.source) keeps its copy for "
                + RuntimeSetting.releaseAfter.write(retention)
        return first + [.finish(change, as: .done, outcome: moved + remark + kept)]
    }

    private var methodText: String {
        if work.isHandover { return " by handover, without copying" }
        return (work.bytes > 0 ? " (\(quantity(work.bytes)))" : "")
            + (work.method.map { " by copying, because \($0.reason)" } ?? "")
    }

    private func shard(in group: GroupID, at epoch: Epoch) -> Shard {
        var moved = shard
        (moved.group, moved.epoch) = (group, epoch)
        return moved
    }
}
