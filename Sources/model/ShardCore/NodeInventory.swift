// A node's own knowledge of the cluster, from which a lost cluster map can be rebuilt.

import KVBase
import QuorumCore

/// A shard's ownership state in a group, without the details that only replicas need.
public enum OwnershipState: Hashable, Sendable {
    /// The group is the shard's only owner.
    case owned
    /// The shard is frozen for a move to `to`. During a rollback its records may be incomplete, and
    /// `isWhole` is false.
    case fenced(to: GroupID, isWhole: Bool)
    /// The group serves the shard while copying its records from the group `from`. If `from` is `.none`, the records
    /// come from a backup and the shard is not served yet.
    case importing(from: GroupID)
}

/// A shard as recorded in its group's replicated state.
public struct ShardInventory: Hashable, Sendable, ByteCodable {
    public var shard: Shard
    public var partitioning: Partitioning
    public var ownership: OwnershipState

    public init(shard: Shard, partitioning: Partitioning, ownership: OwnershipState) {
        self.shard = shard
        self.partitioning = partitioning
        self.ownership = ownership
    }

    /// Whether the shard's records are still being restored from a backup.
    public var isRestoring: Bool { ownership == .importing(from: .none) }

    /// The group from which the shard's missing records are copied: `.none` for a backup, and nil
    /// if none are missing.
    public var sourceGroup: GroupID? {
        switch ownership {
        case .owned, .fenced(_, isWhole: true): nil
        case .fenced(let group, isWhole: false), .importing(let group): group
        }
    }

    /// Whether the shard is not fenced in this group. That includes a shard being restored, which serves nothing yet.
    public var isServing: Bool {
        if case .fenced = ownership { return false }
        return true
    }

    public func encode(into writer: inout ByteWriter) {
        shard.encode(into: &writer)
        partitioning.encode(into: &writer)
        switch ownership {
        case .owned: writer.write(UInt8(0))
        case .fenced(let group, let isWhole):
            writer.write(UInt8(1))
            writer.write(group)
            writer.write(isWhole)
        case .importing(let group):
            writer.write(UInt8(2))
            writer.write(group)
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        shard = try Shard(from: &reader)
        partitioning = try Partitioning(from: &reader)
        switch try reader.readUInt8() {
        case 0: ownership = .owned
        case 1: ownership = .fenced(to: try reader.read(), isWhole: try reader.readBool())
        case 2: ownership = .importing(from: try reader.read())
        case let kind:
            throw DatabaseError(.malformed, "protocol error: unknown shard state \(kind)")
        }
    }
}

/// A node's description of one of its replicas, with the group's members and shards as of the last applied log entry.
public struct ReplicaInventory: Hashable, Sendable {
    public var group: GroupID
    public var replica: ReplicaID
    public var engine: EngineKind
    public var disk: UInt8
    /// Whether the replica is a leader that serves requests, so that this inventory shows the group's current state.
    public var isServing: Bool
    public var term: Term
    public var applied: LogIndex
    /// The voters as of `applied`. Only the replica and node of each are set.
    public var voters: [Placement]
    public var learners: [ReplicaID]
    /// Whether a membership change is logged but not finished.
    public var isChanging: Bool
    public var shards: [ShardInventory]
    /// Whether the replica belongs to a quorum group. Without this flag, it would look like the only member of a Raft
    /// group. It is encoded as an optional last byte.
    public var isLeaderless = false
    /// In a quorum group, the stored placement of each of `shards`. It follows `isLeaderless` if the tool supports format
    /// version 8.
    public var placements: [QuorumPlacement] = []

    public init(
        group: GroupID, replica: ReplicaID, engine: EngineKind, disk: UInt8, isServing: Bool,
        term: Term, applied: LogIndex, voters: [Placement], learners: [ReplicaID],
        isChanging: Bool = false, shards: [ShardInventory]
    ) {
        self.group = group
        self.replica = replica
        self.engine = engine
        self.disk = disk
        self.isServing = isServing
        self.term = term
        self.applied = applied
        self.voters = voters
        self.learners = learners
        self.isChanging = isChanging
        self.shards = shards
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(group)
        writer.write(replica)
        writer.write(engine.rawValue)
        writer.write(disk)
        writer.write(isServing)
        writer.write(term)
        writer.write(applied)
        writer.write(list: voters)
        writer.write(list: learners)
        writer.write(isChanging)
        writer.write(list: shards)
        if isLeaderless { writer.write(true) }
        for placement in placements { placement.encode(into: &writer) }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        group = try reader.read()
        replica = try reader.read()
        engine = try reader.readEnum()
        disk = try reader.readUInt8()
        isServing = try reader.readBool()
        term = try reader.read()
        applied = try reader.read()
        voters = try reader.readList(elementBytesMin: 9)
        learners = try reader.readList(elementBytesMin: 4)
        isChanging = try reader.readBool()
        shards = try reader.readList(elementBytesMin: 20)
        if !reader.isAtEnd { isLeaderless = try reader.readBool() }
        while !reader.isAtEnd { placements.append(try QuorumPlacement(from: &reader)) }
    }
}

/// A node's inventory of its replicas. On the wire the fields of `encodeHead` come first, then each
/// replica.
public struct NodeInventory: Hashable, Sendable {
    public var cluster: UInt64
    /// The node's own record, as it sends it when registering.
    public var node: Node
    /// The highest controller term that the node has accepted since it started.
    public var controllerTerm: Term
    /// Whether the node is currently registered with an active controller.
    public var isControlled: Bool
    /// The revision of the newest cluster map that the node has seen. The node keeps that map across restarts, without
    /// its shards and leaders.
    public var mapRevision: Revision
    public var nodes: [Node]
    public var tables: [Table]
    /// The groups in the node's cluster map. They are known only while the node runs.
    public var groups: [Group]
    public var replicas: [ReplicaInventory] = []
    /// The node's encoded `SecurityState`. Empty if it has none.
    public var security: Bytes = []
    /// The format version that the node writes. It comes from the connection's handshake, and is not encoded here.
    public var formatVersion = FormatVersionRange.unstated.lowest

    public init(
        cluster: UInt64, node: Node, controllerTerm: Term, isControlled: Bool,
        mapRevision: Revision, nodes: [Node], tables: [Table], groups: [Group]
    ) {
        self.cluster = cluster
        self.node = node
        self.controllerTerm = controllerTerm
        self.isControlled = isControlled
        self.mapRevision = mapRevision
        self.nodes = nodes
        self.tables = tables
        self.groups = groups
    }

    /// Encodes everything but the replicas.
    public func encodeHead(into writer: inout ByteWriter) {
        writer.write(cluster)
        node.encode(into: &writer)
        writer.write(controllerTerm)
        writer.write(isControlled)
        writer.write(mapRevision)
        writer.write(list: nodes)
        writer.write(list: tables)
        writer.write(list: groups)
        // Older tools do not read beyond this point.
        if !security.isEmpty { writer.write(security) }
    }

    public init(headFrom reader: inout ByteReader) throws(DatabaseError) {
        cluster = try reader.readUInt64()
        node = try Node(from: &reader)
        controllerTerm = try reader.read()
        isControlled = try reader.readBool()
        mapRevision = try reader.read()
        nodes = try reader.readList(elementBytesMin: 18)
        tables = try reader.readList(elementBytesMin: 12)
        groups = try reader.readList(elementBytesMin: 10)
        if !reader.isAtEnd { security = try reader.readBytes() }
    }
}
