// What a rebalance would do, for its dry run and its progress.

import BalanceCore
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
    /// The nodes that hold replicas or are eligible for them, in order of ID.
    public var nodes: [NodeBalance]
    /// The groups, in order of ID.
    public var groups: [GroupForecast]

    /// A summary such as `1 to 4 replicas and 0 to 2 leaders per node, 0 to 310 requests/s and 0 B to 1 GiB per group`.
    var summary: String {
        func span(
            _ values: [UInt64], _ words: (UInt64) -> String, _ noun: String = ""
        ) -> String {
            let (low, high) = (values.min() ?? 0, values.max() ?? 0)
            return (low == high ? words(low) : "\(words(low)) to \(words(high))")
                + (noun.isEmpty ? "" : high == 1 ? " " + noun : " \(noun)s")
        }
        return span(nodes.map { UInt64($0.replicas) }, groupedDigits, "replica") + " and "
            + span(nodes.map { UInt64(max(0, $0.leaders)) }, groupedDigits, "leader")
            + " per node, " + span(groups.map(\.operations), groupedDigits)
            + " requests/s and " + span(groups.map(\.bytes), quantity) + " per group"
    }
}

public struct RebalancePlan: Sendable {
    /// The steps in order. Each assumes that the earlier ones went as forecast.
    public var steps: [RebalanceStep]
    /// Whether more steps may follow than the plan lists, because it reached its maximum length or a later step could
    /// not be planned yet.
    public var isCut: Bool
    public var before: ClusterBalance
    public var after: ClusterBalance
    /// The bytes that the steps copy.
    public var bytes: UInt64
    /// Names a node that stays far from its share of the data after the steps, and says why. Nil if there is none.
    var unevenData: String?
}

/// The replicas, leaders and shards that the search for the next step must not move.
struct RebalanceLimits {
    /// The groups whose replicas must not move.
    var groups: [GroupID] = []
    /// The groups whose leaders must not move.
    var leaders: [GroupID] = []
    var shards: [ShardID] = []
    /// Those of `shards` that may move again to even out the nodes' bytes. Split keys are coarse, so a node that
    /// received too much has to pass some on.
    var adjustable: [ShardID] = []
    /// Shards that moved after this time stay where they are. In milliseconds since 1970.
    var since: UInt64

    func allows(_ shard: ShardID, for goal: GoalName, in cluster: any ClusterView) -> Bool {
        guard goal == .nodeBytes, adjustable.contains(shard) else {
            return allows(shard, in: cluster)
        }
        return cluster.operations.working(on: shard) == nil
    }

    func allows(_ shard: ShardID, in cluster: any ClusterView) -> Bool {
        !shards.contains(shard) && cluster.operations.working(on: shard) == nil
            && cluster.histories[shard].map { $0.movedAt < since } ?? true
    }
}
