// Tells the operator what a step of `rebalance` is waiting for.

import KVBase
import ShardCore

struct RebalanceWait: Sendable {
    private var since: Instant?

    /// Call with nil when no step is blocked. Waiting out `rebalance.quiet` once is normal, and is not logged.
    mutating func update(_ obstacle: String?, in cluster: any ClusterView) -> [Proposal] {
        since = obstacle == nil ? nil : since ?? cluster.now
        guard let obstacle, let since, cluster.now - since >= cluster.runtime.time(.rebalanceQuiet)
        else { return [] }
        return [
            Proposal(
                action: .noteOnce(.cluster), origin: .rebalance,
                reason: "rebalance waits: \(obstacle)")
        ]
    }
}
