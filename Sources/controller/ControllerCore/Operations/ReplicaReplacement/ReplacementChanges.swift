// How a replacement ends: the group has the new replica, or the new one is taken out again and perhaps
// another node is tried.

import KVBase
import ShardCore

extension Controller {
    /// The group has the new replica as voter, or as owner: the cluster map follows, the old one is retired.
    mutating func settle(
        _ record: OperationRecord, _ group: GroupStatus, owners: [OwnerRecord] = [], now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard !group.isStoring else { return }
        var next = group.current
        next.place(
            voters(of: group, after: record).sorted { $0.replica < $1.replica },
            others: next.others.filter { $0.replica != record.new.replica })
        let isAdded = record.kind == .addReplica
        let event: ClusterEvent =
            isAdded
            ? .replicaAdded(group: record.group, node: name(record.new.node))
            : .replicaReplaced(
                group: record.group, from: name(record.old.node), to: name(record.new.node))
        let outcome =
            event.text(at: level)
            + (isAdded ? ", \(next.group.placements.count) of \(group.wanted)" : "")
            + (record.isCancelled ? "; the cancellation came too late" : "")
        finish(
            OperationChange(
                record: record, group: next, owners: owners,
                nodes: [takeFromPool(record.new.node)],
                // One that an operator gave up meanwhile may have what nobody else has.
                retired: record.old == .nowhere || leftovers.retired[record.old.replica] != nil
                    ? []
                    : [
                        RetiredReplica(
                            group: record.group, replica: record.old.replica,
                            node: record.old.node,
                            reason: "operation \(record.id): \(outcome) (\(record.reason))")
                    ]), as: .done, outcome, event: event, now: now, into: &effects)
    }

    /// Stops before the swap.
    mutating func abandon(
        _ record: OperationRecord, _ reason: String, now: Instant,
        _ effects: inout ControllerEffects
    ) {
        var record = record
        record.isCancelled = true
        record.isPaused = false
        record.outcome = reason
        if record.step == .creating {
            return endReplacement(record, as: .cancelled, reason, now: now, &effects)
        }
        record.step = .retracting
        decide(
            "operation \(record.id) is aborting: \(reason)", event: .plain(.operationAborting),
            nodes: [record.old.node].filter { $0 != .none },
            group: record.group, operation: record.id, now: now, into: &effects)
        save(OperationChange(record: record), now: now, into: &effects)
    }

    /// The new replica's node failed: take the replica out, then try another node.
    mutating func retarget(
        _ record: OperationRecord, _ reason: String, now: Instant,
        into effects: inout ControllerEffects
    ) {
        var record = record
        record.outcome = reason
        record.avoided.append(record.new.node)
        if record.step == .creating { return retracted(record, now: now, into: &effects) }
        record.step = .retracting
        decide(
            "operation \(record.id) is looking for another node: \(reason)",
            event: .plain(.operationProgress), nodes: [record.new.node],
            group: record.group, operation: record.id, now: now, into: &effects)
        save(OperationChange(record: record), now: now, into: &effects)
    }

    /// The new replica is not in the group (any more).
    mutating func retracted(
        _ record: OperationRecord, now: Instant, into effects: inout ControllerEffects
    ) {
        if record.isCancelled {
            let outcome = record.outcome.isEmpty ? "stopped by the operator" : record.outcome
            return endReplacement(record, as: .cancelled, outcome, now: now, &effects)
        }
        if record.origin != OperationRecord.operatorOrigin, let group = groups[record.group],
            let index = group.placementIndex(replica: record.old.replica), isGood(index, in: group)
        {
            // The old replica is as good as ever: no other node is needed.
            return endReplacement(record, as: .failed, record.outcome, now: now, &effects)
        }
        // A rule decides in its next pass whether a degraded node will do.
        let places = record.rule == nil ? places(now: now) : places(now: now).withoutDegraded()
        let plan = choose(
            record.group, replacing: record.old, preference(of: record),
            avoiding: record.avoided, in: places)
        switch plan {
        case .failure(let error):
            endReplacement(
                record, as: .failed, "\(record.outcome); \(error.message)", now: now, &effects)
        case .success(let plan):
            let (retired, restored) = release(record, "its node failed: \(record.outcome)")
            var next = record
            next.step = .creating
            next.wasSpare = isStandIn(plan, avoiding: record.avoided)
            next.new = Placement(
                replica: IDAllocators.take(&ids.replica), node: plan.node, disk: plan.disk)
            groups.forget(newcomer: record.new.replica)
            decide(
                "operation \(record.id): \(record.outcome); \(describe(plan))",
                event: .plain(.operationProgress),
                nodes: [record.new.node, plan.node], group: record.group, operation: record.id,
                now: now, into: &effects)
            save(
                OperationChange(
                    record: next, nodes: restored + [takeFromPool(plan.node)], retired: [retired],
                    usesIDs: true), now: now, into: &effects)
        }
    }

    /// Ends without a swap: the new replica is retired, its node goes back to the pool. `end`: of the log with which a revived
    /// group goes on; the new replica may be the only one that has more.
    mutating func endReplacement(
        _ record: OperationRecord, as step: OperationRecord.Step, _ outcome: String,
        keptBeyond end: LogEnd? = nil, now: Instant,
        _ effects: inout ControllerEffects
    ) {
        var (retired, restored) = release(record, outcome)
        retired.end = end
        if end != nil, let report = groups.newcomers[retired.replica] {
            leftovers.hear(
                LogEnd(term: report.lastTerm, index: report.lastIndex), of: retired.replica)
        }
        groups.forget(newcomer: record.new.replica)
        finish(
            OperationChange(record: record, nodes: restored, retired: [retired]), as: step,
            outcome, now: now, into: &effects)
    }

    private func release(_ record: OperationRecord, _ reason: String) -> (RetiredReplica, [Node]) {
        let retired = RetiredReplica(
            group: record.group, replica: record.new.replica, node: record.new.node,
            reason: "operation \(record.id): \(reason)")
        let isUsed = operations.open.contains {
            $0.record.id != record.id && $0.record.kind.bringsReplica
                && !$0.isProposed
                && $0.destination?.node == record.new.node
        }
        guard record.wasSpare, !isUsed, let node = nodes[record.new.node], node.groups.isEmpty
        else { return (retired, []) }
        var spare = node.record
        spare.isSpare = true
        return (retired, [spare])
    }
}
