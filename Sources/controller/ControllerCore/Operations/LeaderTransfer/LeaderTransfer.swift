import KVBase
import ShardCore

/// Moves the leadership of a group to another of its replicas, at an operator's request or as a rule's
/// proposal. Its only step asks the current leader until the new one leads. Transfers that rules make on
/// their own are not operations; `LeaderTransfers` tracks those.
struct LeaderTransfer: OperationMachine {
    func advance(_ operation: OperationSnapshot, in cluster: some ClusterState, now: Instant)
        -> [OperationAction]
    {
        let record = operation.record
        guard let group = cluster.groups[record.group] else { return [] }
        let (next, deadline) = (cluster.name(record.new.node), cluster.settings.requestDeadline)
        if group.leader.node == record.new.node {
            return [.end(record, as: .done, "\(next) leads")]
        }
        guard now - operation.progressedAt < deadline else {
            let outcome = "\(next) did not take over within \(deadline.count / 1_000_000_000) s"
            return [.end(record, as: .failed, outcome)]
        }
        guard group.hasLeader, operation.isDue else { return [] }
        return [
            .sendToNode(
                .transferLeadership(record.group, to: record.new.replica), group.leader.node)
        ]
    }

    func cancel(_ operation: OperationSnapshot, in cluster: some ClusterState, now: Instant)
        -> [OperationAction]
    {
        [.end(operation.record, as: .cancelled, "stopped by the operator")]
    }

    // MARK: Starting

    /// Returns the group's current and next leader, or throws why the transfer is refused.
    static func plan(of id: GroupID, to name: String, in cluster: some ClusterState)
        throws(DatabaseError) -> (leader: Placement, next: Placement)
    {
        let node = try cluster.nodes.find(name)
        let group = try cluster.find(group: id)
        guard group.record.isRaftGroup else {
            throw DatabaseError(
                .refused,
                "group \(id) holds quorum tables, which use no leader; to replace its "
                    + "replicas on a lost node: kvctl replace NODE")
        }
        let placements = group.record.placements
        guard let index = group.placementIndex(node: node.record.id) else {
            let names = cluster.names(of: placements)
            throw DatabaseError(
                .refused, "\(name) holds no replica of group \(id); its replicas are on \(names)")
        }
        try cluster.checkFree(id)
        guard let leader = placements.first(where: { $0.node == group.leader.node }) else {
            throw DatabaseError(.unavailable, "group \(id) has no leader now; retry")
        }
        guard leader.node != node.record.id else {
            throw DatabaseError(.refused, "\(name) leads group \(id) already")
        }
        guard !node.isInMaintenance else {
            throw DatabaseError(
                .refused,
                "\(name) is in maintenance and cannot lead; end the maintenance first with: "
                    + MaintenanceWindows.endCommand(for: name))
        }
        guard node.isLive, group.reports[index]?.state == .active else {
            throw DatabaseError(.refused, "the replica of group \(id) on \(name) is not active")
        }
        return (leader, placements[index])
    }

    static func start(of id: GroupID, to name: String, in cluster: some ClusterState)
        throws(DatabaseError) -> NewOperation
    {
        let (leader, next) = try plan(of: id, to: name, in: cluster)
        let record = OperationRecord(
            kind: .transfer, step: .moving, group: id, old: leader, new: next)
        return NewOperation(
            change: OperationChange(record: record),
            description:
                "moves the leader of group \(id) from \(cluster.name(leader.node)) to \(name)")
    }

    // MARK: Proposals

    /// Returns a proposed leadership transfer, which waits for `kvctl ops apply`. Returns nil if the group already has
    /// such a proposal, too many are waiting, or the transfer would be refused.
    static func propose(
        of id: GroupID, to node: NodeID, by rule: RuleName, because reason: String,
        in cluster: some ClusterState
    ) -> NewOperation? {
        let waiting = cluster.operations.open.filter {
            $0.isProposed && $0.record.kind == .transfer
        }
        guard waiting.count < cluster.settings.proposalsMax,
            !waiting.contains(where: { $0.record.group == id }),
            var new = try? start(of: id, to: cluster.name(node), in: cluster)
        else { return nil }
        new.change.record.step = .proposed
        new.change.record.origin = rule.rawValue
        new.change.record.reason = reason
        new.description = "proposes: it " + new.description
        return new
    }

    static func apply(_ proposed: OperationRecord, in cluster: some ClusterState)
        throws(DatabaseError) -> [OperationAction]
    {
        var record = proposed
        (record.old, record.new) = try plan(
            of: record.group, to: cluster.name(record.new.node), in: cluster)
        record.step = .moving
        return [
            .log(
                "operation \(record.id) was applied by the operator", .plain(.operationStarted),
                nodes: [record.old.node, record.new.node], group: record.group),
            .store(OperationChange(record: record)),
        ]
    }

    /// Returns why a proposal is obsolete, or nil.
    static func objection(to record: OperationRecord, in cluster: some ClusterState) -> String? {
        guard let group = cluster.groups[record.group],
            group.placementIndex(replica: record.new.replica) != nil
        else {
            return
                "group \(record.group) has no replica on \(cluster.name(record.new.node)) any more"
        }
        guard group.hasLeader, group.leader.node != record.old.node else { return nil }
        return "\(cluster.name(group.leader.node)) leads group \(record.group) now"
    }
}

extension ClusterRecords {
    public func planTransfer(of id: GroupID, to name: String) throws(DatabaseError) -> (
        leader: Placement, next: Placement
    ) {
        try LeaderTransfer.plan(of: id, to: name, in: self)
    }
}
