import KVBase
import ShardCore

/// Builds the metadata changes that stop a `ShardMove` or reverse it, together with their entries in
/// the event log. They depend only on the operation's record, so a move can always be cancelled.
struct ShardMoveRollback {
    private let record: OperationRecord
    private let work: ShardWork

    init(_ record: OperationRecord, _ work: ShardWork) { (self.record, self.work) = (record, work) }

    // MARK: Before the activation

    /// Ends a cancelled operation that has sent no command in its current step, so that nothing must be undone.
    func cancelUnstarted(in cluster: some ShardLookup) -> [OperationAction] {
        var outcome = "stopped by the operator before anything moved" + remainingSplit(in: cluster)
        if work.moving != .none, cluster.isEmpty(work.target) {
            outcome += "; group \(work.target) has no shards and stays"
        }
        return [.finish(OperationChange(record: record), as: .cancelled, outcome: outcome)]
    }

    func abortOnRequest() -> [OperationAction] {
        let text = "is being cancelled: aborting the shard move on the target group \(work.target)"
        return [log(text, about: work.source), .store(declining(outcome: ""))]
    }

    func abort(refusal: DatabaseError) -> [OperationAction] {
        let reason = "group \(work.target) refused the shard: \(refusal.message)"
        return [
            log("is aborting: \(reason)", about: work.target), .store(declining(outcome: reason)),
        ]
    }

    /// Ends an aborted move, once the source serves `shard` again.
    func endAbort(storing shard: Shard, in cluster: some ShardLookup) -> [OperationAction] {
        let reason = record.outcome.isEmpty ? "stopped by the operator" : record.outcome
        let outcome =
            "\(reason); shard \(shard.id) stays in group \(work.source)"
            + remainingSplit(in: cluster)
        let change = OperationChange(record: record, shards: [shard])
        return [.finish(change, as: .cancelled, outcome: outcome)]
    }

    private func declining(outcome: String) -> OperationChange {
        var next = record
        next.step = .declining
        next.isCancelled = true
        next.outcome = outcome
        return OperationChange(record: next)
    }

    // MARK: Handovers that fail

    /// Aborts the handover without cancelling the operation. The stored outcome keeps the reason.
    func abandonHandover(_ reason: String) -> [OperationAction] {
        var next = record
        (next.step, next.outcome) = (.declining, reason)
        return [
            log("is aborting its handover: \(reason)", about: work.target),
            .store(OperationChange(record: next)),
        ]
    }

    /// Cancels an operation whose handover is already being aborted, so that no copy follows.
    func cancelAbandonedHandover() -> [OperationAction] { [.store(declining(outcome: ""))] }

    /// Requeues a failed handover as a copy, once the source serves `shard` again.
    func restartAsCopy(storing shard: Shard) -> [OperationAction] {
        var change = OperationChange(record: record, shards: [shard])
        change.record.step = .forming
        change.record.outcome = ""
        change.record.work?.method = MoveMethod(.fallbackCopy, because: record.outcome)
        let text = "operation \(record.id) copies shard \(shard.id) instead: \(record.outcome)"
        return [
            .log(text, .plain(.operationProgress), group: work.target, shard: shard.id),
            .store(change),
        ]
    }

    // MARK: After the activation

    /// Starts the same move in the other direction. `shards` is stored in the same transaction.
    func reverse(storing shards: [Shard] = []) -> [OperationAction] {
        var change = OperationChange(record: record, shards: shards)
        change.record.isCancelled = true
        change.record.isPaused = false
        change.record.step = .switching
        change.record.work = work.exchangingGroups(isReversal: true)
        let text =
            "is rolling back: shard \(work.moving) goes from group \(work.target) back to group "
            + "\(work.source)"
        return [log(text, about: work.source), .store(change)]
    }

    // MARK: Texts

    /// Returns a remark for the outcome if a split preceded the move, because a cancellation does not undo it.
    func remainingSplit(in cluster: some ShardLookup) -> String {
        work.cut != nil && cluster.shard(work.upper) != nil
            ? "; the split remains: shard \(work.upper) has the upper keys" : ""
    }

    private func log(_ text: String, about group: GroupID) -> OperationAction {
        .log(
            "operation \(record.id) \(text)", .plain(.operationAborting), group: group,
            shard: work.moving)
    }
}
