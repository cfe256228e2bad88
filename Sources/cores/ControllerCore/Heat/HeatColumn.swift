// One step of time in the history of load, in the form in which it is kept, stored and passed on.

import KVBase
import ShardCore

/// What requests took up in a minute, or in a quarter of an hour: as bytes, so that what all of them take is known.
public struct HeatColumn: Hashable, Sendable {
    static let quarter: UInt32 = 15
    static let minuteBytesMax = 4 << 10
    static let quarterBytesMax = 2 << 10

    /// In minutes since 1970; a quarter of an hour begins at a multiple of 15.
    public let start: UInt32
    /// 1 or 15.
    public let minutes: UInt32
    /// For so many of its seconds a controller has counted.
    public let seconds: UInt32
    private let body: Bytes

    /// Takes `cells` in any order, and joins as many as it takes to keep to the bound.
    init(start: UInt32, minutes: UInt32, seconds: UInt32, _ cells: [HeatCell]) {
        self.start = start
        self.minutes = minutes
        self.seconds = min(seconds, minutes * 60)
        let bytesMax = minutes == 1 ? Self.minuteBytesMax : Self.quarterBytesMax
        body = Self.encode(
            cells.settled().thinned(by: .time) { Self.encode($0).count <= bytesMax })
    }

    public init(_ count: HeatCount) {
        self.init(start: count.minute, minutes: 1, seconds: count.seconds, count.cells)
    }

    /// Behind its last minute.
    var end: UInt32 { start + minutes }

    /// In order, without overlaps.
    public var cells: [HeatCell] {
        guard let cells = try? Self.decode(body) else {
            preconditionFailure("a column is read when it comes")
        }
        return cells
    }

    /// Of two that tell of the same time the one counts for which more of it was counted, whoever has them and in
    /// whatever order they come.
    func isFuller(than other: HeatColumn) -> Bool {
        seconds == other.seconds ? compareBytes(body, other.body) > 0 : seconds > other.seconds
    }

    // MARK: Coding

    func encode(into writer: inout ByteWriter) {
        writer.write(start)
        writer.write(minutes)
        writer.write(seconds)
        writer.write(body)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        start = try reader.readUInt32()
        minutes = try reader.readUInt32()
        seconds = try reader.readUInt32()
        body = try reader.readBytes()
        _ = try Self.decode(body)
        guard start < .max / 2, seconds <= minutes &* 60,
            minutes == 1 || minutes == Self.quarter && start % Self.quarter == 0
        else { throw DatabaseError(.malformed, "a column of \(minutes) minutes from \(start) on") }
    }

    /// Each key only has what differs from the one before it, and numbers take as few bytes as they need.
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

    private static func decode(_ body: Bytes) throws(DatabaseError) -> [HeatCell] {
        try ByteReader.decode(body) { (reader) throws(DatabaseError) in
            var cells: [HeatCell] = []
            var table: UInt64 = 0
            var key: Bytes = []
            while !reader.isAtEnd {
                let step = try reader.readShort()
                table &+= step
                if step != 0 { key = [] }
                let start = try reader.readKey(behind: key)
                let end = try reader.readShort() == 0 ? nil : try reader.readKey(behind: start)
                key = end ?? []
                let cell = HeatCell(
                    table: TableID(UInt32(truncatingIfNeeded: table)),
                    range: KeyRange(start: start, end: end),
                    heat: Heat(
                        reads: try reader.readShort(), writes: try reader.readShort(),
                        bytes: try reader.readShort(), time: try reader.readShort()))
                let isBehind = cells.last.map { $0.precedes(cell) && !$0.reaches(into: cell) }
                guard table <= UInt32.max, !cell.range.isEmpty, isBehind ?? true else {
                    throw DatabaseError(.malformed, "keys of a column without their order")
                }
                cells.append(cell)
            }
            return cells
        }
    }
}

extension ByteWriter {
    /// Seven bits a byte, the lowest first; all but the last have the eighth.
    fileprivate mutating func write(short number: UInt64) {
        var rest = number
        while rest >= 0x80 {
            write(UInt8(truncatingIfNeeded: rest) | 0x80)
            rest >>= 7
        }
        write(UInt8(rest))
    }

    fileprivate mutating func write(_ key: Bytes, behind former: Bytes) {
        let shared = commonByteCount(key[...], former[...])
        write(short: UInt64(shared))
        write(short: UInt64(key.count - shared))
        writeRaw(Bytes(key[shared...]))
    }
}

extension ByteReader {
    fileprivate mutating func readShort() throws(DatabaseError) -> UInt64 {
        var number: UInt64 = 0
        for place in 0..<UInt64(10) {
            let byte = try readUInt8()
            number |= UInt64(byte & 0x7F) << (7 * place)
            if byte < 0x80 { return number }
        }
        throw DatabaseError(.malformed, "a number without an end")
    }

    fileprivate mutating func readKey(behind former: Bytes) throws(DatabaseError) -> Bytes {
        let (shared, rest) = (try readShort(), try readShort())
        guard shared <= former.count, shared &+ rest <= HeatCell.keyBytesMax, rest <= remaining
        else { throw DatabaseError(.malformed, "a key of \(shared) and \(rest) bytes") }
        // A picture reads a million, and most cells begin where the one before ends.
        if shared == former.count, rest == 0 { return former }
        var key: Bytes = []
        key.reserveCapacity(Int(shared + rest))
        key.append(contentsOf: former.prefix(Int(shared)))
        key.append(contentsOf: try readRaw(Int(rest)))
        return key
    }
}
