// The rule that verifies all tables periodically, and takes the leadership from replicas that were outvoted.
// `DamageFinder` has those replicas replaced.

import KVBase
import ShardCore

struct VerificationRule: Rule {
    static let origin = RuntimeSetting.verifyPeriod.name
    /// The time before a controller's first verification, and between verifications while replicas are in dispute.
    private static let delayMin = Nanoseconds.seconds(3_600)

    var verdicts = ReplicaVerdicts()
    /// When the last verification of all tables ended, in milliseconds since 1970, or 0 if none is known. It is nil
    /// until the stored operations have been read.
    private var endedAt: UInt64?

    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        verdicts.prune(cluster.groups, cluster.shards, cluster.operations)
        guard cluster.formatVersion >= .replicaComparisons else { return [] }
        let last =
            endedAt
            ?? cluster.operations.elements.map(\.record).filter(\.postponesVerification)
            .map(\.endedAt).max() ?? 0
        endedAt = last
        let transfers = verdicts.outvoted.elements.compactMap { transfer(from: $0, cluster) }
        guard isDue(after: last, cluster) else { return transfers }
        return transfers + [Proposal(action: .verify, reason: "all tables are verified regularly")]
    }

    mutating func observe(_ event: RuleEvent, now: Instant) {
        guard case .operationEnded(let record) = event, let result = record.verification,
            record.postponesVerification
        else { return }
        endedAt = record.endedAt
        if !record.isCancelled, result.findings.divergentCount == 0, result.partialShardCount == 0 {
            verdicts.confirmCopies(before: record.id)
        }
    }

    private func isDue(after endedAt: UInt64, _ cluster: any ClusterView) -> Bool {
        let period = cluster.runtime.time(.verifyPeriod)
        guard period != .zero, cluster.now - cluster.activeSince >= min(period, Self.delayMin)
        else { return false }
        let pause = verdicts.disputes.isEmpty ? period : min(period, Self.delayMin)
        let clock = cluster.wallClock(cluster.now)
        // An end in the future was recorded by a wrong clock, and must not postpone verifications.
        let age = max(clock, endedAt) - min(clock, endedAt)
        return clock > 0 && age >= pause.count / 1_000_000
            && !cluster.operations.open.contains { $0.record.kind == .verifyTables }
    }

    private func transfer(from mark: ReplicaVerdicts.Mark, _ cluster: any ClusterView) -> Proposal?
    {
        guard let group = cluster.groups[mark.group], group.isServing,
            group.placement(of: mark.replica)?.node == group.leader.node,
            !cluster.leaderTransfers.isPending(mark.group),
            let index = group.record.placements.indices.first(where: {
                !verdicts.isOutvoted(group.record.placements[$0].replica)
                    && cluster.isGood($0, in: group)
            })
        else { return nil }
        return Proposal(
            action: .transferLeader(mark.group, to: group.record.placements[index].node),
            reason: "its records differ from those of the majority")
    }
}

extension OperationRecord {
    /// Whether this is the verification that runs in the background, which nothing waits for.
    public var isPeriodicVerification: Bool { origin == VerificationRule.origin }

    /// Whether this is an ended verification of all tables, from which the next period counts.
    fileprivate var postponesVerification: Bool {
        guard let verification, verification.tableName == nil else { return false }
        return isFinished && (!isCancelled || isPeriodicVerification)
    }
}
