// When each of the planner's goals may take a step without an operator's request.

import BalanceCore
import KVBase

struct GoalSchedule: Sendable {
    private static let copyInterval = Nanoseconds.seconds(10)
    private static let spaceInterval = Nanoseconds.seconds(5)
    /// The time between searches for a shard move that evens out the bytes of nodes or groups. It is long because each
    /// search scans all shards, and because it limits how fast such moves copy.
    private static let bytesInterval = Nanoseconds.seconds(600)

    // Both for look-up only.
    private var dueAt: [GoalName: Instant] = [:]
    private var blockedSince: [GoalName: Instant] = [:]
    /// When an operator last moved a leader or a replica. Leader balancing then waits, as more moves may follow.
    private var arrangedAt = Instant.origin
    private var areLeadersEven = false
    /// Whether the latest disk space report shows a problem for which the planner has not searched for a move yet. Each
    /// report gets only one search, because any move makes the report outdated.
    private var isSpaceSearchDue = false

    /// Returns whether some balancing goal must be evaluated even if the cluster has no load.
    func hasWork(now: Instant) -> Bool {
        !areLeadersEven || isSpaceSearchDue || now >= dueAt[.replicaCount] ?? .origin
    }

    func isSpaceReportDue(now: Instant) -> Bool { now >= dueAt[.space] ?? .origin }

    mutating func recordSpaceReport(hasWork: Bool, now: Instant) {
        (dueAt[.space], isSpaceSearchDue) = (now + Self.spaceInterval, hasWork)
        if !hasWork { blockedSince[.space] = nil }
    }

    mutating func observe(_ event: RuleEvent, now: Instant) {
        areLeadersEven = false
        guard case .operationEnded(let record) = event, record.step == .done, record.rule == nil
        else { return }
        if record.kind == .transfer || record.kind.bringsReplica { arrangedAt = now }
    }

    /// Returns whether the balancer may search for a step towards the goal now. If the goal was due, this also
    /// schedules its next search, even when it returns false.
    mutating func takeTurn(_ goal: GoalName, in cluster: any ClusterView) -> Bool {
        let now = cluster.now
        guard goal == .space || now >= dueAt[goal] ?? .origin else { return false }
        switch goal {
        case .space:
            defer { isSpaceSearchDue = false }
            return isSpaceSearchDue && cluster.mode(of: .rebalance) != .off
        case .cost: return true
        case .groupRate:
            return cluster.mode(of: .hotShard) != .off && cluster.hasFreeSlot(.hotShard)
        case .replicaCount, .nodeBytes, .groupBytes:
            dueAt[goal] = now + Self.copyInterval
            let isFree =
                cluster.isFreeToRebalance
                && (goal == .replicaCount || cluster.hasFreeSlot(.rebalance))
            if !isFree { blockedSince[goal] = nil }
            return isFree
        case .leaderCount:
            dueAt[goal] = now + cluster.settings.rebalanceInterval
            return now - max(cluster.activeSince, arrangedAt) >= cluster.settings.rebalanceAfter
                && !cluster.operations.open.contains {
                    $0.record.kind == .transfer && !$0.isProposed
                }
        }
    }

    /// Records whether the search for the goal's next step was blocked. Returns true if the goal has been blocked for
    /// at least `rebalance.quiet`, so that the operator should be told; a shorter wait is normal. Always returns false
    /// for `.leaderCount`, and for `.nodeBytes`, which may never be met and harms nothing then.
    mutating func finishTurn(_ goal: GoalName, isBlocked: Bool, in cluster: any ClusterView) -> Bool
    {
        if goal == .leaderCount {
            areLeadersEven = !isBlocked
            return false
        }
        if goal == .nodeBytes {
            dueAt[goal] = cluster.now + Self.bytesInterval
            return false
        }
        if goal == .groupBytes, !isBlocked { dueAt[goal] = cluster.now + Self.bytesInterval }
        blockedSince[goal] = isBlocked ? blockedSince[goal] ?? cluster.now : nil
        return blockedSince[goal].map { cluster.now - $0 >= cluster.runtime.time(.rebalanceQuiet) }
            ?? false
    }
}
