import KVBase
import ShardCore

/// Finds the commands that remove replicas which no group wants any more: replaced ones, those dropped by a
/// quorum recovery, and abandoned learners. The commands are repeated until they take effect.
struct RetiredReplicaSweep<Cluster: ClusterState> {
    let cluster: Cluster
    let pending: PendingDeletions

    func commands(now: Instant) -> [OperationAction] {
        pending.retired.elements.compactMap { command(for: $0, now: now) }
            + cluster.groups.elements.flatMap(removeAbandonedLearners)
    }

    private func command(for replica: RetiredReplica, now: Instant) -> OperationAction? {
        guard let node = cluster.nodes[replica.node], node.isLive, node.hasReported else {
            return nil
        }
        if let cause = causeToKeep(replica, on: node) {
            let reason = "\(replica.reason); kept because \(cause)"
            return .command(
                .setAside(replica.group, replica.replica, reason: reason), to: replica.node,
                .stray(replica.replica))
        }
        guard cluster.undecidedHandover(in: replica.group, forRepair: true, now: now) == nil else {
            return nil
        }
        return .command(
            .removeReplica(replica.group, replica.replica, reason: replica.reason),
            to: replica.node,
            .removal(replica.replica))
    }

    /// Returns why a retired replica must be kept on its disk for now, or nil.
    private func causeToKeep(_ replica: RetiredReplica, on node: NodeStatus) -> String? {
        if replica.isKeptWhole { return "its records may differ from its group's" }
        // A replica that has not reported may be on a failed disk, and may then hold anything.
        if let end = replica.end,
            pending.ends[replica.replica].map({ $0 > end }) ?? (node.failedSince != nil)
        {
            return "it may have writes that its group lacks"
        }
        // Without a live majority, even an outdated replica may be the best copy that is left.
        guard let placements = cluster.groups[replica.group]?.record.placements,
            placements.count(where: { cluster.isLive(node: $0.node) }) <= placements.count / 2
        else { return nil }
        return "its group has no live majority"
    }

    private func removeAbandonedLearners(from group: GroupStatus) -> [OperationAction] {
        guard group.hasLeader, group.isServing, let report = group.leaderReport,
            report.role == .leader
        else { return [] }
        let id = group.record.id
        return report.members.filter {
            $0.role == .learner
                && cluster.operations.working(on: id)?.record.new.replica != $0.replica
        }.map {
            .command(.removeLearner(id, $0.replica), to: group.leader.node, .stray($0.replica))
        }
    }
}

extension RetiredReplica {
    /// Creates a retirement record for a reported replica that its Raft group has already replaced. Returns nil if the
    /// group may still need the replica.
    ///
    /// A disk that is restored from a copy brings back deleted replicas, and two of them could form a majority of their
    /// old group. The record is not stored, because the next controller sees the same reports.
    init?(
        returned report: ReplicaReport, on node: NodeID, ids: IDAllocators,
        in cluster: some ClusterState
    ) {
        let id = report.replica
        guard id.rawValue < ids.replica, let group = cluster.groups[report.group],
            group.record.isRaftGroup,
            group.isServing, let members = group.leaderReport?.members, !members.isEmpty,
            !members.contains(where: { $0.replica == id }), group.placement(of: id) == nil,
            !cluster.operations.open.contains(where: { $0.record.new.replica == id })
        else { return nil }
        self.init(
            group: report.group, replica: id, node: node, reason: "its group has replaced it",
            end: group.logs.committed)
    }
}
