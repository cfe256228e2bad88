// Listings of all Redis keys: plain keys, and tables through the claims on their names.

import KVBase
import RedisCommands
import ShardCore
import ValueCore

extension ListedRecord {
    /// For a record listed from `_keys` without values: the table whose name it reserves; nil for any other key.
    fileprivate var claimant: TableID? {
        value.withUnsafeBytes { record in
            guard let flags = record.first else { return nil }
            let value = try? StoredValue(
                flags: flags, UnsafeRawBufferPointer(rebasing: record[1...]))
            return try? value?.table()
        }
    }

    /// The type of the listed key. A record with an empty `value` stands for a table that was listed from the cluster
    /// map.
    var kind: ValueKind {
        value.first.flatMap { ValueKind(rawValue: ($0 & StoredValue.kindBits) >> 2) } ?? .table
    }
}

extension RequestRouter {
    /// Returns whether a listed key is only the record that reserves the name of a dropped table, and that has yet to
    /// be deleted.
    func isGone(_ record: ListedRecord) -> Bool {
        guard let table = record.claimant, map.tables[table] == nil else { return false }
        return formerNames[table] != nil || goneTables.contains(table)
    }
}

extension ClusterMap {
    /// Returns the result of `query` while `_keys` does not exist, when the only keys are the tables of the map.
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
    /// The size limit of a page. Pages have no values, so few reach it.
    private static let pageBytesMax = 8 << 20

    private let pattern: GlobPattern
    private let isCountOnly: Bool
    /// The number of matching keys so far.
    private(set) var count = 0
    /// The matching keys; empty if they are only counted.
    private(set) var names: [Bytes] = []
    /// The total size of the names found.
    private(set) var byteCount = 0
    /// The query for the next page.
    private(set) var query: ListWalk.Query

    /// Prepares a search of `database` for the keys that match `pattern`. `beginning` is the common prefix of all keys
    /// that the user may read.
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

    /// Adds the matching keys of the page that `query` requested, except those for which `isGone` is true. Returns true
    /// if more pages follow, in which case `query` now requests the next page.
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
