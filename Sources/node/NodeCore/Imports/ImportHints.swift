import KVBase
import ShardCore

/// Tracks what lets an import skip work, such as the floor of a reversed move. It is gathered while applying the log, and
/// stored from format version 6 on. A snapshot does not carry it.
public struct ImportHints: Sendable {
    private enum Hint: Hashable {
        /// The range was cleared at the activation, and no tombstone has been written since.
        case noTombstones
        /// A reversed move: the group had the whole shard when it was fenced with this floor.
        case wholeThrough(Sequencer)
        /// The other side of a reversed move: the import that was fenced had this floor.
        case importedThrough(Sequencer)
    }

    private enum Tag: UInt8 {
        case wholeThrough = 0
        case importedThrough = 1
        case sourceRevived = 2
    }

    /// Sort this dictionary before iterating over it, to stay deterministic.
    private var hints: [ShardID: Hint] = [:]
    /// Incomplete copies for which `sourceRevived` was applied.
    private var revived: [ShardID] = []
    private var isStored = false

    public init() {}

    // MARK: Storage

    /// Call once format version 6 is active.
    public mutating func startStoring() { isStored = true }

    /// The encoded hints to persist. They are only written with the group's state, so `noTombstones` is left out.
    public var stored: Bytes {
        guard isStored else { return [] }
        var writer = ByteWriter()
        func write(_ id: ShardID, _ tag: Tag, _ floor: Sequencer) {
            writer.write(id)
            writer.write(tag.rawValue)
            writer.write(floor)
        }
        for id in hints.filter({ $0.value != .noTombstones }).keys.sorted() {
            if case .wholeThrough(let floor) = hints[id] { write(id, .wholeThrough, floor) }
            if case .importedThrough(let floor) = hints[id] { write(id, .importedThrough, floor) }
        }
        for id in revived { write(id, .sourceRevived, .zero) }
        return writer.take()
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        isStored = true
        while !reader.isAtEnd {
            let id: ShardID = try reader.read()
            let (tag, floor) = (try reader.readUInt8(), try reader.readSequencer())
            switch Tag(rawValue: tag) {
            case .wholeThrough: hints[id] = .wholeThrough(floor)
            case .importedThrough: hints[id] = .importedThrough(floor)
            case .sourceRevived: revived.append(id)
            case nil:
                throw DatabaseError(
                    .malformed, "protocol error: unknown hint type \(tag) in a shard copy message")
            }
        }
    }

    // MARK: Revived sources

    public func hasRevivedSource(_ id: ShardID) -> Bool { revived.contains(id) }

    /// Call for each applied command. Returns whether it completes a copy whose source had an unsafe quorum recovery.
    public mutating func trackQuorumRecovery(_ command: LogCommand, effect: CommandEffect) -> Bool {
        let id = command.shardID
        var isComplete = false
        switch command {
        case .sourceRevived where !hasRevivedSource(id):
            revived.append(id)
            startStoring()
        case .shard(.advance(_, _, _, let end)): isComplete = end == nil
        case .ingested(let range): isComplete = range.to == .end
        default: break
        }
        // A fence keeps the mark, because the records count again if the move is reversed twice.
        guard hasRevivedSource(id), isComplete || effect.garbage != nil || effect.finished != nil
        else { return false }
        revived.removeAll { $0 == id }
        return isComplete
    }

    // MARK: Work that can be left out

    /// Updates the shard's hint after a command has changed its state from `before` to `after`.
    public mutating func didChange(_ id: ShardID, from before: OwnedShard?, to after: OwnedShard?) {
        if case .fenced = after?.phase {
            if case .importing(_, let floor, _) = before?.phase {
                hints[id] = .importedThrough(floor)
            }
            return
        }
        guard after?.isImporting == true else {
            hints[id] = nil
            return
        }
        switch before?.phase {
        case nil: hints[id] = .noTombstones
        case .fenced(_, let floor, isWhole: true): hints[id] = .wholeThrough(floor)
        default: break
        }
    }

    /// Records that a tombstone was written in some shard of the group.
    public mutating func didWriteTombstone() {
        if hints.values.contains(.noTombstones) {
            hints = hints.filter { $0.value != .noTombstones }
        }
    }

    public func mayHaveTombstones(_ id: ShardID) -> Bool { hints[id] != .noTombstones }

    /// The sequencer up to which this group already has the shard's records (`SliceQuery.since`).
    public func since(_ id: ShardID) -> Sequencer {
        if case .wholeThrough(let floor) = hints[id] { floor } else { .zero }
    }

    /// Throws `.refused` unless this fenced source can rely on `query.since`. After a reversed move its replicas differ
    /// in what they imported, so they send equal slices only if the requester has all of that, which a recovered one
    /// may not.
    public func checkSince(of query: SliceQuery, in state: GroupState) throws(DatabaseError) {
        guard case .fenced(_, _, let isWhole) = state.shards[query.shard]?.phase,
            hints[query.shard] != Hint.importedThrough(query.since)
        else { return }
        // The leader has passed this check for a range that it has logged.
        if query.since == .zero, isWhole || query.isForLog || query.loggedIn != Term.none { return }
        throw DatabaseError(
            .refused,
            "cannot copy shard \(query.shard) from this replica: it cannot determine which"
                + " records the target group is missing")
    }
}
