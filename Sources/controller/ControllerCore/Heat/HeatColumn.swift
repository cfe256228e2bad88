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
    let body: HeatCells

    /// Takes `cells` in any order, and joins as many as it takes to keep to the bound.
    init(start: UInt32, minutes: UInt32, seconds: UInt32, _ cells: [HeatCell]) {
        self.start = start
        self.minutes = minutes
        self.seconds = min(seconds, minutes * 60)
        let bytesMax = minutes == 1 ? Self.minuteBytesMax : Self.quarterBytesMax
        body = HeatCells(cells, bytesMax: bytesMax)
    }

    public init(_ count: HeatCount) {
        self.init(
            start: count.minute, minutes: 1, seconds: count.seconds,
            count.cells.filter { $0.table != .none })
    }

    /// Behind its last minute.
    var end: UInt32 { start + minutes }

    /// In order, without overlaps.
    public var cells: [HeatCell] { body.cells }

    /// Of two that tell of the same time the one counts for which more of it was counted, whoever has them and in
    /// whatever order they come.
    func isFuller(than other: HeatColumn) -> Bool {
        seconds == other.seconds
            ? compareBytes(body.bytes, other.body.bytes) > 0 : seconds > other.seconds
    }

    // MARK: Coding

    func encode(into writer: inout ByteWriter) {
        writer.write(start)
        writer.write(minutes)
        writer.write(seconds)
        writer.write(body.bytes)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        start = try reader.readUInt32()
        minutes = try reader.readUInt32()
        seconds = try reader.readUInt32()
        body = try HeatCells(checking: try reader.readBytes())
        guard start < .max / 2, seconds <= minutes &* 60,
            minutes == 1 || minutes == Self.quarter && start % Self.quarter == 0
        else {
            throw DatabaseError(
                .malformed,
                "corrupt load history: invalid interval of \(minutes) minutes starting at \(start)")
        }
    }
}
