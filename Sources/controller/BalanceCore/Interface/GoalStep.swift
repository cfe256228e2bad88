// What goals offer to the controller, and how it responds.

import KVBase

public struct GoalStep: Sendable {
    public var goal: GoalName
    public var action: BalanceStep.Action
    /// The group that the step changes or takes a shard from.
    public var group: GroupID
    public var reason = ""
    /// The load of the shard, or part of a shard, that the step moves.
    public var load = Load.zero
    var bytes = 0
    /// The node that a load balancing step relieves; nil for the steps of other goals, which have a `reason` instead.
    public var relieved: NodeLoad?
    /// Whether this is a step of the space goal for a disk that will soon be full, and so waits for no quiet period.
    public var isUrgent = false
    /// For a step of the space goal, the disks of the receiving node that may take the replica.
    public var disks: [Int] = []

    /// The change that other goals may object to, or nil if the step affects no other group or node.
    var change: LayoutChange? {
        switch (action, action.destination) {
        case (.transferLeader(_, let to), _): .leader(group, to: to)
        case (.moveReplica(_, let from, let to), _): .replica(group, from: from, to: to)
        case (_, .group(let to)): .shard(load, from: group, to: to, bytes: bytes)
        case (_, .newGroup(let members, let leader)):
            .newGroup(load, from: group, members: members, leader: leader)
        default: nil
        }
    }
}

extension GoalStep {
    public init(_ step: BalanceStep) {
        self.init(
            goal: .cost, action: step.action, group: step.group, load: step.load,
            relieved: step.node)
    }
}

public enum StepResponse: Hashable, Sendable {
    case stop
    /// The step is ruled out, for a reason that is not reported to the operator.
    case skip
    /// The step was declined for now, before the controller tried to plan it. Unlike `skip`, this does not count
    /// towards a goal's limit of attempts.
    case held
    case blocked(String)
}

/// A problem for which a goal found no step.
public struct Impasse: Hashable, Sendable {
    public var group: GroupID
    public var problem: String
    public var obstacle: String
}

/// A change of the layout that each goal may object to.
public enum LayoutChange: Sendable {
    case leader(GroupID, to: NodeID)
    case replica(GroupID, from: NodeID, to: NodeID)
    case shard(Load, from: GroupID, to: GroupID, bytes: Int = 0)
    /// A shard moves to a group that is formed for it.
    case newGroup(Load, from: GroupID, members: [NodeID], leader: NodeID)
    /// A merge of two cold shards. The upper shard, which has the given load, moves between the two groups. `from`
    /// equals `to` if both shards are in one group.
    case merge(Load, from: GroupID, to: GroupID)
}
