// Streaming gzip (RFC 1952), with any number of consecutive members.

import CZlib
import KVBase

/// Tells zlib to use a window of 2^15 bytes; adding 16 selects the gzip format.
private let windowBits: Int32 = 15 + 16
private let streamBytes = Int32(MemoryLayout<z_stream>.size)

public final class GzipUnpacker: Unpacker {
    /// zlib's decompression state. It is allocated on the heap, because zlib keeps its address.
    private let stream: UnsafeMutablePointer<z_stream>
    public private(set) var hasMore = false
    public private(set) var isComplete = false

    public init() {
        stream = .allocate(capacity: 1)
        stream.initialize(to: z_stream())
        // If this fails for lack of memory, every later call fails too.
        inflateInit2_(stream, windowBits, ZLIB_VERSION, streamBytes)
    }

    deinit {
        inflateEnd(stream)
        stream.deallocate()
    }

    public func unpack(
        _ packed: Bytes, from index: inout Int, into plain: inout Bytes
    ) throws(DatabaseError) {
        if isComplete {
            // Some programs pad the last block with zeros.
            while index < packed.count, packed[index] == 0 { index += 1 }
            guard index < packed.count else { return }
            inflateReset(stream)
            isComplete = false
        }
        let (old, start) = (plain.count, index)
        plain.append(contentsOf: repeatElement(0, count: unpackedPieceBytes))
        let status = plain.withUnsafeMutableBytes { target in
            packed.withUnsafeBytes { source in
                let input = source.bindMemory(to: UInt8.self).baseAddress
                stream.pointee.next_in = UnsafeMutablePointer(mutating: input.map { $0 + start })
                stream.pointee.avail_in = UInt32(source.count - start)
                stream.pointee.next_out = target.bindMemory(to: UInt8.self).baseAddress! + old
                stream.pointee.avail_out = UInt32(unpackedPieceBytes)
                return inflate(stream, Z_NO_FLUSH)
            }
        }
        plain.removeLast(Int(stream.pointee.avail_out))
        index = packed.count - Int(stream.pointee.avail_in)
        // Z_BUF_ERROR: there was nothing to be done.
        guard status == Z_OK || status == Z_STREAM_END || status == Z_BUF_ERROR else {
            let reason = stream.pointee.msg.map { String(cString: $0) } ?? "error \(status)"
            throw DatabaseError(.malformed, "gzip: \(reason)")
        }
        isComplete = status == Z_STREAM_END
        hasMore = stream.pointee.avail_out == 0 && !isComplete
    }
}

public final class GzipPacker: Packer {
    private static let pieceBytes = 64 << 10

    private let stream: UnsafeMutablePointer<z_stream>

    public init() {
        stream = .allocate(capacity: 1)
        stream.initialize(to: z_stream())
        deflateInit2_(
            stream, Z_DEFAULT_COMPRESSION, Z_DEFLATED, windowBits, 8, Z_DEFAULT_STRATEGY,
            ZLIB_VERSION, streamBytes)
    }

    deinit {
        deflateEnd(stream)
        stream.deallocate()
    }

    public func pack(_ plain: Bytes, into packed: inout Bytes) throws(DatabaseError) {
        try run(plain, Z_NO_FLUSH, into: &packed)
    }

    public func end(into packed: inout Bytes) throws(DatabaseError) {
        try run([], Z_FINISH, into: &packed)
        deflateReset(stream)
    }

    private func run(
        _ plain: Bytes, _ flush: Int32, into packed: inout Bytes
    ) throws(DatabaseError) {
        var consumed = 0
        repeat {
            let old = packed.count
            packed.append(contentsOf: repeatElement(0, count: Self.pieceBytes))
            let status = packed.withUnsafeMutableBytes { target in
                plain.withUnsafeBytes { source in
                    let input = source.bindMemory(to: UInt8.self).baseAddress
                    stream.pointee.next_in = UnsafeMutablePointer(
                        mutating: input.map { $0 + consumed })
                    stream.pointee.avail_in = UInt32(source.count - consumed)
                    stream.pointee.next_out = target.bindMemory(to: UInt8.self).baseAddress! + old
                    stream.pointee.avail_out = UInt32(Self.pieceBytes)
                    return deflate(stream, flush)
                }
            }
            packed.removeLast(Int(stream.pointee.avail_out))
            consumed = plain.count - Int(stream.pointee.avail_in)
            guard status == Z_OK || status == Z_STREAM_END || status == Z_BUF_ERROR else {
                throw DatabaseError(.storageFailed, "gzip failed with zlib error \(status)")
            }
            // If the output buffer was filled, zlib may hold more output.
        } while stream.pointee.avail_out == 0
    }
}
