import KVBase
import ReplicationCore
import ShardCore

/// Decides which records a source sends for a `SliceQuery`. The source is a replica of the fenced former owner, or a peer of
/// the asker that has ingested the range.
public struct SliceSelection: Sendable {
    public let table: TableID
    /// The routed keys to read.
    public let range: KeyRange
    /// The position after `range`.
    public let end: CopyPosition
    private let since: Sequencer
    /// The highest sequencer to send. A peer omits its own group's writes, which reach the requester through the log.
    private var ceiling: Sequencer?
    private var includesTombstones = true

    /// Selects the records that this replica can send for `query`. `ingested` is the part of the shard that this
    /// replica has ingested, and `leadsIn` its term if it leads. Throws `.fenced` if the records are gone,
    /// `.unavailable` if they may still come, and `.staleEpoch` if an unsafe quorum recovery may have changed them.
    public init(
        _ query: SliceQuery, in state: GroupState, ingested: Range<CopyPosition>?, leadsIn: Term?
    ) throws(DatabaseError) {
        let gone = DatabaseError(
            .fenced, "cannot copy shard \(query.shard): this replica no longer has its records")
        let early = DatabaseError(
            .unavailable,
            "cannot copy shard \(query.shard) yet: its records are not ready on this replica")
        guard let held = state.shards[query.shard] else {
            // A new replica has no shards yet.
            throw state.applied.index == LogIndex.none ? early : gone
        }
        let from = CopyPosition(query.from)
        switch held.phase {
        case .fenced(_, let floor, let isWhole) where held.shard.epoch.next() == query.epoch:
            guard query.floor == .zero || query.floor == floor else {
                throw DatabaseError(
                    .staleEpoch,
                    "stale copy request: the move of shard \(query.shard) was restarted")
            }
            // The importer of a whole shard starts empty, so there is nothing to delete.
            includesTombstones = !isWhole
            end = query.to
        case .importing(_, let floor, _) where held.shard.epoch == query.epoch:
            if !held.isRestoring { ceiling = floor }
            if from < held.cursor {
                // Writes after the advance may have replaced records that the asker needs to apply them.
                guard held.isRestoring else { throw gone }
                end = min(query.to, held.cursor)
            } else if query.loggedIn == leadsIn {
                // The entry is in this log, so its records are on this disk, also after a restart.
                end = query.to
            } else if let ingested, ingested.contains(from) {
                end = min(query.to, ingested.upperBound)
            } else {
                throw early
            }
        default: throw held.shard.epoch < query.epoch ? early : gone
        }
        let bounds = held.shard.range
        guard from < end, bounds.contains(query.from), end.key.map({ bounds.contains($0) }) ?? true
        else {
            throw DatabaseError(
                .invalidRequest,
                "invalid copy request: the key range is outside shard \(query.shard)")
        }
        table = held.shard.table
        range = KeyRange(start: query.from, end: end.key ?? bounds.end)
        since = query.since
    }

    public func includes(_ version: RecordVersion) -> Bool {
        if let ceiling, version.sequencer > ceiling { return false }
        return version.sequencer > since && (includesTombstones || !version.isTombstone)
    }
}

extension RecordVersion {
    /// Returns whether an ingested record replaces this one. The higher sequencer wins, even if it belongs to a
    /// tombstone or an expired record.
    public func isReplaced(by incoming: RecordVersion) -> Bool { sequencer < incoming.sequencer }
}
