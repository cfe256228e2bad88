// What replicas exchange while a shard is copied in slices.

import KVBase

/// Asks for the next records of a shard that is moved or restored.
public struct SliceQuery: Hashable, Sendable {
    public var shard: ShardID
    /// The epoch of the shard in the group that imports it.
    public var epoch: Epoch
    public var from: Bytes
    public var to: CopyPosition
    /// The requester already has every record up to this sequencer, so those are left out.
    public var since: Sequencer
    /// The term of the leader that has sent the requester an `IngestedRange` log command that covers this query, or
    /// `.none` if there is no such command.
    public var loggedIn: Term
    /// If nonzero, only a former owner whose fence has this floor (its highest sequencer) may respond. A group that had
    /// a quorum recovery and was fenced again may have other records, and all replicas must get the same records for a
    /// range.
    public var floor: Sequencer
    /// Whether the requesting leader will replicate the records through its log. The response then need not equal what
    /// the source's other replicas would return.
    public var isForLog: Bool

    public init(
        shard: ShardID, epoch: Epoch, from: Bytes, to: CopyPosition, since: Sequencer = .zero,
        loggedIn: Term = .none, floor: Sequencer = .zero, isForLog: Bool = false
    ) {
        self.shard = shard
        self.epoch = epoch
        self.from = from
        self.to = to
        self.since = since
        self.loggedIn = loggedIn
        self.floor = floor
        self.isForLog = isForLog
    }

    public func encoded() -> Bytes {
        var writer = ByteWriter()
        writer.write(shard)
        writer.write(epoch)
        writer.write(from)
        writer.write(to.key)
        writer.write(since)
        writer.write(loggedIn)
        writer.write(floor)
        writer.write(isForLog)
        return writer.take()
    }

    public init(decoding bytes: Bytes) throws(DatabaseError) {
        self = try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
            SliceQuery(
                shard: try reader.read(), epoch: try reader.read(), from: try reader.readBytes(),
                to: CopyPosition(try reader.readOptionalBytes()), since: try reader.readSequencer(),
                loggedIn: try reader.read(), floor: try reader.readSequencer(),
                isForLog: try reader.readBool())
        }
    }
}

/// Summarizes the records of a shard that one pull request, or several consecutive ones, returned: where they end, and
/// their count and size.
public struct SliceSummary: Hashable, Sendable, PullSummary {
    /// The position in the shard up to which the records are complete.
    public var end: CopyPosition
    /// The bytes of keys and stored values.
    public var bytes = 0
    public var records = 0
    /// The work of reading these records, in bytes: `bytes`, plus a share of the bytes that the source read but left
    /// out.
    public var cost = 0
    public var witness: Bytes?

    public init(end: CopyPosition) { self.end = end }

    public mutating func count(
        _ routedKey: UnsafeRawBufferPointer, valueBytes: Int, isTombstone: Bool
    ) {
        bytes += routedKey.count + valueBytes
        cost += routedKey.count + valueBytes
        records += 1
        // Replicas of the source may differ in old tombstones.
        if witness == nil, !isTombstone, routedKey.count <= IngestedRange.witnessBytesMax {
            witness = Bytes(routedKey)
        }
    }

    mutating func append(_ next: SliceSummary) {
        end = next.end
        bytes += next.bytes
        records += next.records
        cost += next.cost
        witness = next.witness ?? witness
    }

    public func encoded() -> Bytes {
        var writer = ByteWriter()
        writer.write(end.key)
        for count in [bytes, records, cost] { writer.write(UInt32(clamping: count)) }
        writer.write(witness)
        return writer.take()
    }

    public init(decoding bytes: Bytes) throws(DatabaseError) {
        self = try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
            var summary = SliceSummary(end: CopyPosition(try reader.readOptionalBytes()))
            summary.bytes = Int(try reader.readUInt32())
            summary.records = Int(try reader.readUInt32())
            summary.cost = Int(try reader.readUInt32())
            summary.witness = try reader.readOptionalBytes()
            return summary
        }
    }
}

/// The leader's short-lived permission for a follower to pull slices of an importing shard.
public struct ImportLease: Hashable, Sendable {
    /// The position up to which the shard has been imported, according to the log that the leader has applied.
    var cursor: CopyPosition
    /// In a move, the end of the next slice that the leader will log. In a restore, the end of the records that the
    /// leader can serve to the follower.
    var goal: CopyPosition
    /// The sequencer up to which the group already has the shard's records (`SliceQuery.since`).
    var since: Sequencer
}

/// A message between the leader and a follower of a group that imports a shard: permission to pull records, or the
/// follower's progress. Safety does not depend on these messages.
public struct ImportNotice: Hashable, Sendable {
    public enum Content: Hashable, Sendable {
        case lease(ImportLease)
        /// The position in the shard up to which the follower has ingested records.
        case progress(CopyPosition)
    }

    public let shard: ShardID
    public let epoch: Epoch
    let content: Content

    public init(shard: ShardID, epoch: Epoch, content: Content) {
        self.shard = shard
        self.epoch = epoch
        self.content = content
    }

    public func encoded() -> Bytes {
        var writer = ByteWriter()
        writer.write(shard)
        writer.write(epoch)
        switch content {
        case .lease(let lease):
            writer.write(UInt8(0))
            writer.write(lease.cursor.key)
            writer.write(lease.goal.key)
            writer.write(lease.since)
        case .progress(let position):
            writer.write(UInt8(1))
            writer.write(position.key)
        }
        return writer.take()
    }

    public init(decoding bytes: Bytes) throws(DatabaseError) {
        self = try ByteReader.decode(bytes) { (reader) throws(DatabaseError) -> ImportNotice in
            let shard: ShardID = try reader.read()
            let epoch: Epoch = try reader.read()
            let content: Content
            switch try reader.readUInt8() {
            case 0:
                content = .lease(
                    ImportLease(
                        cursor: CopyPosition(try reader.readOptionalBytes()),
                        goal: CopyPosition(try reader.readOptionalBytes()),
                        since: try reader.readSequencer()))
            case 1: content = .progress(CopyPosition(try reader.readOptionalBytes()))
            case let kind:
                throw DatabaseError(
                    .malformed, "protocol error: unknown shard copy message type \(kind)")
            }
            return ImportNotice(shard: shard, epoch: epoch, content: content)
        }
    }
}
