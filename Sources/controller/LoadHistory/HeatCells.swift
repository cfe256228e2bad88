import KVBase
import ShardCore

/// A compact encoding of sorted, disjoint cells. Keys are prefix-compressed, and numbers have
/// variable length.
struct HeatCells: Hashable, Sendable {
    /// The smallest encoded size of a cell.
    static let cellBytesMin = 8

    let bytes: Bytes

    /// Encodes `cells`, which may be in any order, merging as many as needed to fit `bytesMax`. The result is larger
    /// only if even a single cell for all tables does not fit.
    init(_ cells: [HeatCell], bytesMax: Int) {
        bytes = Self.encode(
            cells.settled().thinned(by: .time) {
                $0.count == 1 && $0[0].table == .none && $0[0].range == .all
                    || $0.count * Self.cellBytesMin <= bytesMax && Self.encode($0).count <= bytesMax
            })
    }

    /// Validates bytes that come from a disk or from another controller.
    init(checking bytes: Bytes) throws(DatabaseError) {
        self.bytes = bytes
        var cursor = Cursor(self)
        var last: HeatCell?
        while try cursor.read() {
            let cell = cursor.cell
            let isBehind = last.map { $0.precedes(cell) && !$0.reaches(into: cell) }
            guard !cell.range.isEmpty, isBehind ?? true else {
                throw DatabaseError(
                    .malformed, "corrupt load history: key ranges are empty or out of order")
            }
            last = cell
        }
    }

    /// Wraps bytes without checking them. Precondition: they were encoded or validated earlier.
    init(known bytes: Bytes) { self.bytes = bytes }

    var cells: [HeatCell] {
        var cells: [HeatCell] = []
        var cursor = Cursor(self)
        while cursor.next() { cells.append(cursor.cell) }
        return cells
    }

    private static func encode(_ cells: [HeatCell]) -> Bytes {
        var writer = ByteWriter()
        var table = TableID.none
        var key: Bytes = []
        for cell in cells {
            writer.write(short: UInt64(cell.table.rawValue - table.rawValue))
            if cell.table != table { (table, key) = (cell.table, []) }
            writer.write(cell.range.start, behind: key)
            writer.write(short: cell.range.end == nil ? 0 : 1)
            if let end = cell.range.end { writer.write(end, behind: cell.range.start) }
            key = cell.range.end ?? []
            for number in [cell.heat.reads, cell.heat.writes, cell.heat.bytes, cell.heat.time] {
                writer.write(short: number)
            }
        }
        return writer.bytes
    }

    /// Iterates over the cells without allocating, because a heat map reads half a million.
    struct Cursor {
        private let bytes: Bytes
        private var index = 0
        private(set) var table = TableID.none
        private(set) var start: Bytes = []
        /// The cell's upper bound, which is empty if it has none.
        private(set) var end: Bytes = []
        private(set) var hasEnd = false
        /// Whether the cell begins where the previous one ends.
        private(set) var follows = false
        private(set) var heat = Heat()

        init(_ cells: HeatCells) { bytes = cells.bytes }

        var cell: HeatCell {
            HeatCell(
                table: table, range: KeyRange(start: start, end: hasEnd ? end : nil), heat: heat)
        }

        /// Advances to the next cell. Returns false after the last one.
        mutating func next() -> Bool {
            guard let hasCell = try? read() else {
                preconditionFailure(
                    "internal error: load history data failed to decode after validation")
            }
            return hasCell
        }

        fileprivate mutating func read() throws(DatabaseError) -> Bool {
            guard index < bytes.count else { return false }
            let step = try readShort()
            guard step <= UInt32.max - table.rawValue else {
                throw DatabaseError(.malformed, "corrupt load history: table ID out of range")
            }
            table = TableID(table.rawValue + UInt32(step))
            swap(&start, &end)
            let (shared, rest) = try readKey(behind: step == 0 ? start.count : 0)
            follows = step == 0 && hasEnd && shared == start.count && rest.isEmpty
            if !follows {
                start.removeLast(start.count - shared)
                for index in rest { start.append(bytes[index]) }
            }
            end.removeAll(keepingCapacity: true)
            hasEnd = try readShort() != 0
            if hasEnd {
                let (shared, rest) = try readKey(behind: start.count)
                for index in 0..<shared { end.append(start[index]) }
                for index in rest { end.append(bytes[index]) }
            }
            heat = Heat(
                reads: try readShort(), writes: try readShort(), bytes: try readShort(),
                time: try readShort())
            return true
        }

        private mutating func readShort() throws(DatabaseError) -> UInt64 {
            var (number, shift): (UInt64, UInt64) = (0, 0)
            while index < bytes.count, shift < 64 {
                let byte = bytes[index]
                index += 1
                number |= UInt64(byte & 0x7F) &<< shift
                if byte < 0x80 { return number }
                shift += 7
            }
            throw DatabaseError(.malformed, "corrupt load history: unterminated number")
        }

        /// Reads a prefix-compressed key. Returns how many bytes it shares with the previous key, which is `count`
        /// bytes long, and the range of its remaining bytes in `bytes`.
        private mutating func readKey(
            behind count: Int
        ) throws(DatabaseError) -> (shared: Int, rest: Range<Int>) {
            let (shared, rest) = (try readShort(), try readShort())
            guard shared <= count, rest <= bytes.count - index,
                shared + rest <= HeatCell.keyBytesMax
            else {
                throw DatabaseError(
                    .malformed,
                    "corrupt load history: invalid key length (prefix \(shared), suffix \(rest) "
                        + "bytes)")
            }
            index += Int(rest)
            return (Int(shared), index - Int(rest)..<index)
        }
    }
}

extension ByteWriter {
    fileprivate mutating func write(_ key: Bytes, behind former: Bytes) {
        let shared = commonByteCount(key[...], former[...])
        write(short: UInt64(shared))
        write(short: UInt64(key.count - shared))
        writeRaw(Bytes(key[shared...]))
    }
}
