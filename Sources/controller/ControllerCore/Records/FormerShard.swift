// What a group still holds of a shard that has moved to another group.

import KVBase
import ShardCore

/// The fenced copy that a shard leaves in its former group after a move. It serves no requests, and
/// is kept for a while in case the move turns out faulty. Then the group is told to delete it.
public struct FormerShard: Hashable, Sendable {
    /// How the shard left. Raw values are in the store, except for `copied`. Format version 7.
    public enum Departure: UInt8, CaseIterable, Sendable {
        case copied = 1
        /// The records now belong to the new owner, so there is no copy to keep or to verify against.
        case handedOver = 2
        /// Found by a metadata restore. It is kept and verified like a copy, and released like a handover.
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
    /// The epoch at which the new owner finished the move. The release uses it too.
    public var epoch: Epoch
    /// When the move ended, in milliseconds since 1970.
    public var since: UInt64
    /// The size of the records as last measured before the move, or 0 if unknown.
    public var bytes: UInt64
    public var departure = Departure.copied

    var release: ShardCommand {
        departure == .copied ? .release(shard, epoch) : .releaseHandedOver(shard, epoch)
    }

    func encode(into writer: inout ByteWriter) {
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

    init(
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

/// The active controller's state for a former shard. Only the record survives a failover.
public struct FormerShardStatus: Sendable {
    public let record: FormerShard
    /// Why the copy is kept although its release is due. Empty until then.
    public internal(set) var note = ""
    /// Replicas of the present owner were found to differ.
    public internal(set) var isDisputed = false
    /// The group that took the shard, and an index of its log that is not before the end of the move.
    var moveEnd: (group: GroupID, index: LogIndex)?
    /// The shards that owned its keys when the verification began, or nil before that.
    var owners: [Shard]?
    /// How many of `owners`, from the first on, have been verified.
    var provenCount = 0
    /// What the verification found, for the decision log.
    var findings: [String] = []
    /// Whether the latest command is the release, rather than part of the verification.
    var isReleasing = false
    /// The id of the latest command, or 0.
    var command: UInt64 = 0
    var sendAgainAt: Instant = .origin
    /// Whether `verify` succeeded, so that digests will arrive.
    var isConfirmed = false
    /// Only digests computed above this log index count.
    var verifiedAbove: LogIndex?
    /// How often digests of the present owner were asked for.
    var verifications: UInt64 = 0
    var verifyAgainAt: Instant = .origin

    init(record: FormerShard) { self.record = record }

    /// The shard whose owner was asked for digests.
    var provesOwner: ShardID? {
        guard !isReleasing, isConfirmed || command != 0, let owners, provenCount < owners.count
        else { return nil }
        return owners[provenCount].id
    }

    /// Restarts the rest of the verification.
    mutating func restart() {
        owners = nil
        provenCount = 0
        findings = []
        next()
    }

    /// Resets the per-owner state before the next owner is verified.
    mutating func next() {
        command = 0
        sendAgainAt = .origin
        isConfirmed = false
        isReleasing = false
        verifiedAbove = nil
        verifications = 0
    }
}
