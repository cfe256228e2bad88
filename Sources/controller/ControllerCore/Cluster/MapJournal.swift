// The revisions and recent changes of the cluster map, for its subscribers.
//
// The map has a sequence of its own in each controller term: revision = term * 2^32 + sequence. It increases across
// controllers because terms do, and changes of leaders need no durable revision. A subscriber with a revision of
// another term, or of too long ago, gets the whole map.

import KVBase
import QuorumCore
import ShardCore

struct MapJournal: Sendable {
    /// The number of changes retained for subscribers that reconnect.
    static let changesMax = 50_000

    private(set) var revision: Revision = .none
    private var updates: [MapUpdate] = []
    private var changeCount = 0

    mutating func begin(term: Term) {
        precondition(term.rawValue < 1 << 32)
        revision = Revision(term.rawValue << 32)
        updates = []
        changeCount = 0
    }

    mutating func append(_ changes: [MapChange]) -> MapUpdate {
        let update = MapUpdate(
            isFull: false, from: revision, to: revision.next(), changes: changes)
        revision = update.to
        updates.append(update)
        changeCount += changes.count
        if changeCount > Self.changesMax {
            let dropped = max(1, updates.count / 2)
            changeCount -= updates[..<dropped].reduce(0) { $0 + $1.changes.count }
            updates.removeFirst(dropped)
        }
        return update
    }

    /// Returns the updates since revision `known`, or nil if they are not retained.
    func updates(since known: Revision) -> [MapUpdate]? {
        if known == revision { return [] }
        guard let first = updates.first, known >= first.from, known < revision else { return nil }
        return Array(updates[Int(known.rawValue - first.from.rawValue)...])
    }
}

extension ClusterRecords {
    /// Passes the whole cluster map to `take`, as a series of updates that each fit into one network frame.
    func wholeMap(_ scope: MapScope, at revision: Revision, _ take: (MapUpdate) -> Void) {
        var pieces = MapPieces(to: revision)
        for node in nodes.elements { pieces.add(.node(node.record), take) }
        for group in groups.elements {
            pieces.add(.group(group.stored.shown), take)
            if group.leader.term != .none { pieces.add(.leader(group.leader), take) }
        }
        // A table's name is reserved by a record in `_keys`, and readers of that record must be able to look up the
        // table while it is being created.
        let visible = tables.elements.filter { $0.state == .active || $0.state == .creating }
        let all = tables.elements.allSatisfy { $0.state == .active }
        if scope == .whole {
            for shard in shards.elements where all || tables[shard.table]?.state == .active {
                pieces.add(.shard(shard), take)
            }
            let fenced = operations.fencedTables
            for status in owners.elements {
                guard let table = shards[status.shard]?.table,
                    tables[table]?.state == .active
                else { continue }
                let placement =
                    fenced.contains(table) ? status.placement.withoutEpoch() : status.placement
                pieces.add(.owners(status.shard, placement), take)
            }
        }
        for table in visible { pieces.add(.table(table), take) }
        pieces.end(take)
    }
}
