import KVBase
import ShardCore

/// Starts an unsafe quorum recovery, and interrupts the operations that depend on the lost majority.
enum RecoveryAdmission {
    static func start(
        _ id: GroupID, from wanted: String?, _ request: RequestID, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) throws(DatabaseError) {
        guard try cluster.find(group: id).record.isRaftGroup else {
            let new = try OwnerRecovery.start(
                cluster.planOwnerLoss(of: id, from: wanted, now: cluster.now), in: cluster)
            try abortRestores(in: id, &cluster, &outbox)
            return OperationStore.begin(new, request: request, &cluster, &outbox)
        }
        let plan = try cluster.planQuorumRecovery(of: id, from: wanted, now: cluster.now)
        let new = QuorumRecovery.start(plan, in: cluster)
        // Operations on the members would wait for a majority that never comes.
        for status in cluster.operations.open
        where status.record.group == id && status.record.work == nil {
            guard !status.isStoring else {
                throw DatabaseError(
                    .unavailable, "operation \(status.record.id) is being stored; retry")
            }
            let reason = "group \(id) is being recovered from quorum loss"
            if status.record.kind.bringsReplica, !status.isProposed {
                let actions = ReplacementChanges(status.record).end(
                    as: .failed, reason, keptBeyond: new.change.record.end, in: cluster)
                ActionExecutor.perform(actions, of: status.record.id, &cluster, &outbox)
            } else {
                OperationStore.finish(
                    OperationChange(record: status.record), as: .failed, reason, &cluster, &outbox)
            }
        }
        try abortRestores(in: id, &cluster, &outbox)
        forgetConfirmations(of: id, &cluster, &outbox)
        OperationStore.begin(new, request: request, &cluster, &outbox)
    }

    /// Makes the operations that may depend on the group repeat their current steps, as under a new controller, because
    /// the recovery may lose commands that the group has already confirmed.
    private static func forgetConfirmations(
        of group: GroupID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        for status in cluster.operations.open where !status.isStoring {
            let id = status.record.id
            if let work = status.record.work, work.source == group || work.target == group {
                StepCommands.discardCommands(of: id, &cluster, &outbox)
                cluster.operations.update(id, as: ShardMove.self) { $0.forgetConfirmations() }
            } else if status.record.restore != nil, status.record.step == .copying {
                for command in cluster.operations.restartStep(of: id) { outbox.forget(command) }
            }
        }
        for former in cluster.pendingDeletions.former.elements {
            cluster.pendingDeletions.update(former.record.operation) { $0.restart() }
        }
    }

    /// Aborts the restores that an unsafe quorum recovery of the group endangers.
    private static func abortRestores(
        in group: GroupID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) throws(DatabaseError) {
        for status in cluster.operations.open {
            let actions = try TableRestore.interrupt(status, forRecoveryOf: group, in: cluster)
            ActionExecutor.perform(actions, of: status.record.id, &cluster, &outbox)
        }
    }
}
