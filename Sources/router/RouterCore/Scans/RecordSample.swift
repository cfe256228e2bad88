// Records at random, for RANDOMKEY and HRANDFIELD.
//
// A table's record count is unknown without a scan. So samples come from one stretch of it, which is all
// of a small one.

import KVBase
import RedisCommands
import ShardCore

struct RecordSample: Sendable {
    private static let stretch = Limits.listPageMax

    /// The number of records to draw. A negative count allows repeats.
    private let count: Int
    /// The prefix that the keys of all eligible records have.
    private let beginning: Bytes
    /// The range of records to draw from.
    private(set) var query: ListWalk.Query

    /// Prepares to draw `count` records from the table `name`; `table` is nil if it does not exist. `limit` is the most
    /// records to list, and `beginning` is the prefix of the eligible keys.
    init(
        _ count: Int, of name: Bytes, _ table: ClusterMap.NamedTable?, hasValues: Bool, limit: Int,
        within beginning: Bytes = [], _ generator: inout SeededRandom
    ) {
        self.count = count
        self.beginning = beginning
        query = ListWalk.Query(table: name)
        query.limit = min(max(Self.stretch, count), limit)
        query.hasValues = hasValues
        if beginning.isEmpty {
            query.from = table.map { Self.start(in: $0, &generator) } ?? []
        } else {
            query.from = beginning
            query.to = ScanPage.successor(beginning[...])
        }
    }

    /// Returns the start key of a random shard of a RANGE table. For a HASH table, whose shard bounds are not keys,
    /// returns the empty key.
    private static func start(
        in table: ClusterMap.NamedTable, _ generator: inout SeededRandom
    ) -> Bytes {
        guard table.table.partitioning == .range else { return [] }
        var chosen = generator.below(UInt64(table.index.count))
        var start: Bytes = []
        table.index.forEachRange { _, range in
            if chosen == 0 { start = range.start }
            chosen &-= 1
        }
        return start
    }

    /// Raises the byte limit of `query` if large records made it stop after `found` records, fewer than the sample
    /// needs. Returns true if the caller must list again. The query then lists just enough records, or more than
    /// `replyBytesMax` bytes if they do not fit into a reply. Call only if `query` stopped before the end of the table.
    mutating func extendQuery(found: Int, replyBytesMax: Int) -> Bool {
        guard found < min(count, query.limit), query.bytesMax <= replyBytesMax else { return false }
        query.limit = min(count, query.limit)
        query.bytesMax = replyBytesMax + 1
        return true
    }

    /// Returns a random sample of the `records` that `query` found. Returns nil if they are too few and `query` did not
    /// begin at the first eligible key; `query` is then reset to begin there, and the caller must list again.
    mutating func receive(
        _ records: [ListedRecord], _ generator: inout SeededRandom
    ) -> [ListedRecord]? {
        guard query.from == beginning || records.count >= max(1, count) else {
            query.from = beginning
            return nil
        }
        guard !records.isEmpty else { return [] }
        guard count >= 0 else {
            return (0..<count.magnitude).map { _ in
                records[Int(generator.below(UInt64(records.count)))]
            }
        }
        var pool = records
        let found = min(count, pool.count)
        for position in 0..<found {
            pool.swapAt(position, position + Int(generator.below(UInt64(pool.count - position))))
        }
        return Array(pool.prefix(found))
    }
}
