// Proposals are operations that a rule has stored for an operator to apply. They end when they become obsolete.

import KVBase
import ShardCore

extension Controller {
    /// Returns the request whose plan shows what applying a proposal would do now.
    public func proposed(_ id: OperationID) throws(DatabaseError) -> OperationRequest {
        let record = try find(proposal: id).record
        if record.kind == .transfer { return .transfer(record.group, node: name(record.new.node)) }
        guard let work = record.work else {
            return record.kind == .addReplica
                ? .addReplica(record.group, on: name(record.new.node), isNamed: false)
                : .replace(
                    node: name(record.old.node), group: record.group, with: name(record.new.node),
                    isNamed: false)
        }
        if let change = ShardAdmission.outdatedAssumption(of: work, in: self) {
            throw .outdatedPlan(change)
        }
        let target = formations.target(of: record)
        switch record.kind {
        case .split:
            var request = SplitRequest(
                table: tables[work.table]?.name ?? "", shard: work.shard, at: work.cut,
                to: work.moving == .none ? nil : target)
            request.movesLower = work.moving == work.shard
            return .split(request)
        case .merge: return .merge(work.shard)
        default: return .move(work.shard, to: target)
        }
    }

    private func find(proposal id: OperationID) throws(DatabaseError) -> OperationStatus {
        let status = try find(id)
        guard status.isProposed else {
            throw DatabaseError(
                .refused,
                "operation \(id) is \(status.record.step.words), not proposed: there is nothing to apply"
            )
        }
        return status
    }

    mutating func apply(
        _ id: OperationID, _ request: RequestID, now: Instant, into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        let status = try find(proposal: id)
        let record = status.record
        guard !status.isStoring else {
            throw DatabaseError(.unavailable, "operation \(id) is being stored; retry")
        }
        let actions: [OperationAction]
        if let work = record.work {
            if let change = ShardAdmission.outdatedAssumption(of: work, in: self) {
                let error = DatabaseError.outdatedPlan(change)
                perform(
                    [.end(record, as: .failed, error.message)], of: id, now: now, into: &effects)
                throw error
            }
            actions = try ShardAdmission.apply(record, work, in: self, now: now)
        } else if record.kind == .transfer {
            actions = try LeaderTransfer.apply(record, in: self)
        } else {
            actions = try ReplacementAdmission.apply(record, in: self, now: now)
        }
        operations.update(id) { $0.requests.append(request) }
        perform(actions, of: id, now: now, into: &effects)
    }

    mutating func proposeTransfer(
        of id: GroupID, to node: NodeID, by rule: RuleName, because reason: String,
        into effects: inout ControllerEffects
    ) {
        guard
            let new = LeaderTransfer.propose(of: id, to: node, by: rule, because: reason, in: self),
            stopped(rule, now: now, where: { $0.kind == .transfer && $0.group == id }) == nil
        else { return }
        // An older controller would carry out a proposed transfer at once.
        guard formatVersion >= .proposedTransfers else {
            return sayOnce(
                rule, .group(id),
                "\(rule.rawValue) suggests moving the leader of group \(id) to \(name(node)): \(reason)",
                nodes: [new.change.record.old.node, node], now: now, into: &effects)
        }
        begin(new, request: nil, now: now, into: &effects)
    }

    mutating func withdrawProposals(now: Instant, into effects: inout ControllerEffects) {
        for status in operations.open where status.isProposed && !status.isStoring {
            guard let rule = status.record.rule,
                let reason = objection(to: status.record, of: rule, now: now)
            else { continue }
            finish(
                OperationChange(record: status.record), as: .cancelled, "withdrawn: \(reason)",
                now: now, into: &effects)
        }
    }

    /// Returns why a proposal is obsolete, or nil.
    private func objection(
        to record: OperationRecord, of rule: RuleName, now: Instant
    ) -> String? {
        if let reason = mode(of: rule).objectionToProposals { return reason }
        if let work = record.work {
            guard let shard = shards[work.shard] else {
                return "shard \(work.shard) no longer exists"
            }
            guard shard.epoch == work.epoch else { return "shard \(work.shard) has changed" }
            let enforcesRate =
                rule == .hotShard && runtime.explicit(.splitRate) != nil
                && !rules.balancing.hasProposedForCost(record)
            let policy = enforcesRate || rule == .largeShard ? keyspace : balancingKeyspace
            // Repair moves shards only to bring them together.
            let isHarmless =
                rule == .repair
                || rule == .largeShard && work.moving == .none && keyspace.allowsCut(of: shard)
            if !isHarmless, let reason = policy.objection(to: work) { return reason }
            if let running = operations.working(on: work.shard) {
                return "operation \(running.record.id) is in progress on shard \(work.shard)"
            }
        }
        if record.kind.bringsReplica,
            let reason = ReplacementAdmission.objection(to: record, in: self)
        {
            return reason
        }
        if record.kind == .transfer, let reason = LeaderTransfer.objection(to: record, in: self) {
            return reason
        }
        if rule == .rebalance, wallClock(now) >= record.startedAt + 3_600_000 {
            return "the proposal expired after an hour and will be re-evaluated"
        }
        return rules.objection(to: record, in: self)
    }
}
