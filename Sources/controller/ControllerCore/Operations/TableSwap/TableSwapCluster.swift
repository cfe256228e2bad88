import KVBase
import ShardCore

/// What a table swap can read of the cluster.
protocol TableSwapCluster: QuorumGroupState {
    /// Whether a change of a reconciliation is on its way to the metadata store.
    var isStoringReconciliation: Bool { get }

    /// Returns milliseconds since 1970, or 0 if the time is unknown.
    func wallClock(_ now: Instant) -> UInt64
    /// Returns the commands that claim the names of these tables, for those whose group in `_keys` is serving.
    func nameClaims(for tables: [Table]) -> [NameClaim]
}

extension ClusterRecords: TableSwapCluster {
    var isStoringReconciliation: Bool { isStoring { $0.kind == .reconcile } }
}
