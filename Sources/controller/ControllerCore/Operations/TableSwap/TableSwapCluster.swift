import KVBase
import ShardCore

/// The cluster state that a table swap reads.
protocol TableSwapCluster: QuorumGroupState {
    /// Whether a change made by a `Reconciliation` is being written to the metadata store.
    var isStoringReconciliation: Bool { get }

    /// Returns milliseconds since 1970, or 0 if the time is unknown.
    func wallClock(_ now: Instant) -> UInt64
    /// Returns the commands that reserve these tables' names in `_keys`. A table is left out if the group that stores
    /// its name has no serving leader.
    func nameClaims(for tables: [Table]) -> [NameClaim]
}

extension ClusterRecords: TableSwapCluster {
    var isStoringReconciliation: Bool { isStoring { $0.kind == .reconcile } }
}
