// Listings of all Redis keys: plain keys, and tables through the claims on their names.

import KVBase
import ShardCore
import ValueCore

extension ListedRecord {
    /// In a list of `_keys` without values, this is the table that claims the name.
    fileprivate var claimant: TableID? {
        value.withUnsafeBytes { record in
            guard let flags = record.first else { return nil }
            let value = try? StoredValue(
                flags: flags, UnsafeRawBufferPointer(rebasing: record[1...]))
            return try? value?.table()
        }
    }

    /// A record without any value was made of the map.
    var kind: ValueKind {
        value.first.flatMap { ValueKind(rawValue: ($0 & StoredValue.kindBits) >> 2) } ?? .table
    }
}

extension RequestRouter {
    /// Whether a listed name is still to be given back by a table that was dropped.
    func isGone(_ record: ListedRecord) -> Bool {
        guard let table = record.claimant, map.tables[table] == nil else { return false }
        return formerNames[table] != nil || goneTables.contains(table)
    }
}

extension ClusterMap {
    /// What `query` finds while there is no table of names: tables.
    func listTables(
        for query: ListWalk.Query
    ) -> (records: [ListedRecord], hasMore: Bool) {
        let names = clientTables.lazy.map(\.name).filter { name in
            let order = compareBytes(name, query.from)
            return (query.isFromExclusive ? order > 0 : order >= 0)
                && (query.to.map { compareBytes(name, $0) < 0 } ?? true)
        }
        let found = names.prefix(query.limit).map {
            ListedRecord(key: $0, value: [], sequencer: .zero)
        }
        return (Array(found), names.count > query.limit)
    }
}

/// A paginated search for Redis keys that match a pattern.
struct KeySearch: Sendable {
    /// Most bytes of a page: names only, so that few have as many.
    private static let pageBytesMax = 8 << 20

    private let pattern: GlobPattern
    private let isCountOnly: Bool
    /// Found so far.
    private(set) var count = 0
    /// Empty when they are only counted.
    private(set) var names: [Bytes] = []
    /// The total size of the names found.
    private(set) var byteCount = 0
    /// The next page.
    private(set) var query: ListWalk.Query

    /// `beginning`: the common prefix of all visible keys.
    init(
        _ pattern: GlobPattern, in database: DatabaseID = .zero, within beginning: Bytes = [],
        isCountOnly: Bool = false
    ) {
        self.pattern = pattern
        self.isCountOnly = isCountOnly
        let common = pattern.prefix.count < beginning.count ? beginning[...] : pattern.prefix
        query = ListWalk.Query(table: database.encodedTableName)
        query.from = Bytes(common)
        query.to = ScanPage.successor(common)
        query.limit = Limits.listPageMax
        query.bytesMax = Self.pageBytesMax
        query.hasValues = false
    }

    /// Consumes the page requested by `query`, omitting hidden keys. Returns false at the end.
    mutating func receive(
        _ records: [ListedRecord], hasMore: Bool, without isGone: (ListedRecord) -> Bool
    ) -> Bool {
        for record in records where pattern.matches(record.key) && !isGone(record) {
            count += 1
            if isCountOnly { continue }
            names.append(record.key)
            byteCount += record.key.count
        }
        guard hasMore, let last = records.last else { return false }
        query.from = last.key
        query.isFromExclusive = true
        return true
    }
}
