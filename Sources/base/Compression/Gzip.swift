// Gzip compression of a whole buffer, such as an HTTP response.

import CZlib
import KVBase

public enum Gzip {
    /// Compresses `bytes` into one gzip member. Nil if that would not be smaller, or memory is
    /// short.
    public static func compress(_ bytes: Bytes) -> Bytes? {
        let compressed = Bytes(unsafeUninitializedCapacity: bytes.count) { output, count in
            count = bytes.withUnsafeBytes {
                rangekeeper_gzip($0.baseAddress, $0.count, output.baseAddress, output.count)
            }
        }
        return compressed.isEmpty ? nil : compressed
    }
}
