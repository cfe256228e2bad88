import KVBase
import ShardCore

/// The cluster state that a reconciliation reads.
protocol ReconciliationCluster: ClusterState {
    var ids: IDAllocators { get }
    /// When the metadata was last restored, in milliseconds since 1970; 0 for never.
    var restoredAt: UInt64 { get }
    var pendingDeletions: PendingDeletions { get }

    /// Returns the live node that uploads the group's data backup.
    func backupUploader(of group: GroupID) -> NodeID?
    /// Returns the commands that reserve these tables' names in `_keys`. A table is left out if the group that stores
    /// its name has no serving leader.
    func nameClaims(for tables: [Table]) -> [NameClaim]
}

extension ClusterRecords: ReconciliationCluster {
    func backupUploader(of group: GroupID) -> NodeID? {
        dataBackup[group].flatMap { nodes[$0.node]?.isLive == true ? $0.node : nil }
    }

    func nameClaims(for tables: [Table]) -> [NameClaim] { NameClaims.claims(for: tables, self) }
}
