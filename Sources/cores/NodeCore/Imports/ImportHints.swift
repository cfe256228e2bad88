// Facts about imports that save work, and that the replicated state does not keep.

import KVBase
import ReplicationCore
import ShardCore

/// Gathered while applying the log, in memory only. After a restart or a snapshot the work is done in full.
public struct ImportHints: Sendable {
    private enum Hint: Hashable {
        /// The range was cleared at the activation, and no tombstone has been written since.
        case noTombstones
        /// A reversed move: the group had the whole shard when it was fenced with this floor.
        case wholeThrough(Sequencer)
        /// The other side of a reversed move: the import that was fenced had this floor.
        case importedThrough(Sequencer)
    }

    /// For look-up only.
    private var hints: [ShardID: Hint] = [:]

    public init() {}

    /// A command has turned the shard `before` into `after`.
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

    /// In any shard of the group.
    public mutating func didWriteTombstone() {
        if hints.values.contains(.noTombstones) {
            hints = hints.filter { $0.value != .noTombstones }
        }
    }

    public func mayHaveTombstones(_ id: ShardID) -> Bool { hints[id] != .noTombstones }

    /// See `SliceQuery.since`.
    public func since(_ id: ShardID) -> Sequencer {
        if case .wholeThrough(let floor) = hints[id] { floor } else { .zero }
    }

    /// Throws `.refused` unless the source of a reversed move can rely on `query.since`. Its replicas differ in the records
    /// that they imported, so slices are equal only if the asker has all of those. One that was revived may not.
    public func checkSince(of query: SliceQuery, in state: GroupState) throws(DatabaseError) {
        guard case .fenced(_, _, let isWhole) = state.shards[query.shard]?.phase,
            hints[query.shard] != Hint.importedThrough(query.since)
        else { return }
        // The leader has passed this check for a range that it has logged.
        if query.since == .zero, isWhole || query.isForLog || query.loggedIn != Term.none { return }
        throw DatabaseError(
            .refused, "cannot tell which records of shard \(query.shard) the other group lacks")
    }
}
