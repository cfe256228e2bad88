// Compression of what is too large for memory: a stream goes through piece by piece.

import KVBase

/// Decompresses one stream. Not for more than one thread.
public protocol Unpacker: AnyObject {
    /// Goes on with `packed` from `place` on, and moves `place` behind what it took. Appends at most
    /// `unpackedPieceBytes` to `plain`, however little input that takes.
    func unpack(
        _ packed: Bytes, from place: inout Int, into plain: inout Bytes
    ) throws(DatabaseError)

    /// There is more to be had without further input.
    var hasMore: Bool { get }

    /// Nothing is missing when the stream ends here.
    var isComplete: Bool { get }
}

/// Compresses one stream. Not for more than one thread.
public protocol Packer: AnyObject {
    func pack(_ plain: Bytes, into packed: inout Bytes) throws(DatabaseError)

    /// Makes what came since the last end a whole of its own, whatever follows it.
    func end(into packed: inout Bytes) throws(DatabaseError)
}

public let unpackedPieceBytes = 256 << 10
