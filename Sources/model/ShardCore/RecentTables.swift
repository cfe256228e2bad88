// A set of tables whose entries expire.

import KVBase

public struct RecentTables: Sendable {
    private let retention: Nanoseconds
    private var entries = SortedRecords<TableID, (table: TableID, at: Instant)>()
    private var prunedAt = Instant.origin

    public init(retention: Nanoseconds) { self.retention = retention }

    public mutating func insert(_ table: TableID, now: Instant) {
        entries.set((table, now), for: table)
        guard now - prunedAt >= retention else { return }
        prunedAt = now
        for entry in entries.elements where now - entry.at >= retention {
            entries.remove(entry.table)
        }
    }

    public func contains(_ table: TableID, now: Instant) -> Bool {
        entries[table].map { now - $0.at < retention } ?? false
    }

    /// Returns up to `limit` unexpired tables, preferring the most recently inserted.
    public func latest(_ limit: Int, now: Instant) -> [TableID] {
        var live = entries.elements.filter { now - $0.at < retention }
        if live.count > limit { live.sort { $0.at > $1.at } }
        return live.prefix(limit).map(\.table)
    }
}
