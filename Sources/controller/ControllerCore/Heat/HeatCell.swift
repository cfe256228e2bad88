// Keys with what requests to them took up; and how neighbours are joined where there are too many.

import KVBase
import ShardCore

/// What heat is looked at by.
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

/// Neighbouring keys of one table, and what requests to them took up in some time.
public struct HeatCell: Hashable, Sendable {
    /// Of longer bounds the beginning counts.
    static let keyBytesMax = 64

    /// `.none`: of the smaller tables together, where there are too many.
    public var table: TableID
    public var range: KeyRange
    public var heat: Heat

    public init(table: TableID, range: KeyRange, heat: Heat) {
        self.table = table
        self.range = range
        self.heat = heat
    }

    /// The order of tables and keys.
    func precedes(_ other: HeatCell) -> Bool {
        table == other.table
            ? compareBytes(range.start, other.range.start) < 0 : table < other.table
    }

    /// Some key may be in this one and in `next`, which does not precede it.
    func reaches(into next: HeatCell) -> Bool {
        table == next.table && (range.end.map { compareBytes(next.range.start, $0) < 0 } ?? true)
    }

    /// With bounds that are kept: the range may grow, and never shrinks.
    func trimmed() -> HeatCell {
        var cell = self
        if range.start.count > Self.keyBytesMax {
            cell.range.start = Bytes(range.start.prefix(Self.keyBytesMax))
        }
        guard let end = range.end, end.count > Self.keyBytesMax else { return cell }
        // Behind all keys that begin like it.
        var next = Bytes(end.prefix(Self.keyBytesMax))
        while next.last == .max { next.removeLast() }
        if let last = next.popLast() { next.append(last + 1) }
        cell.range.end = next.isEmpty ? nil : next
        return cell
    }

    /// Takes in a neighbour that it precedes, and the keys between them.
    mutating func join(_ next: HeatCell) {
        heat += next.heat
        guard let end = range.end else { return }
        range.end = next.range.end.map { compareBytes(end, $0) < 0 ? $0 : end }
    }
}

/// Neighbours of one table that have `limit` at most together.
private struct Run {
    let limit: UInt64
    private var table: TableID?
    private var amount: UInt64 = 0

    init(limit: UInt64) { self.limit = limit }

    /// False when the next run begins with it.
    mutating func takes(_ own: UInt64, of table: TableID) -> Bool {
        let (sum, isOver) = amount.addingReportingOverflow(own)
        let isTaken = self.table == table && !isOver && sum <= limit
        (self.table, amount) = (table, isTaken ? sum : own)
        return isTaken
    }
}

extension [HeatCell] {
    /// In order and without overlaps, which come from cuts and joins within the time, and from bounds that are
    /// trimmed: what lies on another is joined with it.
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

    /// With as few neighbours joined as it takes to fit: what is hot stays apart. Where single cells of all tables
    /// are still too many, the smaller tables stand together. Precondition: `settled`, and that all of them in one fit.
    func thinned(by measure: HeatMeasure, fits: ([HeatCell]) -> Bool) -> [HeatCell] {
        if fits(self) { return self }
        let limit = Self.leastLimit { fits(joined(upTo: $0, measure)) }
        var thinned = joined(upTo: limit, measure)
        while !fits(thinned) { thinned = thinned.withoutSmallTables(measure) }
        return thinned
    }

    /// The same for a number of them, which is found without making cells: a picture begins with a hundred thousand.
    func thinned(by measure: HeatMeasure, countMax: Int) -> [HeatCell] {
        if count <= countMax { return self }
        let amounts = map { (table: $0.table, amount: $0.heat.amount(measure)) }
        let limit = Self.leastLimit { limit in
            var run = Run(limit: limit)
            return amounts.count { !run.takes($0.amount, of: $0.table) } <= countMax
        }
        var thinned = joined(upTo: limit, measure)
        while thinned.count > countMax { thinned = thinned.withoutSmallTables(measure) }
        return thinned
    }

    /// That is enough, or else the greatest.
    private static func leastLimit(_ isEnough: (UInt64) -> Bool) -> UInt64 {
        var (low, high) = (0, limits - 1)
        while low < high {
            let middle = (low + high) / 2
            if isEnough(limit(middle)) { high = middle } else { low = middle + 1 }
        }
        return limit(high)
    }

    private static var limits: Int { 61 * 8 }

    /// Limits that rise by an eighth at most.
    private static func limit(_ number: Int) -> UInt64 { UInt64(8 + number % 8) << (number / 8) }

    /// Neighbours of one table are joined while they have `limit` at most together.
    private func joined(upTo limit: UInt64, _ measure: HeatMeasure) -> [HeatCell] {
        var joined: [HeatCell] = []
        var run = Run(limit: limit)
        for cell in self {
            if run.takes(cell.heat.amount(measure), of: cell.table) {
                joined[joined.count - 1].join(cell)
            } else {
                joined.append(cell)
            }
        }
        return joined
    }

    /// The smallest third of the tables, and at least two, stand together.
    private func withoutSmallTables(_ measure: HeatMeasure) -> [HeatCell] {
        let bySize = indices.sorted {
            let (one, other) = (self[$0].heat.amount(measure), self[$1].heat.amount(measure))
            return one == other ? $0 < $1 : one < other
        }
        let small = Set(bySize.prefix(Swift.max(2, count / 3)))
        var others = HeatCell(table: .none, range: .all, heat: Heat())
        var kept: [HeatCell] = []
        for (place, cell) in enumerated() {
            if small.contains(place) || cell.table == .none {
                others.heat += cell.heat
            } else {
                kept.append(cell)
            }
        }
        return [others] + kept
    }
}
