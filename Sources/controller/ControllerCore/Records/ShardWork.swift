import KVBase

/// Specifies the target group of a shard move, or how to choose it.
public enum MoveTarget: Hashable, Sendable {
    /// The controller chooses a group, and forms a new one if no existing group is suitable.
    case any
    /// A new group that is formed for the shard.
    case new
    /// A new group on these nodes, led by the first. If it needs more nodes, spares are avoided where possible.
    case newOn([NodeID])
    /// A group that an operator named. The move may use the space that `disks.reserved` keeps free.
    case group(GroupID)
    /// A group that a rule chose.
    case found(GroupID)
}

/// The parameters of a requested split.
public struct SplitRequest: Hashable, Sendable {
    public var table: String
    /// The shard to split. Nil selects the one that contains `at`, or else the busiest, or else the largest.
    public var shard: ShardID?
    /// The routed split key. If nil, the controller chooses a key that halves the shard's load, or else its bytes.
    public var at: Bytes?
    /// The target group for one half of the split shard, or nil if both halves stay in their group.
    public var to: MoveTarget?
    /// Whether the lower half moves to the target group, rather than the upper half. If nil, the half with fewer bytes
    /// moves.
    var movesLower: Bool?
    /// Whether the moving half is copied even if a handover without a copy is possible.
    public var forcesCopy = false

    public init(table: String, shard: ShardID? = nil, at: Bytes? = nil, to: MoveTarget? = .any) {
        self.table = table
        self.shard = shard
        self.at = at
        self.to = to
    }
}

/// What an operation does to a shard: a split, a move and a merge, in this order, each optional.
/// Its progress is given by the operation's step and the shards' records.
public struct ShardWork: Hashable, Sendable {
    public var table: TableID
    /// The shard that is split, moves, or absorbs its right neighbour.
    public var shard: ShardID
    /// The routed split key, or nil without a split.
    public var cut: Bytes?
    /// The new shard for the keys from `cut` on, or `.none` without a split.
    public var upper: ShardID
    /// The right neighbour that is absorbed, or `.none` without a merge.
    public var neighbour: ShardID
    /// The shard that moves (`shard`, `upper` or `neighbour`), or `.none`.
    public var moving: ShardID
    /// The group that owns the moving shard at the start.
    public var source: GroupID
    /// The group that owns the moving shard at the end. It is `.none` if nothing moves, and in a proposal whose target
    /// is chosen or formed only when it is applied.
    public var target: GroupID
    /// Whether the move is being rolled back, so that `source` and `target` are swapped.
    public var isReversed: Bool
    /// The estimated bytes to copy, replaced by the actual amount after the copy. 0 if unknown.
    public var bytes: UInt64
    /// The epochs of `shard` and of `neighbour` when the work was planned.
    public var epoch: Epoch
    public var neighbourEpoch: Epoch
    /// How the records move. It is nil if nothing moves, and in a cluster that makes no handovers.
    /// It never changes during `switching`, because a takeover and an activation must not compete
    /// for one epoch. `OperationRecord` encodes it as its last field.
    public internal(set) var method: MoveMethod?

    public var isHandover: Bool { method?.isHandover == true }

    public init(
        table: TableID, shard: ShardID, cut: Bytes? = nil, upper: ShardID = .none,
        neighbour: ShardID = .none, moving: ShardID = .none, source: GroupID,
        target: GroupID = .none, bytes: UInt64 = 0, epoch: Epoch = .none,
        neighbourEpoch: Epoch = .none
    ) {
        self.table = table
        self.shard = shard
        self.cut = cut
        self.upper = upper
        self.neighbour = neighbour
        self.moving = moving
        self.source = source
        self.target = target
        isReversed = false
        self.bytes = bytes
        self.epoch = epoch
        self.neighbourEpoch = neighbourEpoch
    }

    public func names(_ id: ShardID) -> Bool {
        id != .none && (id == shard || id == upper || id == neighbour || id == moving)
    }

    /// Returns a copy of the work with `source` and `target` swapped, and `isReversed` set to `isReversal`.
    func exchangingGroups(isReversal: Bool) -> ShardWork {
        var exchanged = self
        (exchanged.source, exchanged.target, exchanged.isReversed) = (target, source, isReversal)
        return exchanged
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(table)
        writer.write(shard)
        writer.write(cut)
        writer.write(upper)
        writer.write(neighbour)
        writer.write(moving)
        writer.write(source)
        writer.write(target)
        writer.write(isReversed)
        writer.write(bytes)
        writer.write(epoch)
        writer.write(neighbourEpoch)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        table = try reader.read()
        shard = try reader.read()
        cut = try reader.readOptionalBytes()
        upper = try reader.read()
        neighbour = try reader.read()
        moving = try reader.read()
        source = try reader.read()
        target = try reader.read()
        isReversed = try reader.readBool()
        bytes = try reader.readUInt64()
        epoch = try reader.read()
        neighbourEpoch = try reader.read()
    }
}
