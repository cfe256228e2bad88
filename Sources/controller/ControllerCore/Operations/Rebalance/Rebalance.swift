import KVBase
import ShardCore

/// The cluster state that a rebalance reads.
protocol RebalanceCluster: ClusterState {
    var balance: ClusterBalance { get }
    /// When this controller became active.
    var activeSince: Instant { get }
    /// Whether the automatic balancer is in the middle of a plan.
    var isBalancerBusy: Bool { get }

    /// Returns the group's requests per second.
    func requestRate(of group: GroupID) -> UInt64
    /// Returns the best next step, or nil. Only replica counts and failure domains are considered until the load
    /// statistics have caught up with the last step (`isSettled`). Without `balancesLoad`, no step evens out CPU load.
    func nextRebalanceStep(_ limits: RebalanceLimits, isSettled: Bool, balancesLoad: Bool)
        -> RebalanceStep?
    /// Returns the remaining steps, as far as they can be foreseen.
    func forecastRebalance(_ limits: RebalanceLimits, now: Instant) -> RebalancePlan
    /// Returns why some group cannot be rebalanced now, or nil if there is no obstacle.
    func obstacleToRebalance() -> String?
}

/// The operation behind `kvctl cluster rebalance`, which takes the balancer's steps without their waiting times until
/// none is left. Each step is a child operation, a *part*. The stored parts are the whole state: the rebalance
/// alternates between waiting for the last part and `startNextPart`.
///
/// It terminates because a replica moves only to a node that remains emptier than the node it leaves, a split for bytes
/// leaves a smaller part behind, and no leader moves twice. Only the first `stepsMax` steps balance load or move a shard
/// again.
struct Rebalance: OperationMachine {
    static let stepsMax = 100
    /// How long to wait for load statistics after a step. Leaders report about once a second, and their counts cover
    /// the last few seconds.
    private static let settlingTime = Nanoseconds.seconds(5)
    /// The wait after a step that moved a busy group's leader or replica, because a new leader needs this long to
    /// measure its load in full.
    private static let countingTime = Nanoseconds.seconds(12)

    /// The longest wait for the size scan of a split or moved shard, which finds the keys for its next split.
    private static let sizingTime = Nanoseconds.seconds(60)

    static func start(_ plan: RebalancePlan) -> NewOperation {
        var record = OperationRecord(kind: .rebalance, step: .moving)
        record.outcome = "before: \(plan.before.summary)"
        return NewOperation(
            change: OperationChange(record: record),
            description:
                "rebalances the cluster in \(plural(plan.steps.count, "step"))\(plan.isCut ? " or more" : ""), "
                + "\(quantity(plan.bytes)) to copy; \(plan.before.summary)")
    }

    func advance(_ operation: OperationSnapshot, in cluster: some RebalanceCluster, now: Instant)
        -> [OperationAction]
    {
        let record = operation.record
        let parts = cluster.operations.elements.filter { $0.record.parent == record.id }
            .map(\.record)
        guard parts.allSatisfy(\.isFinished) else {
            return [
                .measure(.reached(max(operation.reportedBytes, UInt64(parts.count)))), .note(""),
            ]
        }
        if record.isCancelled {
            let outcome =
                "stopped by the operator after \(Self.steps(doneOf: parts)), not rolled back; "
                + "\(record.outcome); now: \(cluster.balance.summary)"
            return [.end(record, as: .cancelled, outcome)]
        }
        guard !record.isPaused, operation.isDue else { return [] }
        return [.wait(until: now + cluster.settings.commandTimeout)]
            + startNextPart(operation, after: parts, in: cluster, now: now)
    }

    private func startNextPart(
        _ operation: OperationSnapshot, after parts: [OperationRecord],
        in cluster: some RebalanceCluster, now: Instant
    ) -> [OperationAction] {
        let record = operation.record
        let limits = Self.limits(after: parts, since: record.startedAt)
        let hasMovedLoad = parts.last.map {
            $0.work == nil && cluster.requestRate(of: $0.group) >= cluster.settings.splitLoadMin
        }
        let wait = hasMovedLoad == true ? Self.countingTime : Self.settlingTime
        let isSettled =
            !cluster.isBalancerBusy
            && (parts.isEmpty && now - cluster.activeSince >= Self.settlingTime
                || now - operation.progressedAt >= wait)
        if let step = cluster.nextRebalanceStep(
            limits, isSettled: isSettled, balancesLoad: parts.count < Self.stepsMax)
        {
            // The count includes the forecast, so that operators can see how many steps are left.
            let total = parts.count + cluster.forecastRebalance(limits, now: now).steps.count
            return [.measure(.counted(UInt64(total))), .note(""), .beginRebalanceStep(step)]
        }
        if let obstacle = cluster.obstacleToRebalance() { return [.note(obstacle)] }
        guard isSettled else { return [.note("waiting for new load statistics")] }
        let unevenData = cluster.forecastRebalance(limits, now: now).unevenData
        if unevenData != nil, now - operation.progressedAt < Self.sizingTime,
            Self.hasUnmeasuredShard(after: parts, in: cluster)
        {
            return [.note("waiting for the sizes of the changed shards")]
        }
        let outcome =
            "\(Self.steps(doneOf: parts)), no further improvement is possible; \(record.outcome); "
            + "now: \(cluster.balance.summary)" + (unevenData.map { "; \($0)" } ?? "")
        return [.end(record, as: .done, outcome)]
    }

    func cancel(_ operation: OperationSnapshot, in cluster: some RebalanceCluster, now: Instant)
        -> [OperationAction]
    {
        [.store(OperationChange(record: operation.record))]
    }

    /// Returns the limits for the next step: leaders and shards that the earlier steps (`parts`) have moved stay in
    /// place, and so does whatever those steps failed to move.
    private static func limits(after parts: [OperationRecord], since: UInt64) -> RebalanceLimits {
        var limits = RebalanceLimits(since: since)
        for part in parts {
            if part.kind == .transfer { limits.leaders.append(part.group) }
            if let work = part.work { limits.shards.append(work.moving) }
            guard part.step != .done else {
                if let work = part.work, parts.count < stepsMax {
                    limits.adjustable.append(work.moving)
                }
                continue
            }
            if let work = part.work {
                limits.shards.append(work.shard)
                limits.adjustable.removeAll(where: work.names)
            }
            if part.kind == .replaceReplica { limits.groups.append(part.group) }
        }
        return limits
    }

    private static func hasUnmeasuredShard(
        after parts: [OperationRecord], in cluster: some RebalanceCluster
    ) -> Bool {
        parts.contains { part in
            guard let work = part.work else { return false }
            return [work.shard, work.moving].compactMap { cluster.shards[$0] }.contains {
                cluster.shards.count(of: $0) == nil
            }
        }
    }

    private static func steps(doneOf parts: [OperationRecord]) -> String {
        plural(parts.count { $0.step == .done }, "step")
    }
}
