// Which data copies load balancing may make. An operator who sets `split.rate` says that this much load needs no split.

import KVBase
import ShardCore

enum CopyScope: Comparable, Sendable {
    /// Load balancing copies no data, because no node leads groups with more than half of `split.rate` in total.
    case nothing
    /// Load balancing only moves whole shards between existing groups, because no node's load exceeds `split.rate`.
    case wholeShards
    case everything

    init(_ cluster: any ClusterView) {
        guard let rate = cluster.runtime.explicit(.splitRate) else {
            self = .everything
            return
        }
        let isEnforced = cluster.mode(of: .hotShard) != .off
        // For look-up only.
        var rates: [NodeID: UInt64] = [:]
        var peak: UInt64 = 0
        for load in cluster.loads.groups.elements {
            guard let leader = cluster.serving(load.group) else { continue }
            // A request that costs more, such as a write, a scan or a script, counts as several.
            let weighted = max(load.operations, cluster.prices.smallReads(costing: load.cost))
            // `GroupRateGoal` takes care of what is above the limit. That is no reason to split other groups.
            rates[leader, default: 0] += isEnforced && load.operations > rate ? rate : weighted
            peak = max(peak, rates[leader, default: 0])
        }
        self = peak > rate ? .everything : peak > rate / 2 ? .wholeShards : .nothing
    }
}
