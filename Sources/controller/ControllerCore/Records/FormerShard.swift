import KVBase
import ShardCore

/// The fenced copy that a shard leaves in its former group after a move. It serves no requests, and
/// is kept for a while in case the move turns out faulty. Then the group is told to delete it.
public struct FormerShard: Hashable, Sendable {
    /// How the shard left its group. The raw values other than `copied` are stored.
    public enum Departure: UInt8, CaseIterable, Sendable {
        case copied = 1
        /// The records now belong to the new owner, so there is no copy to keep or to verify against.
        case handedOver = 2
        /// A metadata restore found the former copy, and cannot tell whether the shard was copied or handed over. The
        /// copy is kept and verified as for `copied`, and released as for `handedOver`.
        case unknown = 3
    }

    /// The operation that moved the shard.
    public var operation: OperationID
    public var shard: ShardID
    public var table: TableID
    /// The shard's range when it left. The shard may have been split or merged since.
    public var range: KeyRange
    /// The group that still holds the records.
    public var group: GroupID
    /// The shard's epoch in its new group when the move ended. The command that deletes the former copy must carry this
    /// epoch.
    public var epoch: Epoch
    /// When the move ended, in milliseconds since 1970.
    public var since: UInt64
    /// The size of the records as last measured before the move, or 0 if unknown.
    public var bytes: UInt64
    public var departure = Departure.copied

    var release: ShardCommand {
        departure == .copied ? .release(shard, epoch) : .releaseHandedOver(shard, epoch)
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(operation)
        writer.write(shard)
        writer.write(table)
        writer.write(range)
        writer.write(group)
        writer.write(epoch)
        writer.write(since)
        writer.write(bytes)
        if departure != .copied { writer.write(departure.rawValue) }
    }

    public init(
        operation: OperationID, shard: ShardID, table: TableID, range: KeyRange, group: GroupID,
        epoch: Epoch, since: UInt64, bytes: UInt64, departure: Departure = .copied
    ) {
        self.operation = operation
        self.shard = shard
        self.table = table
        self.range = range
        self.group = group
        self.epoch = epoch
        self.since = since
        self.bytes = bytes
        self.departure = departure
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        operation = try reader.read()
        shard = try reader.read()
        table = try reader.read()
        range = try reader.readKeyRange()
        group = try reader.read()
        epoch = try reader.read()
        since = try reader.readUInt64()
        bytes = try reader.readUInt64()
        if !reader.isAtEnd { departure = try reader.readEnum() }
    }
}
