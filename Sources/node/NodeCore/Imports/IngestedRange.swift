import KVBase
import ReplicationCore
import ShardCore

/// A position in the copy of a shard: just before a routed key, or the end of the shard.
public struct CopyPosition: Hashable, Comparable, Sendable {
    public static let end = CopyPosition(nil)

    /// The routed key, or nil for the end of the shard.
    public let key: Bytes?

    public init(_ key: Bytes?) { self.key = key }

    /// Creates the position with the shortest key that is after `last` and not after `next`, or the end of the shard if
    /// `next` is nil. Positions are logged, and keys may be long.
    public init(after last: Bytes, before next: Bytes?) {
        key = next.map { RoutedCut.key(between: last, $0, .range) }
    }

    public static func < (left: CopyPosition, right: CopyPosition) -> Bool {
        guard let key = left.key else { return false }
        return right.key.map { compareBytes(key, $0) < 0 } ?? true
    }
}

/// The log command that moves an import's cursor past records that were ingested outside the log. Invariant: a replica whose
/// log has this command has the range's records on disk.
public struct IngestedRange: Hashable, Sendable {
    /// The longest key that can be the `witness`, so that the command stays within `Limits.shardCommandBytesMax`.
    public static let witnessBytesMax = 4 << 10

    public var shard: ShardID
    public var epoch: Epoch
    public var from: Bytes
    public var to: CopyPosition
    /// The routed key of one record in the ingested range. A replica that lacks this record has lost the slice.
    public var witness: Bytes?
    /// A log index at which the shard was importing. It lets a replica that has no such import tell whether the import
    /// has ended or is yet to begin.
    public var basis: LogIndex

    public init(
        shard: ShardID, epoch: Epoch, from: Bytes, to: CopyPosition, witness: Bytes?,
        basis: LogIndex
    ) {
        self.shard = shard
        self.epoch = epoch
        self.from = from
        self.to = to
        self.witness = witness
        self.basis = basis
    }

    /// Decodes the command from a log entry, in which it is always alone. Returns nil for any other payload.
    public init?(entry payload: Bytes) {
        guard case .ingested(let range) = LogCommand(first: .ingested, in: payload) else {
            return nil
        }
        self = range
    }

    /// The command's effect on the group's state.
    public var advance: ShardCommand { .advance(shard, epoch, from: from, to: to.key) }

    /// Returns whether the import has already ended on a replica that has applied its log through `applied`, so that
    /// the replica does not need the records of this range.
    public func isObsolete(in state: GroupState, applied: LogIndex) -> Bool {
        applied >= basis && state.shards.importing(shard, epoch)?.cursor ?? .end == .end
    }

    /// Returns whether a follower with `state` may append this command, because it has the range's records or needs
    /// none. `running` is the follower's import of the shard, if it has one.
    public func mayBeAppended<Block>(in state: GroupState, _ running: ShardImport<Block>?) -> Bool {
        if isObsolete(in: state, applied: state.applied.index) { return true }
        guard let cursor = state.shards.importing(shard, epoch)?.cursor else { return false }
        return running?.covers(self, cursor: cursor) ?? (to <= cursor)
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(shard)
        writer.write(epoch)
        writer.write(from)
        writer.write(to.key)
        writer.write(witness)
        writer.write(basis)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        shard = try reader.read()
        epoch = try reader.read()
        from = try reader.readBytes()
        to = CopyPosition(try reader.readOptionalBytes())
        witness = try reader.readOptionalBytes()
        basis = try reader.read()
    }
}

extension OwnedShard {
    /// The position of the shard's copy, which is the end unless records remain to be copied.
    public var cursor: CopyPosition {
        guard case .importing(_, _, let cursor) = phase else { return .end }
        return CopyPosition(cursor)
    }

    public var isRestoring: Bool {
        if case .importing(.archive, _, _) = phase { true } else { false }
    }

    /// Returns whether a record fetched from the former owner must be logged before a write that depends on it.
    /// `fetched` is the key's sequencer at the former owner, and `own` its sequencer on this replica. At or beyond the
    /// cursor, an equal record must be logged too, because followers may lack it.
    public func mustLog(fetched: Sequencer, own: Sequencer, of routedKey: Bytes) -> Bool {
        own < fetched || own == fetched && CopyPosition(routedKey) >= cursor
    }
}
