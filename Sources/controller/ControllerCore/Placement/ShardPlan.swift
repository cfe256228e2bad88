import KVBase
import ShardCore

/// The load and size of a group, as last reported or as forecast.
public struct GroupForecast: Hashable, Sendable {
    /// The group, or `.none` for a new group that the plan would create.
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
    /// The requests per second of the groups that the node leads, or is likely to lead.
    public var operations: UInt64
    /// The size of the records in the node's replicas.
    public var bytes: UInt64

    public init(node: NodeID, operations: UInt64, bytes: UInt64) {
        self.node = node
        self.operations = operations
        self.bytes = bytes
    }
}

/// A group that was rejected as the target of a shard move, and why.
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
    /// Whether the split moves its upper half to another group. That half is the new shard, which has no ID yet, so
    /// `work.moving` cannot name it.
    public var movesUpper: Bool
    public var table: Table
    /// The shard that `work.shard` names, as it was when the plan was made. The plan is valid only while the shard
    /// keeps this epoch and group.
    public var shard: Shard
    /// For a merge, the right-hand neighbour of `shard` as it was when the plan was made. The plan also depends on its
    /// epoch and group.
    public var neighbour: Shard?
    /// The nodes and disks of the new target group, or empty if the plan creates no group.
    public var formsOn: [Placement]
    /// The bytes that move, as last measured or estimated, or nil if unknown.
    public var bytes: UInt64?
    public var records: UInt64?
    /// The estimated requests per second that move to another group, or nil if unknown.
    public var operations: UInt64?
    public var groupsBefore: [GroupForecast]
    public var groupsAfter: [GroupForecast]
    /// The load and size of each node that hosts one of the plan's groups, before the operation.
    public var nodesBefore: [NodeForecast]
    public var nodesAfter: [NodeForecast]
    public var skipped: [SkippedGroup]
    /// The reasoning, such as `the key halves 4310 requests/s`, and why any move is omitted.
    public var grounds: String

    /// How the records move, or nil if nothing moves.
    public internal(set) var method: MoveMethod?
    public internal(set) var forcesCopy = false

    /// Whether the node of the first placement in `formsOn` must lead the new group.
    var choosesLeader = false

    /// Whether some shard changes its group.
    public var moves: Bool { movesUpper || work.moving != .none }
}
