// What each node served in one minute, in the form in which it is kept, stored and passed on.

import KVBase
import ShardCore

/// The requests of a `HeatColumn` once more, by the nodes that told of them.
public struct NodeColumn: Hashable, Sendable {
    static let bytesMax = 8 << 10
    /// The busiest: each has room for its sum at least.
    static let nodesMax = 256
    /// Its id, and the length of its cells.
    private static let headBytes = 6

    /// In minutes since 1970.
    public let start: UInt32
    /// For so many of its seconds a controller has counted.
    public let seconds: UInt32
    /// No node was left out: one that it does not name served nothing.
    private let isWhole: Bool
    private let body: Bytes

    init(_ count: HeatCount) {
        start = count.minute
        seconds = min(count.seconds, 60)
        var served = SortedRecords<NodeID, (node: NodeID, time: UInt64, cells: [HeatCell])>()
        for (node, cell) in zip(count.nodes, count.cells) {
            let isKnown = served.update(node) {
                $0.time &+= cell.heat.time
                $0.cells.append(cell)
            }
            if !isKnown { served.set((node, cell.heat.time, [cell]), for: node) }
        }
        // What those with few cells leave of their room is for the others.
        let kept = served.elements.sorted { ($1.time, $0.node) < ($0.time, $1.node) }
            .prefix(Self.nodesMax).sorted { ($0.cells.count, $0.node) < ($1.cells.count, $1.node) }
        var writer = ByteWriter()
        var written = 0
        for (place, one) in kept.enumerated() {
            let room = Self.bytesMax - writer.count
            let cells = HeatCells(one.cells, bytesMax: room / (kept.count - place) - Self.headBytes)
            guard Self.headBytes + cells.bytes.count <= room else { continue }
            writer.write(one.node)
            writer.write(UInt16(cells.bytes.count))
            writer.writeRaw(cells.bytes)
            written += 1
        }
        isWhole = written == served.count
        body = writer.bytes
    }

    /// Nil when that is not known.
    func cells(of node: NodeID) -> HeatCells? {
        var found: Bytes? = isWhole ? [] : nil
        do throws(DatabaseError) {
            try Self.read(body) { if $0 == node { found = Bytes($1) } }
        } catch {
            preconditionFailure("a column is checked when it comes")
        }
        return found.map { HeatCells(known: $0) }
    }

    /// As with a `HeatColumn`.
    func isFuller(than other: NodeColumn) -> Bool {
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

    init(from reader: inout ByteReader) throws(DatabaseError) {
        start = try reader.readUInt32()
        seconds = try reader.readUInt32()
        isWhole = try reader.readBool()
        body = try reader.readBytes()
        guard start < .max / 2, seconds <= 60 else {
            throw DatabaseError(.malformed, "\(seconds) seconds of nodes from \(start) on")
        }
        var parts: [Bytes] = []
        try Self.read(body) { parts.append(Bytes($1)) }
        for part in parts { _ = try HeatCells(checking: part) }
    }

    private static func read(
        _ body: Bytes, _ visit: (NodeID, UnsafeRawBufferPointer) -> Void
    ) throws(DatabaseError) {
        try ByteReader.decode(body) { (reader) throws(DatabaseError) in
            while !reader.isAtEnd {
                let node: NodeID = try reader.read()
                let count = try reader.readUInt16()
                visit(node, try reader.readRaw(Int(count)))
            }
        }
    }
}
