import KVBase
import ShardCore

/// Handles proposals, which are operations that a rule has stored for an operator to apply. They are withdrawn
/// when they become obsolete.
enum ProposalReview {
    /// Returns the request whose plan shows what applying a proposal would do now.
    static func request(_ id: OperationID, _ cluster: ClusterRecords) throws(DatabaseError)
        -> OperationRequest
    {
        let record = try find(proposal: id, cluster).record
        if record.kind == .transfer {
            return .transfer(record.group, node: cluster.name(record.new.node))
        }
        guard let work = record.work else {
            return record.kind == .addReplica
                ? .addReplica(record.group, on: cluster.name(record.new.node), isNamed: false)
                : .replace(
                    node: cluster.name(record.old.node), group: record.group,
                    with: cluster.name(record.new.node),
                    isNamed: false)
        }
        if let change = ShardAdmission.outdatedAssumption(of: work, in: cluster) {
            throw .outdatedPlan(change)
        }
        let target = cluster.formations.target(of: record)
        switch record.kind {
        case .split:
            var request = SplitRequest(
                table: cluster.tables[work.table]?.name ?? "", shard: work.shard, at: work.cut,
                to: work.moving == .none ? nil : target)
            request.movesLower = work.moving == work.shard
            return .split(request)
        case .merge: return .merge(work.shard)
        default: return .move(work.shard, to: target)
        }
    }

    private static func find(proposal id: OperationID, _ cluster: ClusterRecords)
        throws(DatabaseError) -> OperationStatus
    {
        let status = try cluster.find(id)
        guard status.isProposed else {
            throw DatabaseError(
                .refused,
                "operation \(id) is \(status.record.step.displayName), not proposed: there is nothing to apply"
            )
        }
        return status
    }

    static func apply(
        _ id: OperationID, _ request: RequestID, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) throws(DatabaseError) {
        let status = try find(proposal: id, cluster)
        let record = status.record
        guard !status.isStoring else {
            throw DatabaseError(.unavailable, "operation \(id) is being stored; retry")
        }
        let actions: [OperationAction]
        if let work = record.work {
            if let change = ShardAdmission.outdatedAssumption(of: work, in: cluster) {
                let error = DatabaseError.outdatedPlan(change)
                ActionExecutor.perform(
                    [.end(record, as: .failed, error.message)], of: id, &cluster, &outbox)
                throw error
            }
            actions = try ShardAdmission.apply(record, work, in: cluster, now: cluster.now)
        } else if record.kind == .transfer {
            actions = try LeaderTransfer.apply(record, in: cluster)
        } else {
            actions = try ReplacementAdmission.apply(record, in: cluster, now: cluster.now)
        }
        cluster.operations.update(id) { $0.requests.append(request) }
        ActionExecutor.perform(actions, of: id, &cluster, &outbox)
    }

    static func proposeTransfer(
        of id: GroupID, to node: NodeID, by rule: RuleName, because reason: String,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        guard
            let new = LeaderTransfer.propose(
                of: id, to: node, by: rule, because: reason, in: cluster),
            cluster.stopped(
                rule, now: cluster.now, where: { $0.kind == .transfer && $0.group == id }) == nil
        else { return }
        OperationStore.begin(new, request: nil, &cluster, &outbox)
    }

    static func withdrawObsolete(_ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        for status in cluster.operations.open where status.isProposed && !status.isStoring {
            guard let rule = status.record.rule,
                let reason = objection(to: status.record, of: rule, cluster)
            else { continue }
            OperationStore.finish(
                OperationChange(record: status.record), as: .cancelled, "withdrawn: \(reason)",
                &cluster, &outbox)
        }
    }

    /// Returns why a proposal is obsolete, or nil.
    private static func objection(
        to record: OperationRecord, of rule: RuleName, _ cluster: ClusterRecords
    ) -> String? {
        if let reason = cluster.mode(of: rule).objectionToProposals { return reason }
        if let work = record.work {
            guard let shard = cluster.shards[work.shard] else {
                return "shard \(work.shard) no longer exists"
            }
            guard shard.epoch == work.epoch else { return "shard \(work.shard) has changed" }
            // Repair moves shards only to bring them together.
            let isHarmless =
                rule == .repair
                || rule == .largeShard && work.moving == .none
                    && cluster.keyspace.allowsCut(of: shard)
            if !isHarmless, let reason = cluster.keyspace.objection(to: work) { return reason }
            if let running = cluster.operations.working(on: work.shard) {
                return "operation \(running.record.id) is in progress on shard \(work.shard)"
            }
        }
        if record.kind.bringsReplica,
            let reason = ReplacementAdmission.objection(to: record, in: cluster)
        {
            return reason
        }
        if record.kind == .transfer, let reason = LeaderTransfer.objection(to: record, in: cluster)
        {
            return reason
        }
        if rule == .rebalance, cluster.wallClock(cluster.now) >= record.startedAt + 3_600_000 {
            return "the proposal expired after an hour and will be re-evaluated"
        }
        return cluster.rules.objection(to: record, in: cluster)
    }
}
