// What nodes tell of shards on the move.

import KVBase

/// How far the copy of a shard has come, from the leader of the group that takes it over. In every
/// heartbeat until the copy is finished.
public struct CopyReport: Hashable, Sendable {
    public var shard: ShardID
    /// With which the group activated the shard.
    public var epoch: Epoch
    /// All records are here: the cursor reached the end.
    public var isWhole: Bool
    /// Copied since this node leads the copy, keys and values.
    public var bytes: UInt64
    public var records: UInt64
    /// The copy rests because requests on the nodes involved take too long.
    public var isThrottled: Bool
    /// Why a backup does not give the records, while it is tried again. Told with `NodeHeartbeat.backup`.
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

    func encode(into writer: inout ByteWriter) {
        writer.write(shard)
        writer.write(epoch)
        writer.write(isWhole)
        writer.write(bytes)
        writer.write(records)
        writer.write(isThrottled)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        shard = try reader.read()
        epoch = try reader.read()
        isWhole = try reader.readBool()
        bytes = try reader.readAmount()
        records = try reader.readAmount()
        isThrottled = try reader.readBool()
    }
}

/// Why a replica does not start the copy of its group that it needs.
public struct SpaceShortage: Hashable, Sendable {
    public var neededBytes: UInt64
    /// What its disk can give to the copy.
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

/// What one replica holds of a shard at one place of the group's log, after a `verify` command. In
/// every heartbeat until the shard has another epoch or the replica has forgotten it.
public struct ShardDigest: Hashable, Sendable {
    public var group: GroupID
    public var replica: ReplicaID
    public var shard: ShardID
    public var epoch: Epoch
    /// Of the `verify` command: digests of the same index are comparable.
    public var index: LogIndex
    /// Over keys, sequencers, tombstones and values in order of keys.
    public var digest: UInt64
    public var records: UInt64
    /// The highest sequencer that entries up to `index` were logged with, so the moment of a backup at which it has the
    /// same records. Told with `NodeHeartbeat.backup`, zero where that is missing or the replica does not know it.
    public var floor = Sequencer.zero
    /// Nil unless the command was `inspect`.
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

    /// Meaningful only for digests of the same index.
    public func hasSameRecords(as other: ShardDigest) -> Bool {
        digest == other.digest && records == other.records
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(group)
        writer.write(replica)
        writer.write(shard)
        writer.write(epoch)
        writer.write(index)
        writer.write(digest)
        writer.write(records)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        group = try reader.read()
        replica = try reader.read()
        shard = try reader.read()
        epoch = try reader.read()
        index = try reader.read()
        digest = try reader.readUInt64()
        records = try reader.readUInt64()
    }
}
