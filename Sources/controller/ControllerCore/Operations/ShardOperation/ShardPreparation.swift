import KVBase
import ShardCore

/// The stored step `forming` of a `ShardOperation`. It waits until the source and target groups serve and the
/// concurrency limits allow the operation, and then begins the first remaining phase: split, move or merge. A paused
/// operation returns here between phases.
struct ShardPreparation: OperationMachine {
    /// How long a planned handover waits for its groups to be ready, before it becomes a copy.
    private static let handoverPatience = Nanoseconds.seconds(5)

    func advance(
        _ operation: OperationSnapshot, in cluster: some ShardOperationCluster, now: Instant
    )
        -> [OperationAction]
    {
        let record = operation.record
        guard let work = record.work else { return [] }
        guard !operation.isPaused else { return [.measure(.idle)] }
        guard let step = Self.nextStep(of: work, in: cluster.shards) else {
            return [.end(record, as: .done, "nothing was left to do")]
        }
        let (target, waited) = (cluster.groups[work.target], now - operation.progressedAt)
        if work.moving != .none, let target, target.record.state != .active,
            waited > cluster.settings.stallTimeout
        {
            return [.end(record, as: .failed, Self.failure(toForm: target, in: cluster))]
        }
        if let obstacle = cluster.obstacle(to: record, work) {
            // Time spent waiting for the concurrency limits does not count towards `handoverPatience`.
            return work.isHandover && target?.record.state == .active
                ? [.measure(.idle), .note(obstacle)] : [.note(obstacle)]
        }
        guard step != .merging else { return [.proceed(record, to: step)] }
        if let objection = cluster.objection(toHandover: work) {
            guard waited >= Self.handoverPatience else { return [.note(objection)] }
            var change = OperationChange(record: record)
            change.record.work?.method = MoveMethod(.fallbackCopy, because: objection)
            let text = "operation \(record.id) copies shard \(work.moving) instead: \(objection)"
            return [
                .log(text, .plain(.operationProgress), group: work.target, shard: work.shard),
                .store(change),
            ]
        }
        if let method = work.method, method.kind == .fallbackCopy,
            let objection = cluster.objection(toFallbackCopy: record, work, now: now)
        {
            let split = ShardMoveRollback(record, work).remainingSplit(in: cluster)
            return [.end(record, as: .failed, "\(method.reason), and \(objection)" + split)]
        }
        return [.proceed(record, to: step)]
    }

    func cancel(_ operation: OperationSnapshot, in cluster: some ShardLookup, now: Instant)
        -> [OperationAction]
    {
        let record = operation.record
        guard let work = record.work else { return [] }
        return record.step == .proposed
            ? [.end(record, as: .cancelled, "the proposal was withdrawn")]
            : ShardMoveRollback(record, work).cancelUnstarted(in: cluster)
    }

    /// Returns the first stored step that the work still needs, or nil if it is complete.
    private static func nextStep(of work: ShardWork, in shards: Shards) -> OperationRecord.Step? {
        if work.cut != nil, shards[work.upper] == nil { return .splitting }
        if let moving = shards[work.moving], moving.group != work.target { return .switching }
        if work.neighbour != .none, shards[work.neighbour] != nil { return .merging }
        return nil
    }

    private static func failure(toForm group: GroupStatus, in cluster: some ClusterState) -> String
    {
        let missing = group.record.placements.enumerated().filter { index, placement in
            group.createdMask & (1 << index) == 0 || !cluster.isLive(node: placement.node)
        }.map(\.element)
        return "group \(group.record.id) did not come up in "
            + "\(cluster.settings.stallTimeout.count / 1_000_000_000) s"
            + (missing.isEmpty ? "" : ": no replica on \(cluster.names(of: missing))")
            + "; it stays, and takes shards once it serves"
    }
}
