import KVBase

/// The load by key range during one minute or quarter of an hour. It stays encoded, so its memory use is known.
public struct HeatColumn: Hashable, Sendable {
    static let quarter: UInt32 = 15
    static let minuteBytesMax = 4 << 10
    static let quarterBytesMax = 2 << 10

    /// The start of the period in minutes since 1970. A quarter of an hour begins at a multiple of 15.
    public let start: UInt32
    /// The length of the period in minutes: 1 or 15.
    public let minutes: UInt32
    /// The number of seconds in the period that a controller measured.
    public let seconds: UInt32
    let body: HeatCells

    /// Creates a column from `cells`, in any order, and merges as many as needed to fit the size limit.
    public init(start: UInt32, minutes: UInt32, seconds: UInt32, _ cells: [HeatCell]) {
        self.start = start
        self.minutes = minutes
        self.seconds = min(seconds, minutes * 60)
        let bytesMax = minutes == 1 ? Self.minuteBytesMax : Self.quarterBytesMax
        body = HeatCells(cells, bytesMax: bytesMax)
    }

    /// The first minute after the period.
    var end: UInt32 { start + minutes }

    /// The cells, sorted and disjoint.
    public var cells: [HeatCell] { body.cells }

    /// Whether this column should replace `other`, a column for the same period, because more of its seconds were
    /// measured. Ties are broken by content, so all controllers keep the same column in whatever order they receive
    /// them.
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
