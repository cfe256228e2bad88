// The history of load: minutes for a day, quarters of an hour for a month, by keys.
//
// Every controller has a copy. Copies exchange their changes in any order, possibly repeatedly. Of
// two columns for the same time the fuller one wins, so all copies converge.

import KVBase
import ShardCore

/// A table's ID, name and partitioning, which the load history keeps even after the table is dropped.
public struct HeatTable: Hashable, Sendable {
    public var id: TableID
    public var name: String
    public var partitioning: Partitioning

    public init(id: TableID, name: String, partitioning: Partitioning) {
        self.id = id
        self.name = name
        self.partitioning = partitioning
    }
}

/// The unit in which controllers exchange the load history and store it on disk.
public enum HeatRecord: Hashable, Sendable {
    case table(HeatTable)
    case column(HeatColumn)
    /// One minute's load by node or by client. Each of these two kinds is stored in a file of its own, and sent only to
    /// controllers that ask for that kind.
    case parts(PartsColumn)

    public var partsKind: HeatPart.Kind? {
        if case .parts(let column) = self { column.kind } else { nil }
    }

    public func encode(into writer: inout ByteWriter) {
        switch self {
        case .table(let table):
            writer.write(UInt8(1))
            writer.write(table.id)
            writer.write(table.name)
            table.partitioning.encode(into: &writer)
        case .column(let column):
            writer.write(UInt8(2))
            column.encode(into: &writer)
        case .parts(let column):
            writer.write(column.kind.rawValue)
            column.encode(into: &writer)
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        switch try reader.readUInt8() {
        case 1:
            self = .table(
                HeatTable(
                    id: try reader.read(), name: try reader.readString(),
                    partitioning: try Partitioning(from: &reader)))
        case 2: self = .column(try HeatColumn(from: &reader))
        case let other:
            guard let kind = HeatPart.Kind(rawValue: other) else {
                throw DatabaseError(
                    .malformed, "corrupt load history: unknown record type \(other)")
            }
            self = .parts(try PartsColumn(kind, from: &reader))
        }
    }
}

/// The load history by key and time. Its size is bounded for any number of shards: `minutesMax`
/// columns of 4 KiB, `quartersMax` of 2 KiB, and `minutesMax` of 8 KiB for nodes and for clients.
public struct HeatHistory: Sendable {
    static let minutesMax = 24 * 60
    /// The most quarters of an hour that are kept. Together with the day that is kept in minutes, they cover 31 days.
    static let quartersMax = 30 * 24 * 4

    private struct Entry {
        var column: HeatColumn
        var change: UInt64
    }

    private struct KnownTable {
        var table: HeatTable
        var change: UInt64
        /// When this copy of the history learned of the table, in minutes since 1970.
        var heardAt: UInt32
        /// The last minute since 1970 in which the table is known to have had load, or nil if there is none.
        var lastSeen: UInt32?

        mutating func see(at minute: UInt32) { lastSeen = max(lastSeen ?? 0, minute) }
    }

    /// The columns in time order, without overlaps.
    private var entries: [Entry] = []
    /// The per-node and per-client columns, each kind in time order.
    private var partEntries: [HeatPart.Kind: [(column: PartsColumn, change: UInt64)]] = [:]
    private var tables = SortedRecords<TableID, KnownTable>()
    /// Increases with each change to this copy of the history.
    public private(set) var newestChange: UInt64 = 0

    public init() {}

    public var columns: [HeatColumn] { entries.map(\.column) }
    func columns(of kind: HeatPart.Kind) -> [PartsColumn] { partEntries[kind]?.map(\.column) ?? [] }
    public func table(_ id: TableID) -> HeatTable? { tables[id]?.table }

    /// Returns all tables that have had this name, oldest first. Names can be reused.
    func tables(named name: String) -> [HeatTable] {
        tables.elements.map(\.table).filter { $0.name == name }
    }

    /// Whether the history has any load from the client with this name.
    public func knows(client: String) -> Bool {
        columns(of: .clients).reversed().contains {
            $0.cells(of: .client(client))?.bytes.isEmpty == false
        }
    }

    // MARK: Adding

    /// Records that the table had load in this minute, even if it is too small for a cell of its own.
    public mutating func add(_ table: HeatTable, activeAt minute: UInt32) {
        add(.table(table), now: minute)
        tables.update(table.id) { $0.see(at: minute) }
    }

    /// Merges a record into the history. `now` is in minutes since 1970.
    public mutating func add(_ record: HeatRecord, now: UInt32) {
        switch record {
        case .table(let table):
            guard tables[table.id]?.table != table else { return }
            newestChange += 1
            let lastSeen = tables[table.id]?.lastSeen
            tables.set(
                KnownTable(table: table, change: newestChange, heardAt: now, lastSeen: lastSeen),
                for: table.id)
        case .column(let column): add(column, now: now)
        case .parts(let column): add(column, now: now)
        }
    }

    private mutating func add(_ column: PartsColumn, now: UInt32) {
        // Taken out, so that it is changed and not copied.
        var entries = partEntries.removeValue(forKey: column.kind) ?? []
        defer { partEntries[column.kind] = entries }
        let index = entries.partitioningIndex { $0.column.start >= column.start }
        let indexes = entries[index...].prefix { $0.column.start == column.start }.indices
        guard entries[indexes].allSatisfy({ column.isFuller(than: $0.column) }) else { return }
        newestChange += 1
        entries.replaceSubrange(indexes, with: [(column, newestChange)])
        guard entries.count > Self.minutesMax else { return }
        let (first, last) = (entries[0].column, entries[Self.minutesMax].column)
        let isLast = Self.isFurther(last.start, than: first.start, from: max(column.start, now))
        entries.remove(at: isLast ? Self.minutesMax : 0)
    }

    private mutating func add(_ column: HeatColumn, now: UInt32) {
        let first = entries.partitioningIndex { $0.column.end > column.start }
        let known = entries[first...].prefix { $0.column.start < column.end }
        if let one = known.first?.column {
            let counts =
                one.minutes == column.minutes
                ? column.isFuller(than: one)
                // A quarter of an hour takes the place of its minutes, never the other way round.
                : one.minutes < column.minutes
                    && known.reduce(0) { $0 + $1.column.seconds } < column.seconds
            guard counts else { return }
        }
        newestChange += 1
        entries.replaceSubrange(
            known.indices, with: [Entry(column: column, change: newestChange)])
        for table in Set(column.cells.map(\.table)) {
            tables.update(table) { $0.see(at: column.start) }
        }
        // A controller that was offline sends old columns, and a controller whose clock is behind receives columns from
        // its future. So use the later of the two times.
        thinOut(around: max(column.start, now))
    }

    // MARK: Eviction

    /// Enforces the limits on the number of columns: old minutes are merged into quarters of an hour, and other columns
    /// are evicted. Those furthest from `time` go first, so that columns recorded under a wrong clock cannot displace
    /// others for long.
    private mutating func thinOut(around time: UInt32) {
        let oldest = entries.first?.column.start
        while let (first, last) = surplus(minutes: 1, countMax: Self.minutesMax) {
            if isFurther(last, than: first, from: time) {
                entries.remove(at: last)
            } else {
                unite(quarterFrom: first)
            }
        }
        while let (first, last) = surplus(
            minutes: HeatColumn.quarter, countMax: Self.quartersMax)
        {
            entries.remove(at: isFurther(last, than: first, from: time) ? last : first)
        }
        if entries.first?.column.start != oldest { forgetTables() }
    }

    /// Returns the indexes of the first and last column of this length, or nil if there are at most `countMax`.
    private func surplus(minutes: UInt32, countMax: Int) -> (first: Int, last: Int)? {
        let indexes = entries.indices.filter { entries[$0].column.minutes == minutes }
        guard indexes.count > countMax, let first = indexes.first, let last = indexes.last else {
            return nil
        }
        return (first, last)
    }

    private func isFurther(_ index: Int, than other: Int, from time: UInt32) -> Bool {
        Self.isFurther(entries[index].column.start, than: entries[other].column.start, from: time)
    }

    private static func isFurther(_ start: UInt32, than other: UInt32, from time: UInt32) -> Bool {
        max(start, time) - min(start, time) > max(other, time) - min(other, time)
    }

    /// Replaces the minute column at `index`, and the following ones in the same quarter of an hour, with one 15-minute
    /// column.
    private mutating func unite(quarterFrom index: Int) {
        let start = entries[index].column.start / HeatColumn.quarter * HeatColumn.quarter
        let minutes = entries[index...].prefix { $0.column.start < start + HeatColumn.quarter }
        let column = HeatColumn(
            start: start, minutes: HeatColumn.quarter,
            seconds: minutes.reduce(0) { $0 + $1.column.seconds },
            HeatSheet.parts(of: minutes.map(\.column.body)))
        newestChange += 1
        entries.replaceSubrange(
            minutes.indices, with: [Entry(column: column, change: newestChange)])
    }

    /// Forgets the tables that no column refers to any more.
    private mutating func forgetTables() {
        guard let oldest = entries.first?.column.start else { return }
        for known in tables.elements where known.lastSeen ?? known.heardAt < oldest {
            tables.remove(known.table.id)
        }
    }

    // MARK: Replication

    /// Returns about `bytesMax` of the records that changed after the change number `change`, oldest first. `through`
    /// is the change number to pass to the next call.
    public func records(
        after change: UInt64 = 0, bytesMax: Int = .max
    ) -> (records: [HeatRecord], through: UInt64) {
        var changed = tables.elements.filter { $0.change > change }.map {
            (change: $0.change, record: HeatRecord.table($0.table))
        }
        for entry in entries where entry.change > change {
            changed.append((entry.change, .column(entry.column)))
        }
        for kind in HeatPart.Kind.allCases {
            for entry in partEntries[kind] ?? [] where entry.change > change {
                changed.append((entry.change, .parts(entry.column)))
            }
        }
        changed.sort { $0.change < $1.change }
        var records: [HeatRecord] = []
        var byteCount = 0
        for (change, record) in changed {
            guard byteCount < bytesMax else { return (records, change - 1) }
            records.append(record)
            byteCount += record.byteCount
        }
        return (records, newestChange)
    }
}

extension HeatRecord {
    fileprivate var byteCount: Int {
        var writer = ByteWriter()
        encode(into: &writer)
        return writer.count
    }
}

extension Array {
    /// Returns the index of the first element that satisfies `isSecond`. Precondition: the elements
    /// are partitioned by it.
    func partitioningIndex(_ isSecond: (Element) -> Bool) -> Int {
        var (low, high) = (0, count)
        while low < high {
            let middle = (low + high) / 2
            if isSecond(self[middle]) { high = middle } else { low = middle + 1 }
        }
        return low
    }
}
