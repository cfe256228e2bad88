// How far balancing by cost may go. An operator who sets `split.rate` says that this much load needs no split.

import KVBase
import ShardCore

enum CopyScope: Comparable, Sendable {
    /// Every node leads at most half of `split.rate`.
    case nothing
    /// Every node is within `split.rate`: whole shards move between existing groups.
    case wholeShards
    case everything

    init(_ cluster: any ClusterView) {
        guard let rate = cluster.runtime.explicit(.splitRate) else {
            self = .everything
            return
        }
        let rated = Self.cost(ofReads: rate)
        let isEnforced = cluster.mode(of: .hotShard) != .off
        // For look-up only.
        var costs: [NodeID: Int] = [:]
        var peak = 0
        for load in cluster.loads.groups.elements {
            guard let leader = cluster.serving(load.group) else { continue }
            // `GroupRateRule` takes care of what is above the limit. That is no reason to split other groups.
            let cost =
                isEnforced && load.operations > rate
                ? load.cost.share(rate, of: load.operations) : load.cost
            costs[leader, default: 0] += Int(cost.leader)
            peak = max(peak, costs[leader, default: 0])
        }
        self = peak > rated ? .everything : peak > rated / 2 ? .wholeShards : .nothing
    }

    static func cost(ofReads rate: UInt64) -> Int { Int(LoadCost(reads: rate, writes: 0).leader) }
}
