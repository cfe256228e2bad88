// Compression of whole objects in memory.

import CZstd
import KVBase

/// Compresses and decompresses whole buffers, each as one zstd frame.
public enum Zstd {
    /// The default compression level of zstd, at which a snapshot of a million shards takes well
    /// under a second.
    public static let levelDefault: Int32 = 3
    /// The fastest standard zstd level, for compression that competes with client requests for CPU time.
    public static let levelFast: Int32 = 1

    /// Compresses `bytes` into one frame. It fails only for lack of memory.
    public static func compress(
        _ bytes: Bytes, level: Int32 = levelDefault
    ) throws(DatabaseError) -> Bytes {
        let (output, count) = Self.output(capacity: ZSTD_compressBound(bytes.count)) {
            ZSTD_compress($0, $1, bytes, bytes.count, level)
        }
        guard ZSTD_isError(count) == 0 else {
            throw DatabaseError(
                .storageFailed, "compression: \(String(cString: ZSTD_getErrorName(count)))")
        }
        return output
    }

    /// Decompresses one zstd frame. Returns nil if `bytes` is not a valid frame, or does not decompress to exactly
    /// `byteCount` bytes.
    public static func decompress(_ bytes: Bytes, byteCount: Int) -> Bytes? {
        let declared = bytes.withUnsafeBytes {
            ZSTD_getFrameContentSize($0.baseAddress, $0.count)
        }
        guard declared == UInt64(byteCount) else { return nil }
        let (output, count) = Self.output(capacity: byteCount) {
            ZSTD_decompress($0, $1, bytes, bytes.count)
        }
        return ZSTD_isError(count) == 0 && count == byteCount ? output : nil
    }

    /// Calls the zstd function `write` with a new buffer of `capacity` bytes. Returns the bytes that it wrote, and its
    /// return value: a byte count or an error code.
    private static func output(capacity: Int, _ write: (UnsafeMutableRawPointer?, Int) -> Int) -> (
        Bytes, result: Int
    ) {
        var result = 0
        let bytes = Bytes(unsafeUninitializedCapacity: capacity) { buffer, count in
            result = write(buffer.baseAddress, capacity)
            count = ZSTD_isError(result) == 0 ? result : 0
        }
        return (bytes, result)
    }
}
