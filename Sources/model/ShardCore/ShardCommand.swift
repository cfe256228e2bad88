import KVBase

/// One step of a shard's split, merge, move or restore, as a group's log holds it.
///
/// Commands name the epoch that they start from, so that a repeated, late or reordered one is either without effect or
/// refused (docs/internals/migration.md). Only `flush` is not safe to repeat.
public enum ShardCommand: Hashable, Sendable {
    /// Splits the shard, which has this epoch, at the routed key `at`. The shard keeps the lower keys, and the new
    /// shard `into` gets the others. Both get the next epoch; no record moves.
    case split(ShardID, Epoch, at: Bytes, into: ShardID)
    /// From this log entry on, the group refuses writes and plain reads of the shard, so that the group `to` can take
    /// the shard over at the next epoch.
    case fence(ShardID, Epoch, to: GroupID)
    /// The group takes over a moving shard, at the epoch in the `Shard`. `from` is the group whose records are still to
    /// be copied, or `.none` if there are none. `floor` is the highest sequencer that the former owner issued.
    case activate(Shard, Partitioning, from: GroupID, floor: Sequencer)
    /// Advances the cursor of a shard copy from `from` to the routed key `to` (nil for the shard's end), recording that
    /// all of the former owner's records below `to` have arrived.
    case advance(ShardID, Epoch, from: Bytes, to: Bytes?)
    /// Ends the import of a shard whose copy is complete and verified. The group then owns the shard like any other, at
    /// the next epoch.
    case finish(ShardID, Epoch)
    /// The former owner deletes its copy of a moved shard, so that reads can no longer fall back to it. The epoch is
    /// the new owner's epoch after `finish`, which is two above the fence's.
    case release(ShardID, Epoch)
    /// The group, which does not hold the shard, refuses to accept it at this epoch or a lower one.
    /// This abandons a move before its activation.
    case decline(ShardID, Epoch)
    /// Every replica computes a digest of the shard at this log position, and reports it.
    case verify(ShardID, Epoch)
    /// The shard absorbs its right neighbour `with`, which has epoch `at` and is in the same group. The merged shard's
    /// epoch is above both old epochs, and the group refuses the neighbour at any epoch up to the new one. No record
    /// moves.
    case merge(ShardID, Epoch, with: ShardID, at: Epoch)
    /// The group takes over the shard at the shard's epoch, with records from a backup. It serves
    /// no requests until `finish`. Format version 4.
    case restore(Shard, Partitioning, from: ArchivedRecords)
    /// Makes the group own the shard as the cluster map records it, after a quorum recovery lost shard commands. The
    /// shard keeps any records of its range that the group holds from lower epochs. Where the group's older shards
    /// extend beyond the range, those parts are fenced; the part above the range gets the id `next`, which is the next
    /// shard in the map. Format version 5.
    case adopt(Shard, Partitioning, next: ShardID)
    /// Raises all shards that the group owns of the table to this epoch, so that requests routed by an older
    /// map are rejected. Format version 6.
    case raiseEpoch(TableID, to: Epoch)
    /// Deletes the records of an owned shard, except for the keys in `keeping`, which name tables.
    /// Unlike the other commands it is not idempotent. Only the leader of `term` logs it, because a
    /// later one may have logged table names that `keeping` lacks. Format version 6.
    case flush(ShardID, Epoch, term: Term, keeping: [Bytes])
    /// Like `verify`, and every replica also checks the structure of the shard's collections. Format version 7.
    case inspect(ShardID, Epoch)
    /// Moves a shard to this group without a copy (a handover), with the effect of `activate` and `finish` together.
    /// Each replica takes the records from the fenced replica of the group `from` on its own disk. Format version 7.
    case takeOver(Shard, Partitioning, from: GroupID, floor: Sequencer)
    /// Deletes the former owner's shard after a move without a copy (`takeOver`). Each replica applies this command
    /// only once the new owner's replica on the same disk no longer needs the records. Format version 7.
    case releaseHandedOver(ShardID, Epoch)

    public var shard: ShardID {
        switch self {
        case .split(let shard, _, _, _), .fence(let shard, _, _), .advance(let shard, _, _, _),
            .finish(let shard, _), .release(let shard, _), .decline(let shard, _),
            .verify(let shard, _), .merge(let shard, _, _, _), .flush(let shard, _, _, _),
            .inspect(let shard, _), .releaseHandedOver(let shard, _):
            shard
        case .activate(let shard, _, _, _), .restore(let shard, _, _), .adopt(let shard, _, _),
            .takeOver(let shard, _, _, _):
            shard.id
        case .raiseEpoch: .none
        }
    }

    public var epoch: Epoch {
        switch self {
        case .split(_, let epoch, _, _), .fence(_, let epoch, _), .advance(_, let epoch, _, _),
            .finish(_, let epoch), .release(_, let epoch), .decline(_, let epoch),
            .verify(_, let epoch), .merge(_, let epoch, _, _), .raiseEpoch(_, let epoch),
            .flush(_, let epoch, _, _), .inspect(_, let epoch), .releaseHandedOver(_, let epoch):
            epoch
        case .activate(let shard, _, _, _), .restore(let shard, _, _), .adopt(let shard, _, _),
            .takeOver(let shard, _, _, _):
            shard.epoch
        }
    }

    public func encode(into writer: inout ByteWriter) {
        switch self {
        case .split(let shard, let epoch, let key, let right):
            Self.head(1, shard, epoch, &writer)
            writer.write(key)
            writer.write(right)
        case .fence(let shard, let epoch, let group):
            Self.head(2, shard, epoch, &writer)
            writer.write(group)
        case .activate(let shard, let partitioning, let group, let floor):
            writer.write(UInt8(3))
            shard.encode(into: &writer)
            partitioning.encode(into: &writer)
            writer.write(group)
            writer.write(floor)
        case .advance(let shard, let epoch, let from, let to):
            Self.head(4, shard, epoch, &writer)
            writer.write(from)
            writer.write(to)
        case .finish(let shard, let epoch): Self.head(5, shard, epoch, &writer)
        case .release(let shard, let epoch): Self.head(6, shard, epoch, &writer)
        case .decline(let shard, let epoch): Self.head(7, shard, epoch, &writer)
        case .verify(let shard, let epoch): Self.head(8, shard, epoch, &writer)
        case .merge(let shard, let epoch, let neighbour, let other):
            Self.head(9, shard, epoch, &writer)
            writer.write(neighbour)
            writer.write(other)
        case .restore(let shard, let partitioning, let records):
            writer.write(UInt8(10))
            shard.encode(into: &writer)
            partitioning.encode(into: &writer)
            records.encode(into: &writer)
        case .adopt(let shard, let partitioning, let next):
            writer.write(UInt8(11))
            shard.encode(into: &writer)
            partitioning.encode(into: &writer)
            writer.write(next)
        case .raiseEpoch(let table, let epoch):
            writer.write(UInt8(12))
            writer.write(table)
            writer.write(epoch)
        case .flush(let shard, let epoch, let term, let names):
            Self.head(13, shard, epoch, &writer)
            writer.write(term)
            writer.write(list: names) { writer, name in writer.write(name) }
        case .inspect(let shard, let epoch): Self.head(14, shard, epoch, &writer)
        case .takeOver(let shard, let partitioning, let group, let floor):
            writer.write(UInt8(15))
            shard.encode(into: &writer)
            partitioning.encode(into: &writer)
            writer.write(group)
            writer.write(floor)
        case .releaseHandedOver(let shard, let epoch): Self.head(16, shard, epoch, &writer)
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        switch try reader.readUInt8() {
        case 1:
            self = .split(
                try reader.read(), try reader.read(), at: try reader.readBytes(),
                into: try reader.read())
        case 2: self = .fence(try reader.read(), try reader.read(), to: try reader.read())
        case 3:
            self = .activate(
                try Shard(from: &reader), try Partitioning(from: &reader),
                from: try reader.read(), floor: try reader.readSequencer())
        case 4:
            self = .advance(
                try reader.read(), try reader.read(), from: try reader.readBytes(),
                to: try reader.readOptionalBytes())
        case 5: self = .finish(try reader.read(), try reader.read())
        case 6: self = .release(try reader.read(), try reader.read())
        case 7: self = .decline(try reader.read(), try reader.read())
        case 8: self = .verify(try reader.read(), try reader.read())
        case 9:
            self = .merge(
                try reader.read(), try reader.read(), with: try reader.read(),
                at: try reader.read())
        case 10:
            self = .restore(
                try Shard(from: &reader), try Partitioning(from: &reader),
                from: try ArchivedRecords(from: &reader))
        case 11:
            self = .adopt(
                try Shard(from: &reader), try Partitioning(from: &reader), next: try reader.read())
        case 12: self = .raiseEpoch(try reader.read(), to: try reader.read())
        case 13:
            self = .flush(
                try reader.read(), try reader.read(), term: try reader.read(),
                keeping: try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
                    try reader.readBytes()
                })
        case 14: self = .inspect(try reader.read(), try reader.read())
        case 15:
            self = .takeOver(
                try Shard(from: &reader), try Partitioning(from: &reader),
                from: try reader.read(), floor: try reader.readSequencer())
        case 16: self = .releaseHandedOver(try reader.read(), try reader.read())
        case let kind:
            throw DatabaseError(.malformed, "protocol error: unknown shard command type \(kind)")
        }
    }

    private static func head(
        _ kind: UInt8, _ shard: ShardID, _ epoch: Epoch, _ writer: inout ByteWriter
    ) {
        writer.write(kind)
        writer.write(shard)
        writer.write(epoch)
    }
}

extension KeyRange {
    /// The total size of the range's bounds.
    public var byteCount: Int { start.count + (end?.count ?? 0) }

    /// Returns an error if these shard bounds would make a metadata record exceed `recordBytesMax`.
    public func sizeError(recordBytesMax: Int) -> DatabaseError? {
        let bytes = byteCount
        guard bytes + Self.recordBytes > recordBytesMax else { return nil }
        return DatabaseError(
            .tooLarge,
            "the shard's boundary keys would total \(bytes) bytes; at most"
                + " \(recordBytesMax - Self.recordBytes) fit a metadata record in etcd"
        )
    }

    /// An upper bound on the bytes of a metadata record besides the shard's boundary keys.
    private static let recordBytes = 16 << 10
}

extension DatabaseError {
    /// Returns the retryable error for a request or command on a shard that a large commit has locked. The controller
    /// recognizes it by its text.
    public static func locked(_ shard: ShardID) -> DatabaseError {
        DatabaseError(
            .unavailable,
            "shard \(shard) is storing the changes of a large script or transaction; try again")
    }
}
