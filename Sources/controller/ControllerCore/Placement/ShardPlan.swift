import KVBase
import ShardCore

/// The load and size of a group, as last reported or as forecast.
public struct GroupForecast: Hashable, Sendable {
    /// `.none` stands for a group that the plan would form.
    public var group: GroupID
    /// Requests per second.
    public var operations: UInt64
    public var bytes: UInt64
    public var shards: Int

    public init(group: GroupID, operations: UInt64, bytes: UInt64, shards: Int) {
        self.group = group
        self.operations = operations
        self.bytes = bytes
        self.shards = shards
    }
}

/// The load and size of a node.
public struct NodeForecast: Hashable, Sendable {
    public var node: NodeID
    /// Requests per second of groups that it leads, or is likely to lead.
    public var operations: UInt64
    /// The size of the records in the node's replicas.
    public var bytes: UInt64

    public init(node: NodeID, operations: UInt64, bytes: UInt64) {
        self.node = node
        self.operations = operations
        self.bytes = bytes
    }
}

/// A group that does not take the shard, and why.
public struct SkippedGroup: Hashable, Sendable {
    public var group: GroupID
    public var reason: String

    public init(group: GroupID, reason: String) {
        self.group = group
        self.reason = reason
    }
}

/// What an operation on a shard would do, and why.
public struct ShardPlan: Hashable, Sendable {
    /// The kind of operation: `split`, `move` or `merge`.
    public var kind: OperationRecord.Kind
    /// The shards and groups involved. The IDs of a new shard and a new group are `.none` until the operation starts.
    public var work: ShardWork
    /// Whether the upper half of a split moves. It is the new shard, whose ID is not known yet.
    public var movesUpper: Bool
    public var table: Table
    /// The record of `work.shard`. The plan is valid only for its epoch and group.
    public var shard: Shard
    /// For a merge, the record of the neighbour, on which the plan also depends.
    public var neighbour: Shard?
    /// The nodes and disks of the group to form, or empty if none is formed.
    public var formsOn: [Placement]
    /// The bytes that move, as last measured or estimated, or nil if unknown.
    public var bytes: UInt64?
    public var records: UInt64?
    /// The estimated requests per second that move to another group, or nil if unknown.
    public var operations: UInt64?
    public var groupsBefore: [GroupForecast]
    public var groupsAfter: [GroupForecast]
    /// The total load of the nodes that host the plan's groups.
    public var nodesBefore: [NodeForecast]
    public var nodesAfter: [NodeForecast]
    public var skipped: [SkippedGroup]
    /// The reasoning, such as `the key halves 4310 requests/s`, and why any move is omitted.
    public var grounds: String

    /// How the records move, or nil if nothing moves.
    public internal(set) var method: MoveMethod?
    public internal(set) var forcesCopy = false

    /// Whether the first of `formsOn` is to lead the new group.
    var choosesLeader = false

    /// Whether some shard changes its group.
    public var moves: Bool { movesUpper || work.moving != .none }
}
