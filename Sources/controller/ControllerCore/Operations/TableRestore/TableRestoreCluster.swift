import KVBase
import ShardCore

/// The cluster state that a table restore or a drill reads.
protocol TableRestoreCluster: QuorumGroupState {
    var ids: IDAllocators { get }
    var restoreSources: RestoreSources { get }

    /// Compares the digests that the group's replicas computed above a log index.
    func compare(_ shard: Shard, in group: GroupID, above: LogIndex) -> DigestComparison
    /// Returns the replicas that can take part in restoring a shard of a quorum table. Returns nil for a shard of any
    /// other table, or if its group does not exist.
    func restoreReplicas(of shard: Shard, _ table: Table) -> QuorumRestoreReplicas?
    /// Returns how many pages of these groups the data backup still lacks.
    func pagesAwaitingBackup(in groups: Set<GroupID>) -> UInt64
}

/// The replicas that can take part in restoring a shard of a quorum table.
struct QuorumRestoreReplicas {
    var live: [ReplicaID]
    /// The replicas that can read the backup and distribute the records. Empty until enough replicas have the shard.
    var readers: [Placement]
    var areAllLive: Bool
}

extension ClusterRecords: TableRestoreCluster {
    func restoreReplicas(of shard: Shard, _ table: Table) -> QuorumRestoreReplicas? {
        guard let status = owners[shard.id], let group = groups[shard.group] else { return nil }
        let live = zip(group.record.placements, group.reports).filter { placement, report in
            nodes[placement.node]?.isLive == true && report?.state == .active
        }.map(\.0)
        let holding = live.filter { status.settled.contains($0.replica) }
        let configured = holding.filter { nodes[$0.node]?.backup != nil }
        let readers = configured.isEmpty ? holding : configured
        return QuorumRestoreReplicas(
            live: live.map(\.replica), readers: isReady(status, table) ? readers : [],
            areAllLive: live.count == group.record.placements.count)
    }

    func pagesAwaitingBackup(in groups: Set<GroupID>) -> UInt64 {
        guard hasDataBackup else { return 0 }
        return dataBackup.elements.filter { groups.contains($0.source) && !$0.isAway }
            .reduce(0) { $0 + UInt64($1.report?.pagesDue ?? 1) }
    }
}
