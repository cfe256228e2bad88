// What the balancer asks the controller to do.

import KVBase

public struct BalanceStep: Hashable, Sendable {
    public enum Destination: Hashable, Sendable {
        case group(GroupID)
        /// A new group. The controller chooses any members that `members` does not name, and chooses the leader if
        /// `leader` is `.none`.
        case newGroup(members: [NodeID], leader: NodeID)
    }

    public enum Side: Hashable, Sendable { case lower, upper }

    public enum Action: Hashable, Sendable {
        case transferLeader(GroupID, to: NodeID)
        case moveReplica(GroupID, from: NodeID, to: NodeID)
        case moveShard(ShardID, to: Destination)
        /// Splits a shard, and leaves both parts in the group.
        case split(ShardID, at: Bytes)
        /// Splits a shard and moves one side. With an empty key, the controller splits at the median.
        case splitAndMove(ShardID, at: Bytes, side: Side, to: Destination)
    }

    public var action: Action
    /// The group that the step changes or takes a shard from.
    public var group: GroupID
    /// The node that the step relieves, with its load when the step was planned.
    public var node: NodeLoad
    /// The load that the step moves or splits off.
    public var load: Load
    /// Whether the mode `BalancePolicy.relief` governs the step, rather than `BalancePolicy.rebalance`.
    public var isRelief: Bool
    /// The prediction of the step's balancing round: the imbalance that the round started from and the imbalance that
    /// it expects to reach.
    public var check: DecisionCheck
}

/// The smoothed load of a node.
public struct NodeLoad: Hashable, Sendable {
    public var id: NodeID
    /// Estimated CPU microseconds per second, as leader and as follower.
    public var cost: Int
    /// The node's CPU cost divided by its weight, in thousandths of the cluster's mean.
    public var imbalance: Int

    public init(id: NodeID, cost: Int, imbalance: Int) {
        self.id = id
        self.cost = cost
        self.imbalance = imbalance
    }
}

public struct RoundResult: Sendable {
    public var check: DecisionCheck
    /// Whether the round fell short of its prediction only because of load that cannot be divided, such as a hot key.
    public var isLimitedByLoad = false
    /// Whether the round's steps gained too little, or the load moved elsewhere before the copies paid off.
    var wasFutile: Bool
}

public struct BalanceOutput: Sendable {
    /// The steps to start or propose now. No two involve the same group.
    public var steps: [BalanceStep] = []
    /// The results of the balancing rounds whose outcome was just determined.
    public var results: [RoundResult] = []
}
