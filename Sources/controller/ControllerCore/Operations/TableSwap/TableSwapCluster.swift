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

extension Controller: TableSwapCluster {
    var isStoringReconciliation: Bool { outbox.isStoring { $0.kind == .reconcile } }
}

extension Controller {
    /// Publishes a stored name, in one map update with the placements that were withheld.
    mutating func publishSwapped(_ table: Table) {
        tables.keep(table)
        tables.reserve(table)
        outbox.publish(.table(table))
        for status in owners.elements where shards[status.shard]?.table == table.id {
            outbox.publish(.owners(status.shard, status.placement))
        }
    }
}
