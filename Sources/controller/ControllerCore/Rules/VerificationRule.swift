// The rule that verifies all tables periodically, and takes the leadership from replicas that were outvoted.
// `DamageFinder` has those replicas replaced.

import KVBase
import ShardCore

struct VerificationRule: Rule {
    static let origin = RuntimeSetting.verifyPeriod.name
    /// The time before a controller's first verification, and between verifications while replicas are in dispute.
    private static let delayMin = Nanoseconds.seconds(3_600)

    var verdicts = ReplicaVerdicts()
    /// When the last verification of all tables ended, in milliseconds since 1970, or 0 if none is known.
    private var endedAt: UInt64 = 0
    private var hasReadRecords = false

    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        let isComparing = cluster.formatVersion >= .replicaComparisons
        if isComparing, !hasReadRecords { readRecords(cluster) }
        verdicts.prune(cluster.groups, cluster.shards, cluster.operations)
        guard isComparing else { return [] }
        let transfers = verdicts.outvoted.elements.compactMap { transfer(from: $0, cluster) }
        guard isDue(cluster) else { return transfers }
        return transfers + [Proposal(action: .verify, reason: "all tables are verified regularly")]
    }

    mutating func observe(_ event: RuleEvent, now: Instant) {
        guard case .operationEnded(let record) = event, let result = record.verification,
            result.tableName == nil, !record.isCancelled || record.isPeriodicVerification
        else { return }
        endedAt = record.endedAt
        if !record.isCancelled, result.findings.divergentCount == 0, result.partialShardCount == 0 {
            verdicts.confirmCopies(before: record.id)
        }
    }

    private func isDue(_ cluster: any ClusterView) -> Bool {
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

    /// Restores what the stored verifications have found, except about replicas that were created or compared since.
    private mutating func readRecords(_ cluster: any ClusterView) {
        hasReadRecords = true
        let records = cluster.operations.elements.map(\.record)
        let next = OperationID(cluster.operations.next)
        // A stored dispute is newer than any verdict in these records.
        var seen = Set(verdicts.disputes.elements.map(\.shard))
        for record in records.reversed() {
            guard let result = record.verification else { continue }
            if result.tableName == nil, record.isFinished,
                !record.isCancelled || record.isPeriodicVerification
            {
                endedAt = max(endedAt, record.endedAt)
            }
            for found in result.findings.divergences where seen.insert(found.shard).inserted {
                let replicas = (cluster.groups[found.group]?.record.placements ?? []).filter {
                    placement in
                    found.nodes.contains(cluster.name(placement.node))
                        && !records.contains {
                            $0.kind.bringsReplica && $0.new.replica == placement.replica
                                && ($0.id > record.id || $0.endedAt >= record.startedAt)
                        }
                }.map(\.replica)
                guard replicas.count == found.nodes.count else { continue }
                verdicts.add(
                    found.hasMajority
                        ? .decided(found.shard, outvoted: replicas)
                        : .disputed(found.shard, among: replicas),
                    in: found.group, next: next, now: cluster.now)
            }
            if result.tableName == nil, record.step == .done, result.partialShardCount == 0 {
                break
            }
        }
    }
}

extension OperationRecord {
    /// Whether this is the verification that runs in the background, which nothing waits for.
    public var isPeriodicVerification: Bool { origin == VerificationRule.origin }
}
