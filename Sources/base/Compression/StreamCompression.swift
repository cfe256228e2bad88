// Incremental compression, for data that does not fit in memory.

import KVBase

/// Decompresses one stream incrementally. It is not thread-safe.
public protocol Unpacker: AnyObject {
    /// Decompresses part of `packed`, starting at `index`, and advances `index` past the input that was consumed. One
    /// call appends at most `unpackedPieceBytes` to `plain`, so input may be left over.
    func unpack(
        _ packed: Bytes, from index: inout Int, into plain: inout Bytes
    ) throws(DatabaseError)

    /// Whether more output is available without further input.
    var hasMore: Bool { get }

    /// Whether the input so far ends at the end of a compressed frame, so that the stream is not truncated if it ends
    /// here.
    var isComplete: Bool { get }
}

/// Compresses one stream incrementally. It is not thread-safe.
public protocol Packer: AnyObject {
    func pack(_ plain: Bytes, into packed: inout Bytes) throws(DatabaseError)

    /// Ends the current compressed frame and appends the rest of it to `packed`, so that the data written since the
    /// previous `end` can be decompressed on its own.
    func end(into packed: inout Bytes) throws(DatabaseError)
}

public let unpackedPieceBytes = 256 << 10
