// The history of load as a picture: rows of keys, columns of time.

import KVBase
import ShardCore

public struct HeatMap: Sendable {
    /// The parameters of a heat map: its tables, period and resolution.
    public struct Frame: Sendable {
        /// The name of the table to show, or nil for all tables.
        public var table: String?
        /// The period in minutes since 1970. `until` is exclusive.
        public var from: UInt32
        public var until: UInt32
        public var measure: HeatMeasure
        /// The maximum number of rows in the map, at least 1.
        public var rows: Int
        public var columns: Int
        /// Restricts the map to the load of one node or client.
        public var part: HeatPart?

        public init(
            table: String?, from: UInt32, until: UInt32, measure: HeatMeasure, rows: Int,
            columns: Int
        ) {
            self.table = table
            self.from = from
            self.until = until
            self.measure = measure
            self.rows = rows
            self.columns = columns
        }
    }

    public struct Column: Hashable, Sendable {
        /// The start of the column in minutes since 1970.
        public var start: UInt32
        /// The number of seconds in which load was measured, or 0 if nothing is known.
        public var seconds: UInt32
    }

    public struct Row: Hashable, Sendable {
        /// The row's table, or `.none` for a row that combines the least loaded tables because there are too many to
        /// list.
        public var table: TableID
        public var range: KeyRange
        /// The total of the requested measure in each column.
        public var amounts: [UInt64]
    }

    /// The length of each column, in minutes.
    public var step: UInt32
    public var columns: [Column]
    /// The rows, sorted by table and key. Ranges without requests are omitted or merged into a neighbour.
    public var rows: [Row]
    /// The tables that the rows refer to.
    public internal(set) var tables = SortedRecords<TableID, HeatTable>()
    /// Whether the load history knows a table with the requested name. True if no table was requested, and always false
    /// in a map of slow requests.
    public let knowsTable: Bool

    /// The column lengths that are offered, as round numbers of minutes.
    private static let steps: [UInt32] = [1, 2, 5, 10, 15, 30, 60, 120, 240, 480, 1_440]

    /// A column of the history, with the cells that are asked for.
    private typealias Source = (start: UInt32, minutes: UInt32, seconds: UInt32, cells: HeatCells)

    public init(_ history: HeatHistory, _ frame: Frame) {
        (step, columns, rows) = (1, [], [])
        knowsTable = frame.table.map { !history.tables(named: $0).isEmpty } ?? true
        let known = Self.sources(history, frame)
        guard let first = known.first?.start else { return }
        lay(from: first, least: known.contains { $0.minutes > 1 } ? HeatColumn.quarter : 1, frame)
        for one in known {
            let index = position(of: one.start)
            columns[index].seconds += one.seconds
        }
        var asked = frame.table.map { history.tables(named: $0).map(\.id) }
        // With many sources, most load is in a combined cell that may be of any table.
        if frame.part != nil { asked?.append(.none) }
        let sheet = HeatSheet(
            known.map { (position(of: $0.start), $0.cells) }, by: frame.measure, tables: asked)
        fill(from: sheet, frame)
        for row in rows where tables[row.table] == nil {
            if let table = history.table(row.table) { tables.set(table, for: table.id) }
        }
    }

    private static func sources(_ history: HeatHistory, _ frame: Frame) -> [Source] {
        func isAsked(_ start: UInt32) -> Bool { start >= frame.from && start < frame.until }
        guard let part = frame.part else {
            return history.columns.filter { isAsked($0.start) }
                .map { ($0.start, $0.minutes, $0.seconds, $0.body) }
        }
        return history.columns(of: part.kind).filter { isAsked($0.start) }.compactMap {
            column -> Source? in
            column.cells(of: part).map { (column.start, 1, column.seconds, $0) }
        }
    }

    /// Sets `step` and `columns` to cover the minutes from `first` to the end of `frame`. The step is the shortest
    /// round one, of at least `least` minutes, that needs no more than `frame.columns` columns.
    mutating func lay(from first: UInt32, least: UInt32, _ frame: Frame) {
        func isRight(_ step: UInt32) -> Bool {
            step >= least && (frame.until - 1) / step - first / step < frame.columns
        }
        var step = Self.steps.first(where: isRight) ?? 2 * 1_440
        while !isRight(step) { step += 1_440 }
        self.step = step
        columns = (first / step...(frame.until - 1) / step).map {
            Column(start: $0 * step, seconds: 0)
        }
    }

    /// Returns the index of the column that contains this minute.
    func position(of minute: UInt32) -> Int { Int((minute - columns[0].start) / step) }

    private mutating func fill(from sheet: HeatSheet, _ frame: Frame) {
        let cells = sheet.parts.thinned(by: .time, countMax: frame.rows)
        guard !cells.isEmpty else { return }
        // Combined small tables have no position on the key axis.
        let spans = cells.map { sheet.positions(of: $0) ?? 0..<0 }
        // For each position on the key axis, the first row that ends after it.
        var rowAt: [Int] = []
        var next = 0
        for index in 0..<sheet.positionCount {
            while next < spans.count, spans[next].upperBound <= index { next += 1 }
            rowAt.append(next)
        }
        let width = columns.count
        var amounts = [UInt64](repeating: 0, count: cells.count * width)
        for piece in sheet.pieces where piece.amount > 0 {
            let (indexes, column) = (Int(piece.from)..<Int(piece.to), Int(piece.column))
            var row = rowAt[indexes.lowerBound]
            guard row < spans.count, spans[row].lowerBound < indexes.upperBound else {
                // The piece belongs to the combined small tables, which are the first row.
                amounts[column] &+= piece.amount
                continue
            }
            let (part, rest) = piece.shares
            amounts[row * width + column] &+= rest
            while row < spans.count, spans[row].lowerBound < indexes.upperBound {
                amounts[row * width + column] &+=
                    part &* UInt64(spans[row].clamped(to: indexes).count)
                row += 1
            }
        }
        rows = cells.enumerated().map { row, cell in
            Row(
                table: cell.table, range: cell.range,
                amounts: Array(amounts[row * width..<(row + 1) * width]))
        }
    }
}
