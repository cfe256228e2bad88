// What an operation on a shard would do, before it is started.

import KVBase
import ShardCore

/// The load and size of a group, as last reported, or as it would be.
public struct GroupForecast: Hashable, Sendable {
    /// `.none`: the group that would be formed.
    public var group: GroupID
    /// Requests per second.
    public var operations: UInt64
    /// Of its records.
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
    /// Of the records of its replicas.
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

/// What an operation on a shard would do, and on which grounds.
public struct ShardPlan: Hashable, Sendable {
    /// `split`, `move` or `merge`.
    public var kind: OperationRecord.Kind
    /// Ids of the shard and the group that come into being are `.none` until it is started.
    public var work: ShardWork
    /// The half that moves is the new shard, whose id is not known yet.
    public var movesUpper: Bool
    public var table: Table
    /// The record of `work.shard`: its epoch and group are what the plan rests on.
    public var shard: Shard
    /// Of a merge: likewise.
    public var neighbour: Shard?
    /// Nodes and disks of the group to be formed (replica `.none`); empty: none is formed.
    public var formsOn: [Placement]
    /// That move, as last counted or about so; nil when not known.
    public var bytes: UInt64?
    public var records: UInt64?
    /// Requests per second that go to another group, about; nil when not known.
    public var operations: UInt64?
    /// Of the groups that take part.
    public var groupsBefore: [GroupForecast]
    public var groupsAfter: [GroupForecast]
    /// On which they are, with all that these nodes have.
    public var nodesBefore: [NodeForecast]
    public var nodesAfter: [NodeForecast]
    public var skipped: [SkippedGroup]
    /// `the key halves 4310 requests/s`, and why nothing moves where that was asked for.
    public var grounds: String

    /// Nil if nothing moves.
    public internal(set) var method: MoveMethod?
    public internal(set) var forcesCopy = false

    /// The first of `formsOn` is to lead the new group.
    var choosesLeader = false

    /// Some shard changes its group.
    public var moves: Bool { movesUpper || work.moving != .none }
}
