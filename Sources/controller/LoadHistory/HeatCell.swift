// Key ranges with their load, and how neighbouring ones are merged if there are too many.

import KVBase
import ShardCore

/// The quantity by which load is ranked and displayed.
public enum HeatMeasure: String, CaseIterable, Sendable {
    case requests, reads, writes, bytes, time
}

extension Heat {
    public func amount(_ measure: HeatMeasure) -> UInt64 {
        switch measure {
        case .requests: reads &+ writes
        case .reads: reads
        case .writes: writes
        case .bytes: bytes
        case .time: time
        }
    }
}

/// The load on a contiguous key range of one table during some period.
public struct HeatCell: Hashable, Sendable {
    /// Longer range bounds are truncated to this length.
    static let keyBytesMax = 64

    /// The cell's table, or `.none` for a cell that combines the least loaded tables because there are too many to
    /// list.
    public var table: TableID
    public var range: KeyRange
    public var heat: Heat

    public init(table: TableID, range: KeyRange, heat: Heat) {
        self.table = table
        self.range = range
        self.heat = heat
    }

    /// Orders cells by table, then by key.
    func precedes(_ other: HeatCell) -> Bool {
        table == other.table
            ? compareBytes(range.start, other.range.start) < 0 : table < other.table
    }

    /// Whether this cell may overlap `next`, which must not precede it.
    func reaches(into next: HeatCell) -> Bool {
        table == next.table && (range.end.map { compareBytes(next.range.start, $0) < 0 } ?? true)
    }

    /// Truncates the bounds to `keyBytesMax`. The range may grow, but never shrinks.
    func trimmed() -> HeatCell {
        var cell = self
        if range.start.count > Self.keyBytesMax {
            cell.range.start = Bytes(range.start.prefix(Self.keyBytesMax))
        }
        guard let end = range.end, end.count > Self.keyBytesMax else { return cell }
        // Round the end up past all keys with this prefix.
        var next = Bytes(end.prefix(Self.keyBytesMax))
        while next.last == .max { next.removeLast() }
        if let last = next.popLast() { next.append(last + 1) }
        cell.range.end = next.isEmpty ? nil : next
        return cell
    }

    /// Extends this cell to cover the later cell `next` and any keys between the two, and adds the load of `next`.
    mutating func join(_ next: HeatCell) {
        heat += next.heat
        guard let end = range.end else { return }
        range.end = next.range.end.map { compareBytes(end, $0) < 0 ? $0 : end }
    }
}

/// A run of neighbouring cells of one table whose total is at most `limit`.
private struct Run {
    let limit: UInt64
    private var table: TableID?
    private var amount: UInt64 = 0

    init(limit: UInt64) { self.limit = limit }

    /// Adds a cell with the load `own` to the run. Returns false, and starts a new run with that cell, if it belongs to
    /// another table or the total would exceed `limit`.
    mutating func append(_ own: UInt64, of table: TableID) -> Bool {
        let (sum, isOver) = amount.addingReportingOverflow(own)
        let isTaken = self.table == table && !isOver && sum <= limit
        (self.table, amount) = (table, isTaken ? sum : own)
        return isTaken
    }
}

extension [HeatCell] {
    /// Sorts the cells and merges those that overlap, as they do after splits, merges and the
    /// truncation of bounds.
    func settled() -> [HeatCell] {
        var settled: [HeatCell] = []
        for cell in map({ $0.trimmed() }).sorted(by: { $0.precedes($1) }) {
            if settled.last?.reaches(into: cell) == true {
                settled[settled.count - 1].join(cell)
            } else {
                settled.append(cell)
            }
        }
        return settled
    }

    /// Merges as few neighbours as needed to satisfy `fits`, so hot ranges stay distinct. If one cell per table is
    /// still too many, the smaller tables are combined. Precondition: the cells are `settled`, and would fit as a
    /// single cell.
    func thinned(by measure: HeatMeasure, fits: ([HeatCell]) -> Bool) -> [HeatCell] {
        if fits(self) { return self }
        let limit = Self.leastLimit { fits(joined(upTo: $0, measure)) }
        var thinned = joined(upTo: limit, measure)
        while !fits(thinned) { thinned = thinned.withoutSmallTables(measure) }
        return thinned
    }

    /// Returns at most `countMax` cells, by merging neighbours and, if necessary, the least loaded tables. Unlike
    /// `thinned(by:fits:)`, it builds no trial results, because a heat map can start from a hundred thousand cells.
    func thinned(by measure: HeatMeasure, countMax: Int) -> [HeatCell] {
        if count <= countMax { return self }
        let amounts = map { (table: $0.table, amount: $0.heat.amount(measure)) }
        let limit = Self.leastLimit { limit in
            var run = Run(limit: limit)
            return amounts.count { !run.append($0.amount, of: $0.table) } <= countMax
        }
        var thinned = joined(upTo: limit, measure)
        while thinned.count > countMax { thinned = thinned.withoutSmallTables(measure) }
        return thinned
    }

    /// Returns the lowest candidate limit on a merged cell's load that satisfies `isEnough`, or else the highest.
    private static func leastLimit(_ isEnough: (UInt64) -> Bool) -> UInt64 {
        var (low, high) = (0, limits - 1)
        while low < high {
            let middle = (low + high) / 2
            if isEnough(limit(middle)) { high = middle } else { low = middle + 1 }
        }
        return limit(high)
    }

    private static var limits: Int { 61 * 8 }

    /// Returns the candidate limit with this number. Each exceeds the previous one by at most an eighth.
    private static func limit(_ number: Int) -> UInt64 { UInt64(8 + number % 8) << (number / 8) }

    /// Merges neighbours of one table as long as their total is at most `limit`.
    private func joined(upTo limit: UInt64, _ measure: HeatMeasure) -> [HeatCell] {
        var joined: [HeatCell] = []
        var run = Run(limit: limit)
        for cell in self {
            if run.append(cell.heat.amount(measure), of: cell.table) {
                joined[joined.count - 1].join(cell)
            } else {
                joined.append(cell)
            }
        }
        return joined
    }

    /// Combines the least loaded third of the cells, and at least two, into one cell with the table `.none`. Expects
    /// one cell per table.
    private func withoutSmallTables(_ measure: HeatMeasure) -> [HeatCell] {
        let bySize = indices.sorted {
            let (one, other) = (self[$0].heat.amount(measure), self[$1].heat.amount(measure))
            return one == other ? $0 < $1 : one < other
        }
        let small = Set(bySize.prefix(Swift.max(2, count / 3)))
        var others = HeatCell(table: .none, range: .all, heat: Heat())
        var kept: [HeatCell] = []
        for (index, cell) in enumerated() {
            if small.contains(index) || cell.table == .none {
                others.heat += cell.heat
            } else {
                kept.append(cell)
            }
        }
        return [others] + kept
    }
}
