// One minute's load by node or by client, in the encoding that is kept, stored and exchanged.

import KVBase
import ShardCore

/// A node or client whose load can be viewed separately.
public enum HeatPart: Hashable, Sendable {
    case node(NodeID)
    case client(String)

    /// Whether load is broken down by node or by client. The raw values are stored, so they must never change.
    public enum Kind: UInt8, CaseIterable, Sendable {
        case nodes = 3
        case clients = 4

        /// The most nodes or clients that a column keeps, choosing the busiest. Fewer fit if their names are long.
        public var countMax: Int { self == .nodes ? 256 : 64 }
    }

    public var kind: Kind { if case .node = self { .nodes } else { .clients } }

    /// The encoded node ID or client name, which identifies this node or client in a `PartsColumn`.
    var bytes: Bytes {
        var writer = ByteWriter()
        switch self {
        case .node(let node): writer.write(node)
        case .client(let name):
            let name = Bytes(name.utf8.prefix(Int(UInt8.max)))
            writer.write(UInt8(name.count))
            writer.writeRaw(name)
        }
        return writer.bytes
    }
}

/// The load of a `HeatColumn`, broken down by node or by client.
public struct PartsColumn: Hashable, Sendable {
    static let bytesMax = 8 << 10

    public let kind: HeatPart.Kind
    /// The start of the minute, in minutes since 1970.
    public let start: UInt32
    /// The number of seconds in the period that a controller measured.
    public let seconds: UInt32
    /// Whether every node or client with load is included, so that one which is absent had none.
    private let isWhole: Bool
    /// For each node or client: its `HeatPart.bytes`, the length of its encoded cells in 2 bytes, and the cells.
    private let body: Bytes

    /// Creates a column from the load of each node or client in `parts`. Keeps only the entries of this `kind`, and
    /// only the busiest if not all fit.
    public init(
        _ kind: HeatPart.Kind, start: UInt32, seconds: UInt32,
        _ parts: [(part: HeatPart, cells: [HeatCell])]
    ) {
        self.kind = kind
        self.start = start
        self.seconds = min(seconds, 60)
        let parts = parts.filter { $0.part.kind == kind }
        let times = parts.map { $0.cells.reduce(UInt64(0)) { $0 &+ $1.heat.time } }
        let busiest = parts.indices.sorted { (times[$1], $0) < (times[$0], $1) }
        // Names may take at most half of the space.
        var headBytes = 0
        var kept: [(head: Bytes, cells: [HeatCell])] = []
        for index in busiest.prefix(kind.countMax) {
            let head = parts[index].part.bytes
            guard headBytes + head.count + 2 <= Self.bytesMax / 2 else { break }
            headBytes += head.count + 2
            kept.append((head, parts[index].cells))
        }
        // Space that sources with few cells leave unused goes to the others.
        kept.sort { $0.cells.count < $1.cells.count }
        var bytesLeft = Self.bytesMax - headBytes
        var writer = ByteWriter()
        var written = 0
        for (index, one) in kept.enumerated() {
            let cells = HeatCells(one.cells, bytesMax: bytesLeft / (kept.count - index))
            guard cells.bytes.count <= bytesLeft else { continue }
            writer.writeRaw(one.head)
            writer.write(UInt16(cells.bytes.count))
            writer.writeRaw(cells.bytes)
            bytesLeft -= cells.bytes.count
            written += 1
        }
        isWhole = written == parts.count
        body = writer.bytes
    }

    /// Returns the load of this node or client: empty if it had none, and nil if the column may have omitted it.
    func cells(of part: HeatPart) -> HeatCells? {
        let wanted = part.bytes
        var found: Bytes? = isWhole ? [] : nil
        do throws(DatabaseError) {
            try read { if $0.elementsEqual(wanted) { found = Bytes($1) } }
        } catch {
            preconditionFailure(
                "internal error: a load history interval failed to decode after validation")
        }
        return found.map { HeatCells(known: $0) }
    }

    /// Whether this column should replace `other`, a column for the same minute, because more of its seconds were
    /// measured. Ties are broken by content.
    func isFuller(than other: PartsColumn) -> Bool {
        guard seconds == other.seconds else { return seconds > other.seconds }
        return body == other.body ? isWhole && !other.isWhole : compareBytes(body, other.body) > 0
    }

    // MARK: Coding

    func encode(into writer: inout ByteWriter) {
        writer.write(start)
        writer.write(seconds)
        writer.write(isWhole)
        writer.write(body)
    }

    init(_ kind: HeatPart.Kind, from reader: inout ByteReader) throws(DatabaseError) {
        self.kind = kind
        start = try reader.readUInt32()
        seconds = try reader.readUInt32()
        isWhole = try reader.readBool()
        body = try reader.readBytes()
        guard start < .max / 2, seconds <= 60 else {
            throw DatabaseError(
                .malformed,
                "corrupt load history: invalid interval of \(seconds) seconds for \(kind), "
                    + "starting at \(start)")
        }
        var parts: [Bytes] = []
        try read { parts.append(Bytes($1)) }
        for part in parts { _ = try HeatCells(checking: part) }
    }

    private func read(
        _ visit: (_ part: UnsafeRawBufferPointer, _ cells: UnsafeRawBufferPointer) -> Void
    ) throws(DatabaseError) {
        try ByteReader.decode(body) { (reader) throws(DatabaseError) in
            while !reader.isAtEnd {
                let partBytes = kind == .nodes ? 4 : 1 + Int(body[body.count - reader.remaining])
                let part = try reader.readRaw(partBytes)
                let count = try reader.readUInt16()
                visit(part, try reader.readRaw(Int(count)))
            }
        }
    }
}
