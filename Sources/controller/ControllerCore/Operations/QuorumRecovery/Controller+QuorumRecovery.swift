// Starts an unsafe quorum recovery, and interrupts the operations that depend on the lost majority.

import KVBase
import ShardCore

extension Controller: QuorumRecoveryCluster {
    /// Plans an unsafe quorum recovery of a group, or reports why it is refused.
    public func planQuorumRecovery(
        of id: GroupID, from wanted: String?, now: Instant
    ) throws(DatabaseError) -> QuorumRecoveryPlan {
        try QuorumRecoveryPlan(for: find(group: id), from: wanted, in: self)
    }

    mutating func revive(
        _ id: GroupID, from wanted: String?, _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        guard try find(group: id).record.isRaftGroup else {
            let new = try OwnerRecovery.start(
                planOwnerLoss(of: id, from: wanted, now: now), in: self)
            try giveUpRestores(in: id, now: now, into: &effects)
            return begin(new, request: request, now: now, into: &effects)
        }
        let plan = try planQuorumRecovery(of: id, from: wanted, now: now)
        let new = QuorumRecovery.start(plan, in: self)
        // Operations on the members would wait for a majority that never comes.
        for status in operations.open where status.record.group == id && status.record.work == nil {
            guard !status.isStoring else {
                throw DatabaseError(
                    .unavailable, "operation \(status.record.id) is being stored; retry")
            }
            let reason = "group \(id) is being recovered from quorum loss"
            if status.record.kind.bringsReplica, !status.isProposed {
                let actions = ReplacementChanges(status.record).end(
                    as: .failed, reason, keptBeyond: new.change.record.end, in: self)
                perform(actions, of: status.record.id, now: now, into: &effects)
            } else {
                finish(
                    OperationChange(record: status.record), as: .failed, reason, now: now,
                    into: &effects)
            }
        }
        try giveUpRestores(in: id, now: now, into: &effects)
        forgetConfirmations(of: id)
        begin(new, request: request, now: now, into: &effects)
    }

    /// The group may lose what it has confirmed, so operations repeat their steps as under a new controller.
    private mutating func forgetConfirmations(of group: GroupID) {
        for status in operations.open where !status.isStoring {
            let id = status.record.id
            if let work = status.record.work, work.source == group || work.target == group {
                discardCommands(of: id)
                operations.update(id, as: ShardMove.self) { $0.forgetConfirmations() }
            } else if status.record.restore != nil, status.record.step == .copying {
                for command in operations.restartStep(of: id) { outbox.forget(command) }
            }
        }
        for former in pendingDeletions.former.elements {
            pendingDeletions.update(former.record.operation) { $0.restart() }
        }
    }
}
