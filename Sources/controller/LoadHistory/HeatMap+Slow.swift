// Builds heat maps of slow requests.

import KVBase
import ShardCore

extension HeatMap {
    public struct SlowRequest: Sendable {
        /// When the request ran, in minutes since 1970.
        var minute: UInt32
        var table: HeatTable?
        /// The routed key, or nil if the request's position in its table is unknown.
        var key: Bytes?

        /// Creates a slow request. `table` is nil if the request had no table, or the table was dropped. `key` is the
        /// key as routers record it: empty for lists, and truncated to `keyBytesMax`.
        public init(minute: UInt32, table: HeatTable?, key: Bytes) {
            self.minute = minute
            self.table = table
            guard let table, !key.isEmpty,
                table.partitioning == .range || key.count < Self.keyBytesMax
            else { return }
            self.key = key.withUnsafeBytes { table.partitioning.routedKey($0) }
        }

        fileprivate var tableID: TableID { table?.id ?? .none }

        /// Orders requests by table, then by key. Those without a key come first.
        fileprivate func precedes(_ other: SlowRequest) -> Bool {
            guard tableID == other.tableID else { return tableID < other.tableID }
            let (own, others): (Bytes, Bytes) = (key ?? [], other.key ?? [])
            return compareBytes(own, others) < 0
        }

        /// The length to which routers truncate the key of a slow request. A key of this length may be incomplete, so
        /// its hash, and thus its shard in a hash table, is unknown.
        static let keyBytesMax = 64
    }

    /// Creates a map of slow requests. A row is one of `shards`, or a whole table for requests
    /// without a key. Amounts are numbers of requests.
    public init(_ requests: [SlowRequest], shards: some Sequence<Shard>, _ frame: Frame) {
        (step, columns, rows, knowsTable) = (1, [], [], false)
        let asked = requests.filter { $0.minute >= frame.from && $0.minute < frame.until }
        guard let first = asked.map(\.minute).min() else { return }
        lay(from: first, least: 1, frame)
        for index in columns.indices { columns[index].seconds = step * 60 }
        var found: [(cell: HeatCell, minutes: [UInt32])] = []
        for (cell, minute) in Self.cells(of: asked, shards) {
            if found.last?.cell != cell { found.append((cell, [])) }
            found[found.count - 1].minutes.append(minute)
        }
        // The rows with the fewest requests are combined, along with requests without a table.
        let hasRest = found.count > frame.rows || found[0].cell.table == .none
        let counts: [Int] = found.map(\.minutes.count)
        var kept: [Int] = found.indices.filter { found[$0].cell.table != TableID.none }
        kept.sort { counts[$0] == counts[$1] ? $0 < $1 : counts[$0] > counts[$1] }
        kept = kept.prefix(hasRest ? frame.rows - 1 : frame.rows).sorted()
        if hasRest {
            let rest = found.indices.filter { !kept.contains($0) }.flatMap { found[$0].minutes }
            rows.append(row(.none, .all, rest))
        }
        for one in kept.map({ found[$0] }) {
            rows.append(row(one.cell.table, one.cell.range, one.minutes))
        }
        for table in asked.compactMap(\.table) { tables.set(table, for: table.id) }
    }

    private func row(_ table: TableID, _ range: KeyRange, _ minutes: [UInt32]) -> Row {
        var amounts = [UInt64](repeating: 0, count: columns.count)
        for minute in minutes { amounts[position(of: minute)] += 1 }
        return Row(table: table, range: range, amounts: amounts)
    }

    /// Returns, for each request, its minute and a cell with the key range of its shard, or of the whole table if its
    /// key is unknown. The result is sorted by table and key. Scans the shards only once.
    private static func cells(
        of requests: [SlowRequest], _ shards: some Sequence<Shard>
    ) -> [(cell: HeatCell, minute: UInt32)] {
        let sorted = requests.sorted { $0.precedes($1) }
        var cells: [(cell: HeatCell, minute: UInt32)] = []
        for one in sorted {
            cells.append((HeatCell(table: one.tableID, range: .all, heat: Heat()), one.minute))
        }
        for shard in shards {
            var index = sorted.partitioningIndex { one in
                guard one.tableID == shard.table else { return one.tableID > shard.table }
                return one.key.map { compareBytes($0, shard.range.start) >= 0 } ?? false
            }
            while index < sorted.count, sorted[index].tableID == shard.table,
                let key = sorted[index].key, shard.range.contains(key)
            {
                cells[index].cell.range = shard.range
                index += 1
            }
        }
        return cells
    }
}
