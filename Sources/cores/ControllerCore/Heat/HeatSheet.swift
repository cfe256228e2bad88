// Cells of several columns on one axis of keys, which is cut wherever one of them begins or ends.

import KVBase
import ShardCore

struct HeatSheet {
    /// Where a cell begins or ends.
    private struct Mark: Hashable {
        var table: TableID
        /// Nil: behind all keys.
        var key: Bytes?

        func precedes(_ other: Mark) -> Bool {
            guard table == other.table else { return table < other.table }
            guard let key else { return false }
            return other.key.map { compareBytes(key, $0) < 0 } ?? true
        }
    }

    /// A cell of a column.
    struct Piece {
        var column: Int
        /// Places on the axis, once it is in order; numbers of marks before.
        var from: Int
        var to: Int
        var heat: Heat
    }

    private(set) var pieces: [Piece] = []
    private var marks: [Mark] = []
    /// In the order in which they came. For look-up only.
    private var numbers: [Mark: Int] = [:]
    /// For each number the place on the axis.
    private var ranks: [Int] = []

    /// `cells`: for each column, in order and without overlaps.
    init(_ columns: some Sequence<(column: Int, cells: [HeatCell])>) {
        for (column, cells) in columns {
            for cell in cells {
                // Most begin where the one before ends, and looking up is most of what a picture costs.
                let start = Mark(table: cell.table, key: cell.range.start)
                let from =
                    pieces.last.flatMap { marks[$0.to] == start ? $0.to : nil } ?? number(start)
                let to = number(Mark(table: cell.table, key: cell.range.end))
                pieces.append(Piece(column: column, from: from, to: to, heat: cell.heat))
            }
        }
        order()
    }

    private mutating func number(_ mark: Mark) -> Int {
        if let number = numbers[mark] { return number }
        numbers[mark] = marks.count
        marks.append(mark)
        return marks.count - 1
    }

    private mutating func order() {
        let unordered = marks
        let order = unordered.indices.sorted { unordered[$0].precedes(unordered[$1]) }
        ranks = [Int](repeating: 0, count: order.count)
        for (place, number) in order.enumerated() {
            ranks[number] = place
            marks[place] = unordered[number]
        }
        for index in pieces.indices {
            pieces[index].from = ranks[pieces[index].from]
            pieces[index].to = ranks[pieces[index].to]
        }
    }

    /// What lies between two neighbouring marks, over all columns. Nothing tells where in a cell its requests fell: each
    /// part has the same. Parts that nobody asked for are left out.
    var parts: [HeatCell] {
        // What comes to the sum at a place, and what goes.
        var changes = [Heat](repeating: Heat(), count: marks.count + 1)
        for piece in pieces {
            let (part, rest) = piece.heat.shared(by: UInt64(piece.to - piece.from))
            changes[piece.from] += part
            changes[piece.to] -= part
            changes[piece.from] += rest
            changes[piece.from + 1] -= rest
        }
        var parts: [HeatCell] = []
        var sum = Heat()
        for (place, mark) in marks.enumerated() {
            sum += changes[place]
            guard !sum.isNothing, place + 1 < marks.count, let key = mark.key else { continue }
            parts.append(
                HeatCell(
                    table: mark.table, range: KeyRange(start: key, end: marks[place + 1].key),
                    heat: sum))
        }
        return parts
    }

    /// Where the bounds of parts, or of joined ones, are on the axis.
    func places(of cell: HeatCell) -> Range<Int>? {
        guard let from = numbers[Mark(table: cell.table, key: cell.range.start)],
            let to = numbers[Mark(table: cell.table, key: cell.range.end)], ranks[from] < ranks[to]
        else { return nil }
        return ranks[from]..<ranks[to]
    }

    var placeCount: Int { marks.count }
}
