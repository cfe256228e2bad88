import KVBase
import ShardCore

/// Starts the operations that carry out plans for replicas and shards, whether an operator or a rule made them.
enum OperationStarter {
    static func start(
        _ plan: Replacement, origin: String = OperationRecord.operatorOrigin,
        reason: String = OperationRecord.operatorReason, parent: OperationID = .none,
        request: RequestID? = nil, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let actions = ReplacementAdmission.start(
            plan, origin: origin, reason: reason, parent: parent, in: cluster)
        ActionExecutor.perform(actions, request: request, &cluster, &outbox)
    }

    /// Starts or proposes a split, move or merge. A plan that is out of date is refused, and the refusal is logged.
    static func start(
        _ plan: ShardPlan, origin: String = OperationRecord.operatorOrigin,
        reason: String = OperationRecord.operatorReason, isProposal: Bool = false,
        parent: OperationID = .none, request: RequestID? = nil, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        let id = OperationID(cluster.operations.next)
        do throws(DatabaseError) {
            let actions = try ShardAdmission.start(
                plan, origin: origin, reason: reason, isProposal: isProposal, parent: parent,
                in: cluster)
            ActionExecutor.perform(actions, request: request, &cluster, &outbox)
        } catch {
            if let request { outbox.respond(request, .failure(error)) }
            return outbox.decide(
                "refused \(plan.kind) of shard \(plan.shard.id): \(error.message)",
                event: .plain(.refused), shard: plan.shard.id, in: cluster)
        }
        if plan.choosesLeader {
            cluster.formations.add(plan.formsOn.map(\.node), for: id, among: cluster.operations)
        }
    }

    /// Cancels a running operation, or undoes a finished shard move by starting a move back.
    static func reverse(
        _ id: OperationID, _ request: RequestID, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) throws(DatabaseError) {
        let record = try cluster.find(id).record
        guard record.isFinished else {
            return try cluster.operations.requestCancellation(of: id, by: request)
        }
        let (shard, group) = try OperationUndo(record: record, cluster: cluster).reversal()
        let plan = try cluster.shardPlanner.plan(moveOf: shard, to: .group(group), now: cluster.now)
        start(plan, reason: "reverses operation \(id)", request: request, &cluster, &outbox)
    }

    /// Starts one step of the rebalance `id` as a child operation: a replica replacement, a shard operation or a
    /// leadership transfer.
    static func beginPart(
        _ step: RebalanceStep, of id: OperationID, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        guard let parent = cluster.operations[id]?.record else { return }
        let part = "part of operation \(parent.id): "
        switch step {
        case .replica(let plan, let reason):
            start(
                plan, origin: parent.origin, reason: part + reason, parent: parent.id, &cluster,
                &outbox)
        case .shard(let plan, let reason):
            start(
                plan, origin: parent.origin, reason: part + reason, parent: parent.id, &cluster,
                &outbox)
        case .leader(let group, let from, let to, let reason):
            let record = OperationRecord(
                id: cluster.operations.takeID(), kind: .transfer, step: .moving,
                origin: parent.origin, reason: part + reason, parent: parent.id, group: group,
                old: from, new: to)
            OperationStore.begin(
                OperationChange(record: record, usesIDs: true), request: nil,
                "moves the leader of group \(group) from \(cluster.name(from.node)) to \(cluster.name(to.node))",
                &cluster, &outbox)
        }
    }
}
