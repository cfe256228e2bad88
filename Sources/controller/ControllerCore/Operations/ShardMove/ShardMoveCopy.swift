import KVBase
import ShardCore

/// The `copy` step of a `ShardMove`. The target's leader drives the copy, so this step only follows the leader's
/// reports, and keeps the copy paused while the operation is paused.
enum ShardMoveCopy {
    static func advance(
        _ operation: OperationSnapshot, _ changes: ShardMoveChanges,
        in cluster: some ShardMoveCluster, now: Instant
    ) -> [OperationAction] {
        let (target, shard) = (changes.work.target, changes.shard)
        let leader = cluster.serving(target)
        if operation.isPaused {
            guard operation.isHoldDue, let leader else { return [.measure(.idle)] }
            return [.measure(.idle), .holdCopy(shard.id, in: target, leader: leader), .note("")]
        }
        var actions: [OperationAction] = leader == nil ? [.measure(.copyInterrupted)] : []
        let silence = now - operation.progressedAt
        guard let report = cluster.copyReport(of: shard.id), report.epoch == shard.epoch else {
            if leader == nil { return actions + [.measure(.idle), .noLeader(of: target)] }
            // The target refuses a verification of an incomplete copy, so it is safe to try one.
            return silence >= cluster.settings.copySilence ? [changes.advance(to: .verifying)] : []
        }
        if report.isThrottled { actions.append(.measure(.copyThrottled)) }
        let hasAdvanced = report.bytes != operation.reportedBytes
        if hasAdvanced { actions.append(.measure(.copyAdvanced(report))) }
        if report.isWhole {
            // A report covers only the current leader's part of the copy.
            var total = operation.copied
            if hasAdvanced { total.count(report, now: now) }
            let outcome = "\(quantity(report.storedBytes)) are copied"
            actions.append(changes.advance(to: .verifying, outcome, copiedBytes: total.bytes))
        } else if !hasAdvanced, silence > cluster.settings.stallTimeout {
            actions.append(.note("nothing was copied for \(silence.count / 1_000_000_000) s"))
        } else if report.isThrottled {
            actions.append(
                .note("the copy is throttled: clients need the CPU or the disk"))
        } else {
            actions.append(.note(""))
        }
        return actions
    }
}
