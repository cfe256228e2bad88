import KVBase
import ShardCore

/// The `verify` step of a `ShardMove`. It asks the target's replicas for digests of the shard, and lets
/// the move finish only if they agree.
struct ShardMoveVerification: Sendable {
    /// Whether the target group has confirmed the current request for digests.
    private var isRequested = false
    /// Only digests above this log index count. It is nil before the first request.
    private var minimumIndex: LogIndex?
    /// The number of waits for digests that have begun, one per request. A new request cancels the digests in progress,
    /// so each wait is twice as long as the one before.
    private var waits: UInt64 = 0
    private var requestAgainAt = Instant.origin
    private var wasPaused = false

    mutating func requestSucceeded() { isRequested = true }

    mutating func forgetRequest() { isRequested = false }

    mutating func advance(
        _ operation: OperationSnapshot, _ changes: ShardMoveChanges,
        in cluster: some ShardMoveCluster, now: Instant
    ) -> [OperationAction] {
        let (work, shard) = (changes.work, changes.shard)
        if operation.isPaused {
            wasPaused = true
            let cancellation = operation.isHoldDue ? cancelDigests(changes, in: cluster) : []
            return cancellation + addLateDigests(changes, in: cluster)
        }
        guard isRequested else {
            minimumIndex = minimumIndex ?? cluster.leaderApplied(of: work.target)
            return [.send(.verify(shard.id, shard.epoch), to: work.target, isUrgent: false)]
        }
        switch cluster.compare(shard, in: work.target, above: minimumIndex ?? .none) {
        case .agree(let replicas, let digest):
            let records = plural(Int(clamping: digest.records), "record")
            let next = changes.advance(
                to: .finishing, "\(replicas) replicas of group \(work.target) agree on \(records)")
            // Only an undisturbed verification predicts the next one. A reversal verifies more than it copied.
            guard waits <= 1, !wasPaused, !work.isReversed else { return [next] }
            return [.measure(.verified(bytes: work.bytes, in: now - operation.progressedAt)), next]
        case .differ(let mismatch):
            (isRequested, minimumIndex) = (false, nil)
            return changes.pause(mismatch: mismatch) + [.discardCommands]
        case .waits(let reason):
            let isRepeated = waits > 0
            if isRepeated, now < requestAgainAt { return [.note(reason)] }
            // What slowed the copy, such as a node's own `copy.rate`, also slows the verification.
            let patience = cluster.digestPatience(for: shard) * (1 << min(waits, 8))
            requestAgainAt = now + max(patience, operation.lastCopyTime)
            waits += 1
            guard isRepeated else { return [.note(reason)] }
            isRequested = false
            return [.discardCommands, .runAgain]
        }
    }

    /// Cancels the digests in progress while the operation is paused; the verification restarts on resume. Keeping them
    /// would hold engine views open throughout the pause.
    private mutating func cancelDigests(
        _ changes: ShardMoveChanges, in cluster: some ShardMoveCluster
    ) -> [OperationAction] {
        // After a mismatch, the remaining digests show which replica is wrong.
        guard let minimumIndex,
            case .waits = cluster.compare(
                changes.shard, in: changes.work.target, above: minimumIndex)
        else { return [] }
        (isRequested, waits) = (false, 0)
        return [.holdAllReplicas(changes.shard.id, in: changes.work.target), .discardCommands]
    }

    /// Adds digests that arrived after a mismatch to the outcome. The move pauses as soon as two
    /// replicas differ, and the later digests show which one is wrong.
    private func addLateDigests(_ changes: ShardMoveChanges, in cluster: some ShardMoveCluster)
        -> [OperationAction]
    {
        var record = changes.record
        guard
            case .differ(let mismatch) = cluster.compare(
                changes.shard, in: changes.work.target, above: .none),
            mismatch.utf8.count > record.outcome.utf8.count
        else { return [] }
        record.outcome = mismatch
        return [.store(OperationChange(record: record))]
    }
}
