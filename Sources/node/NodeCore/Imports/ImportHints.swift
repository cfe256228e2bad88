import KVBase
import ShardCore

/// Tracks facts about a group's shards that let an import skip work, such as which records the group still has when a
/// move is reversed. They are gathered while applying the log, and stored with the group's state. A snapshot does not
/// carry them.
public struct ImportHints: Sendable {
    private enum Hint: Hashable {
        /// The shard's key range was cleared when the import began, and no tombstone has been written since.
        case noTombstones
        /// The group imports the shard back in a reversed move, and already has all its records up to this sequencer,
        /// the floor at which it was fenced.
        case wholeThrough(Sequencer)
        /// The group was fenced while it was importing the shard, because the move is being reversed. The sequencer is
        /// the floor of that import: the highest that the former owner had issued.
        case importedThrough(Sequencer)
    }

    private enum Tag: UInt8 {
        case wholeThrough = 0
        case importedThrough = 1
        case sourceRevived = 2
    }

    /// The hint for each shard that has one. Sort the keys before iterating, to stay deterministic.
    private var hints: [ShardID: Hint] = [:]
    /// The shards with an incomplete import whose source group had an unsafe quorum recovery
    /// (`LogCommand.sourceRevived`).
    private var revived: [ShardID] = []

    public init() {}

    // MARK: Storage

    /// The encoded hints to persist. `noTombstones` is left out, because hints are written only with the group's state,
    /// and a later tombstone would make it stale.
    public var stored: Bytes {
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

    /// Updates the list of imports whose source group had an unsafe quorum recovery. Call it for each applied command.
    /// Returns true if `command` completes the copy of such an import.
    public mutating func trackQuorumRecovery(_ command: LogCommand, effect: CommandEffect) -> Bool {
        let id = command.shardID
        var isComplete = false
        switch command {
        case .sourceRevived where !hasRevivedSource(id):
            revived.append(id)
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

    /// Returns the sequencer up to which this group already has the shard's records (`SliceQuery.since`). It is `.zero`
    /// unless the import reverses a move.
    public func since(_ id: ShardID) -> Sequencer {
        if case .wholeThrough(let floor) = hints[id] { floor } else { .zero }
    }

    /// Throws `.refused` if this replica of a move's source cannot serve `query`, because it cannot tell which records
    /// the requester lacks. After a reversed move, the source's replicas differ in what they had imported. They send
    /// equal slices only if `query.since` shows that the requester has all those records, which may not hold after a
    /// quorum recovery.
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
