// Cells of several columns on one axis of keys, which is cut wherever one of them begins or ends.

import KVBase
import ShardCore

struct HeatSheet {
    /// One cell of a column, reduced to its load in one measure and its bounds on the key axis. It is kept small,
    /// because a month has half a million.
    struct Piece {
        var amount: UInt64
        var column: Int32
        /// The cell's bounds as indexes into the sorted list of all bounds. During `init`, they are `HeatMarks`
        /// numbers.
        var from: Int32
        var to: Int32

        /// The cell's amount divided evenly among the key intervals that it covers. The first also gets `rest`.
        var shares: (part: UInt64, rest: UInt64) {
            let (part, rest) = amount.quotientAndRemainder(dividingBy: UInt64(to - from))
            return (part, rest)
        }
    }

    private(set) var pieces: [Piece] = []
    private var marks = HeatMarks()
    /// `order` maps a bound's position in key order to its number in `marks`, and `ranks` is the inverse.
    private var order: [Int] = []
    private var ranks: [Int32] = []

    /// Lays the cells of the columns on one key axis. `tables` is nil to select all tables.
    init(
        _ columns: [(column: Int, cells: HeatCells)], by measure: HeatMeasure,
        tables: [TableID]? = nil
    ) {
        pieces.reserveCapacity(
            columns.reduce(0) { $0 + $1.cells.bytes.count } / HeatCells.cellBytesMin)
        for (column, cells) in columns {
            var cursor = HeatCells.Cursor(cells)
            var to: Int32 = 0
            while cursor.next() {
                let table = cursor.table
                guard tables?.contains(table) ?? true else { continue }
                let from = cursor.follows ? to : marks.number(table, cursor.start)
                to = marks.number(table, cursor.hasEnd ? cursor.end : nil)
                pieces.append(
                    Piece(
                        amount: cursor.heat.amount(measure), column: Int32(column), from: from,
                        to: to))
            }
        }
        order = marks.order
        ranks = [Int32](repeating: 0, count: order.count)
        for (position, number) in order.enumerated() { ranks[number] = Int32(position) }
        for index in pieces.indices {
            pieces[index].from = ranks[Int(pieces[index].from)]
            pieces[index].to = ranks[Int(pieces[index].to)]
        }
    }

    /// The load between each position and the next, over all columns. A cell's load is divided
    /// evenly, because its distribution within the cell is unknown.
    private var amounts: [UInt64] {
        // Record the change of the running sum at each position.
        var amounts = [UInt64](repeating: 0, count: order.count)
        for piece in pieces {
            let (part, rest) = piece.shares
            amounts[Int(piece.from)] &+= part &+ rest
            amounts[Int(piece.from) + 1] &-= rest
            amounts[Int(piece.to)] &-= part
        }
        for index in amounts.indices.dropFirst() { amounts[index] &+= amounts[index - 1] }
        return amounts
    }

    /// The disjoint key ranges that had load, summed over all columns. Whichever measure was chosen, the sum is stored
    /// in each cell's `heat.time`.
    var parts: [HeatCell] {
        let amounts = amounts
        return parts { Heat(time: amounts[$0]) }
    }

    /// Sums a few columns into disjoint cells with all measures, cut wherever a cell of any column begins or ends.
    static func parts(of columns: [HeatCells]) -> [HeatCell] {
        let sheet = HeatSheet(columns.map { (0, $0) }, by: .time)
        var sums = [Heat](repeating: Heat(), count: sheet.positionCount)
        for (piece, cell) in zip(sheet.pieces, columns.flatMap(\.cells)) {
            let (from, to) = (Int(piece.from), Int(piece.to))
            let (part, rest) = cell.heat.shared(by: UInt64(to - from))
            sums[from] += part
            sums[to] -= part
            sums[from] += rest
            sums[from + 1] -= rest
        }
        for (index, next) in zip(sums.indices, sums.indices.dropFirst()) {
            let before = sums[index]
            sums[next] += before
        }
        return sheet.parts { sums[$0] }
    }

    private func parts(_ heat: (Int) -> Heat) -> [HeatCell] {
        order.indices.dropLast().compactMap { index in
            let (heat, mark) = (heat(index), marks[order[index]])
            guard !heat.isZero, let key = mark.key else { return nil }
            return HeatCell(
                table: mark.table, range: KeyRange(start: key, end: marks[order[index + 1]].key),
                heat: heat)
        }
    }

    /// Returns the positions of the cell's bounds on the key axis.
    func positions(of cell: HeatCell) -> Range<Int>? {
        guard let from = marks.known(cell.table, cell.range.start),
            let to = marks.known(cell.table, cell.range.end), ranks[from] < ranks[to]
        else { return nil }
        return Int(ranks[from])..<Int(ranks[to])
    }

    var positionCount: Int { order.count }
}

/// Interns cell bounds, and numbers them in order of arrival. Look-ups dominate the cost of a heat
/// map, and a `Dictionary` takes several times as long.
private struct HeatMarks {
    struct Mark {
        var table: TableID
        /// The key of the bound, or nil for the end of the table.
        var key: Bytes?

        func precedes(_ other: Mark) -> Bool {
            guard table == other.table else { return table < other.table }
            guard let key else { return false }
            return other.key.map { compareBytes(key, $0) < 0 } ?? true
        }
    }

    /// An entry of the hash table: a bound's number, with enough of its key to tell most bounds apart without comparing
    /// whole keys.
    private struct Slot {
        /// The first 8 bytes of the key as a big-endian number, so that it sorts like the key.
        var head: UInt64 = 0
        var table = TableID.none
        /// The length of the key, or -1 for the bound at the end of a table, which has no key.
        var count: Int32 = -1
        var hash: UInt32 = 0
        /// The number of the mark, or -1 if the slot is free.
        var number: Int32 = -1

        init() {}

        init(_ table: TableID, _ key: Bytes?) {
            self.table = table
            var whole = UInt64(table.rawValue)
            if let key {
                count = Int32(key.count)
                for index in 0..<min(key.count, 8) {
                    head |= UInt64(key[index]) &<< UInt64(56 - 8 * index)
                }
                whole ^= key.withUnsafeBytes { stableHash($0) }
            } else {
                head = .max
            }
            hash = UInt32((whole &* 0x9E37_79B9_7F4A_7C15) >> 32)
        }
    }

    private var marks: [Mark] = []
    /// An open-addressing hash table. Its size is a power of two, and it is at most half full.
    private var slots = [Slot](repeating: Slot(), count: 256)

    subscript(number: Int) -> Mark { marks[number] }

    /// The mark numbers, sorted by table and key.
    var order: [Int] {
        var taken = slots.filter { $0.number >= 0 }
        taken.sort { one, other in
            guard one.table == other.table else { return one.table < other.table }
            guard one.head == other.head else { return one.head < other.head }
            return marks[Int(one.number)].precedes(marks[Int(other.number)])
        }
        return taken.map { Int($0.number) }
    }

    func known(_ table: TableID, _ key: Bytes?) -> Int? {
        let number = slots[position(of: Slot(table, key), key)].number
        return number < 0 ? nil : Int(number)
    }

    mutating func number(_ table: TableID, _ key: Bytes?) -> Int32 {
        var wanted = Slot(table, key)
        let index = position(of: wanted, key)
        guard slots[index].number < 0 else { return slots[index].number }
        wanted.number = Int32(marks.count)
        slots[index] = wanted
        // Copy the key, because the cursor reuses its buffer for the next cell.
        marks.append(Mark(table: table, key: key?.withUnsafeBytes { Bytes($0) }))
        if marks.count * 2 > slots.count { grow() }
        return wanted.number
    }

    private mutating func grow() {
        let former = slots
        slots = [Slot](repeating: Slot(), count: former.count * 4)
        for slot in former where slot.number >= 0 {
            let index = position(of: slot, marks[Int(slot.number)].key)
            slots[index] = slot
        }
    }

    /// Returns the index of the hash table slot that holds the bound with this table and key, or of the free slot where
    /// it belongs.
    private func position(of wanted: Slot, _ key: Bytes?) -> Int {
        var index = Int(wanted.hash) & (slots.count - 1)
        while slots[index].number >= 0 {
            let slot = slots[index]
            if slot.hash == wanted.hash, slot.head == wanted.head, slot.table == wanted.table,
                slot.count == wanted.count, slot.count <= 8 || marks[Int(slot.number)].key == key
            {
                break
            }
            index = (index + 1) & (slots.count - 1)
        }
        return index
    }
}
