import KVBase
import ShardCore

protocol ReplacementCluster: QuorumGroupState {
    var ids: IDAllocators { get }
    var pendingDeletions: PendingDeletions { get }
    /// Returns milliseconds since 1970, or 0 if the time is unknown.
    func wallClock(_ now: Instant) -> UInt64
    func bytes(of group: GroupID) -> UInt64
    func bytesToCopy(of id: GroupID) -> UInt64

    // MARK: Health

    /// The groups whose repair is due, each with the node of the lost replica.
    var pendingRepairs: [(group: GroupID, node: NodeID)] { get }
    func isLagging(_ replica: ReplicaID) -> Bool
    /// Returns whether the replica at this index is active and up to date, on a healthy node and disk.
    func isGood(_ index: Int, in group: GroupStatus) -> Bool
    /// Returns why the repair `record` is unnecessary and the old replica can stay, or nil if the repair is still
    /// needed.
    func reasonToAbandon(of record: OperationRecord, in group: GroupStatus) -> String?
    /// Returns whether the operation is paused or stalled, in which case it does not block other operations.
    func isHeldUp(_ status: OperationStatus) -> Bool
    func checkServes(_ group: GroupStatus) throws(DatabaseError)

    // MARK: Placement

    /// Chooses a node for the operation's new replica. If `only` is not `.none`, no other node is considered.
    func chooseNode(
        for record: OperationRecord, only: NodeID, avoiding avoided: [NodeID],
        allowsDegraded: Bool, now: Instant
    ) -> Result<Replacement, DatabaseError>
    /// Returns whether the plan's target is a spare, or a former spare that already took over replicas of the old node.
    func isStandIn(_ plan: Replacement, avoiding avoided: [NodeID]) -> Bool
    func describe(_ plan: Replacement) -> String
}

extension ClusterRecords: ReplacementCluster {
    func chooseNode(
        for record: OperationRecord, only: NodeID, avoiding avoided: [NodeID],
        allowsDegraded: Bool, now: Instant
    ) -> Result<Replacement, DatabaseError> {
        let placer = placer(now: now)
        return replicaPlanner.choose(
            record.group, replacing: record.old, replicaPlanner.preference(of: record), with: only,
            avoiding: avoided, in: allowsDegraded ? placer : placer.withoutDegraded())
    }

    func isStandIn(_ plan: Replacement, avoiding avoided: [NodeID]) -> Bool {
        replicaPlanner.isStandIn(plan, avoiding: avoided)
    }

    func describe(_ plan: Replacement) -> String { replicaPlanner.describe(plan) }
}

/// The serving leader of a group, and its latest report.
typealias LeaderView = (node: NodeID, report: ReplicaReport)

extension ClusterState {
    /// Returns the live, serving leader of the group that the operation changes, or nil if there is none. The leader
    /// may already be the new replica.
    func leaderView(of record: OperationRecord) -> LeaderView? {
        guard let group = groups[record.group] else { return nil }
        var best: LeaderView?
        func consider(_ report: ReplicaReport?, on node: NodeID) {
            guard let report, report.role == .leader, report.isServing, isLive(node: node),
                report.term > best?.report.term ?? .none
            else { return }
            best = (node, report)
        }
        for (placement, report) in zip(group.record.placements, group.reports) {
            consider(report, on: placement.node)
        }
        consider(groups.joiningReplicas[record.new.replica], on: record.new.node)
        return best
    }

    /// Returns whether the node of the operation's new replica has confirmed or reported that replica.
    func isCreated(by record: OperationRecord, isConfirmed: Bool) -> Bool {
        guard record.step == .creating else { return record.step != .proposed }
        return isConfirmed || groups.joiningReplicas[record.new.replica] != nil
    }

    /// Returns why the new replica cannot become ready: its node is down or has lost it, or it has failed. Returns nil
    /// otherwise.
    func failure(ofNewReplica new: Placement) -> String? {
        let node = nodes[new.node]
        if node?.health == .down { return "\(name(new.node)) is down" }
        if node?.lostExtras.replicas.contains(new.replica) == true {
            return "\(name(new.node)) has lost the new replica"
        }
        return groups.joiningReplicas[new.replica]?.state == .failed
            ? "the new replica on \(name(new.node)) failed" : nil
    }
}

extension OperationRecord {
    var isRepair: Bool { origin == RuleName.repair.rawValue }

    /// Returns the group's voters once the new replica has replaced the old one.
    func voters(afterChanging group: GroupStatus) -> [Placement] {
        group.record.placements.filter { $0.replica != old.replica } + [new]
    }
}
