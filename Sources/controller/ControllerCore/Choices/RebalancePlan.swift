// What evening out the cluster would do.

import KVBase
import ShardCore

/// One step of a rebalancing plan. Each step is a clear improvement.
public enum RebalanceStep: Sendable {
    case replica(Replacement, reason: String)
    case shard(ShardPlan, reason: String)
    /// The leadership of a group goes from one of its replicas to another.
    case leader(GroupID, from: Placement, to: Placement, reason: String)
}

/// A node's load: the bytes of its replicas, and the requests to the groups that it leads.
public struct NodeBalance: Hashable, Sendable {
    public var node: NodeID
    public var weight: UInt8
    public var replicas: Int
    public var leaders: Int
    /// Requests per second.
    public var operations: UInt64
    public var bytes: UInt64
}

/// The load of all nodes and groups.
public struct ClusterBalance: Hashable, Sendable {
    /// The nodes that are not spares, in order of id.
    public var nodes: [NodeBalance]
    /// In order of id.
    public var groups: [GroupForecast]
}

public struct RebalancePlan: Sendable {
    /// The steps in order. Each assumes that the earlier ones went as forecast.
    public var steps: [RebalanceStep]
    /// Whether more steps may be needed than a plan can hold.
    public var isCut: Bool
    public var before: ClusterBalance
    public var after: ClusterBalance
    /// The bytes that the steps copy.
    public var bytes: UInt64
}

/// The replicas, leaders and shards that the search for the next step must not move.
struct RebalanceLimits {
    /// Groups whose replicas stay.
    var groups: [GroupID] = []
    /// Groups whose leaders stay.
    var leaders: [GroupID] = []
    var shards: [ShardID] = []
    /// Shards that moved after this time stay where they are. In milliseconds since 1970.
    var since: UInt64

    func allows(_ shard: ShardID, in cluster: any ClusterView) -> Bool {
        !shards.contains(shard) && cluster.operations.working(on: shard) == nil
            && cluster.histories[shard].map { $0.movedAt < since } ?? true
    }
}
