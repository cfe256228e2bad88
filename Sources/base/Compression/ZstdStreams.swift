// Streaming zstd, with any number of consecutive frames.

import CZstd
import KVBase

public final class ZstdUnpacker: Unpacker {
    private let context = ZSTD_createDCtx()
    public private(set) var hasMore = false
    public private(set) var isComplete = false

    public init() {}

    deinit { ZSTD_freeDCtx(context) }

    public func unpack(
        _ packed: Bytes, from index: inout Int, into plain: inout Bytes
    ) throws(DatabaseError) {
        let old = plain.count
        plain.append(contentsOf: repeatElement(0, count: unpackedPieceBytes))
        var output = ZSTD_outBuffer(dst: nil, size: unpackedPieceBytes, pos: 0)
        var input = ZSTD_inBuffer(src: nil, size: packed.count, pos: index)
        let left = plain.withUnsafeMutableBytes { target in
            packed.withUnsafeBytes { source in
                output.dst = target.baseAddress! + old
                input.src = source.baseAddress
                return ZSTD_decompressStream(context, &output, &input)
            }
        }
        plain.removeLast(unpackedPieceBytes - output.pos)
        index = input.pos
        guard ZSTD_isError(left) == 0 else {
            throw DatabaseError(.malformed, "zstd: \(String(cString: ZSTD_getErrorName(left)))")
        }
        isComplete = left == 0
        hasMore = output.pos == output.size && !isComplete
    }
}

public final class ZstdPacker: Packer {
    private let context = ZSTD_createCCtx()

    public init() {
        // Frames get a checksum, as those of the zstd program do.
        ZSTD_CCtx_setParameter(context, ZSTD_c_checksumFlag, 1)
    }

    deinit { ZSTD_freeCCtx(context) }

    public func pack(_ plain: Bytes, into packed: inout Bytes) throws(DatabaseError) {
        try run(plain, ZSTD_e_continue, into: &packed)
    }

    public func end(into packed: inout Bytes) throws(DatabaseError) {
        try run([], ZSTD_e_end, into: &packed)
    }

    private func run(
        _ plain: Bytes, _ directive: ZSTD_EndDirective, into packed: inout Bytes
    ) throws(DatabaseError) {
        let capacity = ZSTD_CStreamOutSize()
        var consumed = 0
        var left = 0
        repeat {
            let old = packed.count
            packed.append(contentsOf: repeatElement(0, count: capacity))
            var output = ZSTD_outBuffer(dst: nil, size: capacity, pos: 0)
            var input = ZSTD_inBuffer(src: nil, size: plain.count, pos: consumed)
            left = packed.withUnsafeMutableBytes { target in
                plain.withUnsafeBytes { source in
                    output.dst = target.baseAddress! + old
                    input.src = source.baseAddress
                    return ZSTD_compressStream2(context, &output, &input, directive)
                }
            }
            packed.removeLast(capacity - output.pos)
            consumed = input.pos
            guard ZSTD_isError(left) == 0 else {
                throw DatabaseError(
                    .storageFailed, "zstd: \(String(cString: ZSTD_getErrorName(left)))")
            }
            // After `continue`, zstd may keep output for a later call.
        } while consumed < plain.count || (directive == ZSTD_e_end && left > 0)
    }
}
