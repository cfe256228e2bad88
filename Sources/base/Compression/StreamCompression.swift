// Incremental compression, for data that does not fit in memory.

import KVBase

/// Decompresses one stream incrementally. It is not thread-safe.
public protocol Unpacker: AnyObject {
    /// Decompresses `packed` from offset `index`, and advances that past the input used. Appends at
    /// most `unpackedPieceBytes` to `plain`, however little input that takes.
    func unpack(
        _ packed: Bytes, from index: inout Int, into plain: inout Bytes
    ) throws(DatabaseError)

    /// Whether more output is available without further input.
    var hasMore: Bool { get }

    /// Whether the stream may validly end here.
    var isComplete: Bool { get }
}

/// Compresses one stream incrementally. It is not thread-safe.
public protocol Packer: AnyObject {
    func pack(_ plain: Bytes, into packed: inout Bytes) throws(DatabaseError)

    /// Completes the data written since the last end, so that it can be decompressed on its own.
    func end(into packed: inout Bytes) throws(DatabaseError)
}

public let unpackedPieceBytes = 256 << 10
