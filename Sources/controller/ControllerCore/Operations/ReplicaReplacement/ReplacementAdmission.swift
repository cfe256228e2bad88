import KVBase
import ShardCore

/// Turns a planned replacement into a `ReplicaReplacement`, at once or as a proposal that an
/// operator applies later. A proposal reserves no spare and no replica ID.
enum ReplacementAdmission {
    static func start(
        _ plan: Replacement, origin: String = OperationRecord.operatorOrigin,
        reason: String = OperationRecord.operatorReason, parent: OperationID = .none,
        in cluster: some ReplacementCluster
    ) -> [OperationAction] {
        guard cluster.nodes[plan.node] != nil else { return [] }
        var record = proposal(of: plan, origin: origin, reason: reason)
        record.parent = parent
        let (change, ids) = ReplacementChanges(record).creation(of: plan, in: cluster)
        return [
            .allocate(ids),
            .begin(NewOperation(change: change, description: cluster.describe(plan))),
        ]
    }

    // MARK: Proposals

    static func propose(
        _ plan: Replacement, origin: String, reason: String, in cluster: some ReplacementCluster
    ) -> [OperationAction] {
        // Proposals about shards and leaders have limits of their own, so that they cannot hide a repair.
        let waiting = cluster.operations.open.count {
            $0.isProposed && $0.record.kind.bringsReplica
        }
        guard waiting < cluster.settings.proposalsMax else { return [] }
        let change = OperationChange(record: proposal(of: plan, origin: origin, reason: reason))
        let description = "proposes: it " + cluster.describe(plan)
        return [.begin(NewOperation(change: change, description: description))]
    }

    private static func proposal(of plan: Replacement, origin: String, reason: String)
        -> OperationRecord
    {
        OperationRecord(
            kind: plan.isAddition ? .addReplica : .replaceReplica, step: .proposed, origin: origin,
            reason: reason, group: plan.group, old: plan.old, new: plan.new)
    }

    /// Starts a proposed replacement. If the proposed node cannot take the replica now, another node is chosen.
    static func apply(_ record: OperationRecord, in cluster: some ReplacementCluster, now: Instant)
        throws(DatabaseError) -> [OperationAction]
    {
        try cluster.checkFree(record.group)
        guard let group = cluster.groups[record.group], isNeeded(record, in: group) else {
            throw .outdatedPlan(obsolescence(of: record, in: cluster))
        }
        try cluster.checkServes(group)
        func choose(only node: NodeID) throws(DatabaseError) -> Replacement {
            try cluster.chooseNode(
                for: record, only: node, avoiding: [], allowsDegraded: true, now: now
            ).get()
        }
        let plan: Replacement
        do { plan = try choose(only: record.new.node) } catch { plan = try choose(only: .none) }
        let (change, ids) = ReplacementChanges(record).creation(of: plan, in: cluster)
        return [
            .allocate(ids),
            .log(
                "operation \(record.id) was applied by the operator: \(cluster.describe(plan))",
                .plain(.operationStarted),
                nodes: [plan.old.node, plan.node].filter { $0 != .none },
                group: plan.group),
            .store(change),
        ]
    }

    /// Returns why a proposal is obsolete, or nil.
    static func objection(to record: OperationRecord, in cluster: some ClusterState) -> String? {
        guard let group = cluster.groups[record.group], isNeeded(record, in: group) else {
            return obsolescence(of: record, in: cluster)
        }
        return cluster.operations.working(on: record.group).map {
            "operation \($0.record.id) is in progress on group \(record.group)"
        }
    }

    private static func isNeeded(_ record: OperationRecord, in group: GroupStatus) -> Bool {
        record.kind == .addReplica
            ? group.lacking > 0 : group.placementIndex(replica: record.old.replica) != nil
    }

    private static func obsolescence(of record: OperationRecord, in cluster: some ClusterState)
        -> String
    {
        record.kind == .addReplica
            ? "group \(record.group) is no longer under-replicated"
            : "group \(record.group) has no replica on \(cluster.name(record.old.node)) any more"
    }
}
