// Commands and replies that exceed a frame travel in pieces, which their receiver fetches
// (docs/internals/programs.md#large-programs-and-replies).

import KVBase

/// The size of commands or replies that are too large for one frame, and so are fetched in pieces. The program or
/// result carries this in place of the content.
public struct TransferSize: Equatable, Sendable {
    /// The most bytes of a program's commands, and also of its replies: 128 MiB of values, and room for their framing.
    public static let bytesMax = 160 << 20
    /// The most bytes in one piece of a transfer, chosen so that a piece fits into one part of a large commit.
    static let pieceBytesMax = 120 << 10
    /// The least average piece size that a receiver accepts. Receivers budget memory only for the content, which the
    /// bookkeeping of tiny pieces would outweigh.
    private static let averagePieceBytesMin = 4 << 10

    public private(set) var pieceCount: UInt32 = 0
    public private(set) var byteCount = 0

    public init() {}

    mutating func addPiece(of bytes: Int) {
        pieceCount += 1
        byteCount += bytes
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(pieceCount)
        writer.write(UInt32(byteCount))
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        (pieceCount, byteCount) = (try reader.readUInt32(), Int(try reader.readUInt32()))
        // The replies of a pipeline may exceed the limit by those of the commands before the last.
        guard pieceCount > 0, Int(pieceCount - 1) * Self.averagePieceBytesMin < byteCount,
            byteCount <= Self.bytesMax + (1 << 20)
        else {
            throw DatabaseError(.malformed, "protocol error: invalid size of a transfer")
        }
    }
}

/// Divides a sequence of bytes into pieces of at most `TransferSize.pieceBytesMax`. It copies small additions, and
/// shares the memory of large ones.
public struct Pieces: Sendable {
    private var closed: [ArraySlice<UInt8>] = []
    private var open: Bytes = []
    private var closedSize = TransferSize()

    public init() {}

    public var isEmpty: Bool { closed.isEmpty && open.isEmpty }

    public var size: TransferSize {
        var size = closedSize
        if !open.isEmpty { size.addPiece(of: open.count) }
        return size
    }

    /// The piece at `index`; empty if `index` is beyond the last piece.
    public subscript(index: UInt32) -> ArraySlice<UInt8> {
        index < closed.count ? closed[Int(index)] : index == closed.count ? open[...] : []
    }

    public mutating func append(_ bytes: Bytes) {
        var rest = bytes[...]
        while !rest.isEmpty {
            let room = TransferSize.pieceBytesMax - open.count
            let (taken, isFull) = (rest.prefix(room), rest.count >= room)
            rest = rest.dropFirst(room)
            if open.isEmpty, isFull {
                close(taken)
            } else {
                if open.isEmpty { open.reserveCapacity(room) }
                open += taken
                if isFull { close(exchange(&open, with: [])[...]) }
            }
        }
    }

    private mutating func close(_ piece: ArraySlice<UInt8>) {
        closed.append(piece)
        closedSize.addPiece(of: piece.count)
    }
}

/// The receiver's state while it fetches large commands or replies in pieces. It decides which pieces to request, and
/// checks those that arrive. Few are in flight at a time, so that other requests on the connection wait little.
public struct PieceFetch: Sendable {
    static let window: UInt32 = 8

    public let size: TransferSize
    private var requestedCount: UInt32 = 0
    private var received = TransferSize()

    public init(_ size: TransferSize) { self.size = size }

    public var isComplete: Bool { received == size }

    /// Returns the indexes of the pieces to request now, and marks them as requested; nil if there are none.
    public mutating func takeRequest() -> Range<UInt32>? {
        let end = min(size.pieceCount, received.pieceCount + Self.window)
        guard requestedCount < end, requestedCount - received.pieceCount <= Self.window / 2 else {
            return nil
        }
        return exchange(&requestedCount, with: end)..<end
    }

    /// Records that the piece `index` has arrived. Returns false if the transfer has failed: the piece is out of order,
    /// is empty because the sender lacks it, or does not fit the announced size.
    public mutating func accept(_ index: UInt32, byteCount: Int) -> Bool {
        guard index == received.pieceCount, index < requestedCount, byteCount > 0 else {
            return false
        }
        received.addPiece(of: byteCount)
        return received.pieceCount < size.pieceCount
            ? received.byteCount < size.byteCount : isComplete
    }
}
