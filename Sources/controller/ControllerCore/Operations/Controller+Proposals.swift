// Proposals of rules: what they would do, and their end when their grounds are gone.

import KVBase
import ShardCore

extension Controller {
    /// The request whose plan says what applying a proposal would do now.
    public func proposed(_ id: OperationID) throws(DatabaseError) -> OperationRequest {
        let record = try find(id).record
        guard record.step == .proposed else {
            throw DatabaseError(
                .refused,
                "operation \(id) is \(record.step.words), not proposed: there is nothing to apply")
        }
        if record.kind == .transfer { return .transfer(record.group, node: name(record.new.node)) }
        guard let work = record.work else {
            return record.kind == .addReplica
                ? .addReplica(record.group, on: name(record.new.node), isNamed: false)
                : .replace(
                    node: name(record.old.node), group: record.group, with: name(record.new.node),
                    isNamed: false)
        }
        if let change = whatMoved(since: work) { throw worldMoved(change) }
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

    /// Why a proposal has no grounds any more, or nil.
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
        if record.kind.bringsReplica, let reason = objection(toReplacement: record) {
            return reason
        }
        if record.kind == .transfer, let reason = objection(toTransfer: record) { return reason }
        if rule == .rebalance, wallClock(now) >= record.startedAt + 3_600_000 {
            return "the proposal expired after an hour and will be re-evaluated"
        }
        return rules.objection(to: record, in: self)
    }
}
