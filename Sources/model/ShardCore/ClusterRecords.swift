import KVBase

/// A shard's record in the cluster map. Invariant: the shards of a table cover its routed keys without gap or overlap.
public struct Shard: Hashable, Sendable {
    public enum State: UInt8, Sendable {
        /// The shard is being created in its group.
        case creating = 1
        case active = 2
        case dropping = 3
    }

    public var id: ShardID
    public var table: TableID
    /// The shard's range of routed keys; see `Partitioning`.
    public var range: KeyRange
    public var group: GroupID
    public var epoch: Epoch
    public var state: State

    public init(
        id: ShardID, table: TableID, range: KeyRange, group: GroupID, epoch: Epoch, state: State
    ) {
        self.id = id
        self.table = table
        self.range = range
        self.group = group
        self.epoch = epoch
        self.state = state
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(id)
        writer.write(table)
        writer.write(range)
        writer.write(group)
        writer.write(epoch)
        writer.write(state.rawValue)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        id = try reader.read()
        table = try reader.read()
        range = try reader.readKeyRange()
        group = try reader.read()
        epoch = try reader.read()
        state = try reader.readEnum()
    }
}

/// Where one replica of a group lives.
public struct Placement: Hashable, Sendable, ByteCodable {
    public var replica: ReplicaID
    public var node: NodeID
    /// The index of the data directory in the node's configuration.
    public var disk: UInt8

    public init(replica: ReplicaID, node: NodeID, disk: UInt8) {
        self.replica = replica
        self.node = node
        self.disk = disk
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(replica)
        writer.write(node)
        writer.write(disk)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        replica = try reader.read()
        node = try reader.read()
        disk = try reader.readUInt8()
    }
}

/// A replication group as the cluster map holds it.
public struct Group: Hashable, Sendable, ByteCodable {
    public enum State: UInt8, Sendable {
        /// The group's replicas are being created, or it has not had a leader yet.
        case creating = 1
        case active = 2
    }

    public var id: GroupID
    public var engine: EngineKind
    /// The voters, in order of replica id.
    public var placements: [Placement]
    public var state: State
    /// Whether this is a Raft group, whose replicas follow a leader. Otherwise it holds quorum
    /// tables: each shard names its owners (`MapChange.owners`), and `placements` lists all
    /// replicas.
    public var isRaftGroup: Bool

    /// The bit that marks a quorum group in the encoded state.
    private static let quorumFlag: UInt8 = 128

    public init(
        id: GroupID, engine: EngineKind, placements: [Placement], state: State,
        isRaftGroup: Bool = true
    ) {
        self.id = id
        self.engine = engine
        self.placements = placements
        self.state = state
        self.isRaftGroup = isRaftGroup
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(id)
        writer.write(engine.rawValue)
        writer.write(list: placements)
        writer.write(state.rawValue | (isRaftGroup ? 0 : Self.quorumFlag))
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        id = try reader.read()
        engine = try reader.readEnum()
        placements = try reader.readList(elementBytesMin: 9)
        let byte = try reader.readUInt8()
        guard let state = State(rawValue: byte & ~Self.quorumFlag) else {
            throw DatabaseError(
                .malformed, "corrupt or unsupported data: unknown group state \(byte)")
        }
        self.state = state
        isRaftGroup = byte & Self.quorumFlag == 0
    }
}

/// A node's record in the cluster map, with the addresses at which other processes reach the node.
public struct Node: Hashable, Sendable, ByteCodable {
    public var id: NodeID
    public var name: String
    /// The `host:port` at which routers, peers and controllers reach the node.
    public var rpcAddress: String
    /// The `host:port` of the node's admin HTTP server.
    public var adminAddress: String
    /// The node's failure domain, or empty. The replicas of a group are spread over zones.
    public var zone: String
    /// Whether the node holds no replica and waits in the spare pool.
    public var isSpare: Bool
    /// The number of the node's data directories.
    public var diskCount: UInt8

    /// Whether a daemon can respond under this name. It cannot if the node was wiped, or if a metadata restore
    /// recovered only its ID: the controller then gives it a name with a tilde, which no daemon may have.
    public var hasOwnName: Bool { !name.contains("~") }

    public init(
        id: NodeID, name: String, rpcAddress: String, adminAddress: String, zone: String,
        isSpare: Bool, diskCount: UInt8
    ) {
        self.id = id
        self.name = name
        self.rpcAddress = rpcAddress
        self.adminAddress = adminAddress
        self.zone = zone
        self.isSpare = isSpare
        self.diskCount = diskCount
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(id)
        writer.write(name)
        writer.write(rpcAddress)
        writer.write(adminAddress)
        writer.write(zone)
        writer.write(isSpare)
        writer.write(diskCount)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        id = try reader.read()
        name = try reader.readString()
        rpcAddress = try reader.readString()
        adminAddress = try reader.readString()
        zone = try reader.readString()
        isSpare = try reader.readBool()
        diskCount = try reader.readUInt8()
    }
}

/// A group's last known leader. It is not durable, and the higher term wins.
public struct GroupLeader: Hashable, Sendable {
    public var group: GroupID
    public var term: Term
    /// The leader's node, or `.none` if the leader of this term is known to be gone.
    public var node: NodeID

    public init(group: GroupID, term: Term, node: NodeID) {
        self.group = group
        self.term = term
        self.node = node
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(group)
        writer.write(term)
        writer.write(node)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        group = try reader.read()
        term = try reader.read()
        node = try reader.read()
    }
}
