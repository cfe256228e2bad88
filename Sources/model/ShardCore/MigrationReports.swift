import KVBase

/// The progress of copying a shard's records into a group. That group's leader sends it in every heartbeat until the
/// copy is finished.
public struct CopyReport: Hashable, Sendable, ByteCodable {
    public var shard: ShardID
    /// The epoch at which the group activated the shard.
    public var epoch: Epoch
    /// Whether the copy has reached the end of the shard.
    public var isWhole: Bool
    /// The bytes of keys and values copied so far. In a Raft group, the count restarts with each new leader. The restore
    /// of a quorum shard continues from its stored progress.
    public var bytes: UInt64
    public var records: UInt64
    /// Whether the copy is paused because requests on the nodes involved take too long.
    public var isThrottled: Bool
    /// For a restore, why reading the backup keeps failing, or empty. It is sent only with `NodeHeartbeat.backup`.
    public var problem = ""

    public init(
        shard: ShardID, epoch: Epoch, isWhole: Bool, bytes: UInt64, records: UInt64,
        isThrottled: Bool
    ) {
        self.shard = shard
        self.epoch = epoch
        self.isWhole = isWhole
        self.bytes = bytes
        self.records = records
        self.isThrottled = isThrottled
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(shard)
        writer.write(epoch)
        writer.write(isWhole)
        writer.write(bytes)
        writer.write(records)
        writer.write(isThrottled)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        shard = try reader.read()
        epoch = try reader.read()
        isWhole = try reader.readBool()
        bytes = try reader.readAmount()
        records = try reader.readAmount()
        isThrottled = try reader.readBool()
    }
}

/// The lack of disk space that keeps a replica from starting to receive its group's snapshot.
public struct SpaceShortage: Hashable, Sendable {
    public var neededBytes: UInt64
    /// The disk space that is available for the snapshot.
    public var availableBytes: UInt64

    public init(neededBytes: UInt64, availableBytes: UInt64) {
        self.neededBytes = neededBytes
        self.availableBytes = availableBytes
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(neededBytes)
        writer.write(availableBytes)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        neededBytes = try reader.readAmount(DiskReport.bytesMax)
        availableBytes = try reader.readAmount(DiskReport.bytesMax)
    }
}

/// A digest of one replica's records of a shard, at the log position of a `verify` command. The node sends it in every
/// heartbeat until the shard's epoch changes or the replica discards the digest.
public struct ShardDigest: Hashable, Sendable, ByteCodable {
    public var group: GroupID
    public var replica: ReplicaID
    public var shard: ShardID
    public var epoch: Epoch
    /// The log index of the `verify` command. Digests with the same index are comparable.
    public var index: LogIndex
    /// A hash of the keys, sequencers, tombstones and values, in key order.
    public var digest: UInt64
    public var records: UInt64
    /// The highest sequencer that the group logged up to `index`. A backup restored to that point has the same records,
    /// and so the same digest. Sent only with `NodeHeartbeat.backup`, and zero if unknown.
    public var floor = Sequencer.zero
    /// The result of checking the shard's collections. Nil unless the command was `inspect`.
    public var collections: CollectionReport?

    public init(
        group: GroupID, replica: ReplicaID, shard: ShardID, epoch: Epoch, index: LogIndex,
        digest: UInt64, records: UInt64, floor: Sequencer = .zero
    ) {
        self.group = group
        self.replica = replica
        self.shard = shard
        self.epoch = epoch
        self.index = index
        self.digest = digest
        self.records = records
        self.floor = floor
    }

    /// Whether both replicas have the same records. Meaningful only for digests of the same
    /// `index`.
    public func hasSameRecords(as other: ShardDigest) -> Bool {
        digest == other.digest && records == other.records
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(group)
        writer.write(replica)
        writer.write(shard)
        writer.write(epoch)
        writer.write(index)
        writer.write(digest)
        writer.write(records)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        group = try reader.read()
        replica = try reader.read()
        shard = try reader.read()
        epoch = try reader.read()
        index = try reader.read()
        digest = try reader.readUInt64()
        records = try reader.readUInt64()
    }
}
