import KVBase
import ShardCore

/// The cluster state that an unsafe quorum recovery reads.
protocol QuorumRecoveryCluster: OwnerRecoveryCluster {
    /// Returns the live nodes whose replicas of the group do not stand for election, because they lack log entries.
    func lackingNodes(of group: GroupStatus) -> [NodeID]
}

/// Unsafe quorum recovery: on an operator's request, a group that permanently lost its majority continues with the
/// surviving replicas (docs/internals/repair.md). Writes that only the lost replicas held are lost.
///
/// The only stored step is `moving`. The group's reports decide what to do within it: `reformGroup` until the group
/// has a leader, then `adoptMembers`. A `Reconciliation` follows, because the survivors may have outdated shards.
struct QuorumRecovery: OperationMachine {
    /// How far a recovery raises the group's term, in order to exceed every term that the lost
    /// replicas can have reached unnoticed.
    private static let termJump: UInt64 = 1_000

    static func start(_ plan: QuorumRecoveryPlan, in cluster: some ClusterState) -> NewOperation {
        var record = OperationRecord(
            kind: .revive, step: .moving, group: plan.group, new: plan.chosen)
        record.end = plan.replicas.first { $0.member == plan.chosen }?.end
        let lost = plan.replicas.filter { !$0.isLeft && $0.member != plan.chosen }.map(\.member)
        return NewOperation(
            change: OperationChange(record: record),
            description:
                "recovers group \(plan.group) from its replica on \(cluster.name(plan.chosen.node)), entry "
                + "\(plan.lastIndex), without \(cluster.names(of: lost))")
    }

    func advance(
        _ operation: OperationSnapshot, in cluster: some QuorumRecoveryCluster, now: Instant
    ) -> [OperationAction] {
        guard let group = cluster.groups[operation.record.group], !group.isStoring else {
            return []
        }
        guard group.record.isRaftGroup else {
            return OwnerRecovery.advance(operation.record, group, in: cluster)
        }
        let survivors = SurvivingReplicas(of: group, in: cluster)
        guard group.hasLeader, group.isServing,
            let voters = group.leaderReport?.members.filter({ $0.role != .learner }),
            !voters.isEmpty
        else { return reformGroup(operation, group, survivors, in: cluster) }
        let kept = group.record.placements.filter { placement in
            voters.contains { $0.replica == placement.replica }
        }
        return adoptMembers(kept, operation.record, group, survivors, in: cluster)
    }

    /// Tells the chosen replica to lead a group of only the surviving replicas. Waits or fails instead if the group's
    /// majority may still be alive.
    private func reformGroup(
        _ operation: OperationSnapshot, _ group: GroupStatus, _ survivors: SurvivingReplicas,
        in cluster: some QuorumRecoveryCluster
    ) -> [OperationAction] {
        let record = operation.record
        if let node = survivors.awaitedNode {
            return [.note("\(cluster.name(node)) may come back")]
        }
        // If the group were re-formed once that leader dies, it would lose what the majority accepted meanwhile.
        if let unheard = survivors.unheardLeader, unheard.node != record.new.node {
            return [.end(record, as: .failed, unheard.explanation)]
        }
        // Once the command was sent, only the next leader shows whether it took effect.
        guard !survivors.areMajority else {
            let reason = survivors.majorityText
            return [operation.mayHaveSent ? .note(reason) : .end(record, as: .failed, reason)]
        }
        guard operation.isDue else { return [] }
        guard cluster.nodes[record.new.node]?.isLive == true else {
            return [.note("\(cluster.name(record.new.node)) sends no heartbeats")]
        }
        let voters = survivors.replicas.filter { $0.isLeft || $0.member == record.new }.map(
            \.member)
        let term = Term(group.highestTerm.rawValue + Self.termJump)
        return [
            .sendToNode(
                .reform(record.group, record.new.replica, term, voters: voters), record.new.node)
        ]
    }

    /// Ends the recovery by storing `kept`, the voters that the new leader reports, as the group's replicas, and
    /// retiring the others. The operation fails if no replica was dropped.
    private func adoptMembers(
        _ kept: [Placement], _ record: OperationRecord, _ group: GroupStatus,
        _ survivors: SurvivingReplicas, in cluster: some QuorumRecoveryCluster
    ) -> [OperationAction] {
        let lost = group.record.placements.filter { !kept.contains($0) }
        guard !lost.isEmpty else {
            let outcome = "group \(record.group) has regained its quorum: nothing was lost"
            return [.end(record, as: .failed, outcome)]
        }
        var next = GroupRecord(group: group.record, wanted: group.wanted)
        next.group.placements = kept
        next.createdMask = UInt8(truncatingIfNeeded: (1 << kept.count) - 1)
        let event = ClusterEvent.quorumRecovered(
            group: record.group, left: kept.count, wanted: group.wanted, isQuorumTable: false)
        guard let (id, reconciliation) = Reconciliation.follow(record, among: cluster.operations)
        else { return [] }
        let outcome =
            "\(event.text), led by \(cluster.name(group.leader.node)); repair adds the others, "
            + "and operation \(id) reconciles its shards with the map"
        var actions = [reconciliation]
        // A replica that is already back must be judged before its next report.
        for replica in survivors.replicas
        where replica.lastIndex != nil && lost.contains(replica.member) {
            actions.append(.rememberLogEnd(replica.end, of: replica.member.replica))
        }
        let retired = lost.map {
            RetiredReplica(
                group: record.group, replica: $0.replica, node: $0.node,
                reason: "operation \(record.id): \(outcome)", end: record.end)
        }
        let change = OperationChange(record: record, group: next, retired: retired)
        return actions + [.finish(change, as: .done, outcome: outcome, event: event)]
    }

    func obstacleToCancel(_ operation: OperationSnapshot, in cluster: some QuorumRecoveryCluster)
        -> DatabaseError?
    {
        let record = operation.record
        guard operation.mayHaveSent else { return nil }
        return DatabaseError(
            .refused,
            "operation \(record.id) may already have recovered group \(record.group); if "
                + "\(cluster.name(record.new.node)) is lost too, recover from another node: kvctl "
                + "group unsafe-recover \(record.group) --from NODE")
    }

    func cancel(
        _ operation: OperationSnapshot, in cluster: some QuorumRecoveryCluster, now: Instant
    ) -> [OperationAction] {
        [.end(operation.record, as: .cancelled, "stopped by the operator")]
    }
}
