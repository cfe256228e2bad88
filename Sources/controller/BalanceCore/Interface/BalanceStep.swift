// What the balancer asks the controller to do.

import KVBase

public struct BalanceStep: Hashable, Sendable {
    public enum Destination: Hashable, Sendable {
        case group(GroupID)
        /// The controller chooses the members that are not named, and the leader if that is `.none`.
        case newGroup(members: [NodeID], leader: NodeID)
    }

    public enum Side: Hashable, Sendable { case lower, upper }

    public enum Action: Hashable, Sendable {
        case transferLeader(GroupID, to: NodeID)
        case moveReplica(GroupID, from: NodeID, to: NodeID)
        case moveShard(ShardID, to: Destination)
        /// Both parts stay in the group.
        case split(ShardID, at: Bytes)
        /// An empty key leaves the cut to the controller, which takes the median.
        case splitAndMove(ShardID, at: Bytes, side: Side, to: Destination)
    }

    public var action: Action
    /// The group that it changes or takes from.
    public var group: GroupID
    /// The node that it relieves, as it was when the step was planned.
    public var node: NodeLoad
    /// The load that it shifts or cuts off.
    public var load: Load
    /// Whether `BalancePolicy.relief` governs it, rather than `rebalance`.
    public var isRelief: Bool
    /// The prediction for the round that it belongs to.
    public var check: DecisionCheck
}

/// The smoothed load of a node.
public struct NodeLoad: Hashable, Sendable {
    public var id: NodeID
    /// Estimated CPU microseconds per second, as leader and as follower.
    public var cost: Int
    /// Its cost per weight, in thousandths of the cluster's.
    public var imbalance: Int

    public init(id: NodeID, cost: Int, imbalance: Int) {
        self.id = id
        self.cost = cost
        self.imbalance = imbalance
    }
}

public struct RoundResult: Sendable {
    public var check: DecisionCheck
    /// The prediction was too optimistic, but no layout is better than the one reached.
    public var isLimitedByLoad = false
    /// Its steps brought too little, or the load left before they paid off.
    var wasFutile: Bool
}

public struct BalanceOutput: Sendable {
    /// To start or propose now. No two involve the same group.
    public var steps: [BalanceStep] = []
    /// Rounds that just got their verdict.
    public var results: [RoundResult] = []
}
