import Checksum

/// A stored B-tree value: the content, then the CRC32C of the key and content (4 bytes, little-endian), since LMDB's
/// pages have no checksums. A value stored under the wrong key fails verification.
enum ChecksummedValue {
    static let checksumBytes = 4

    /// Returns the content of `stored`, or nil if its checksum does not match under the LMDB key
    /// `name`.
    static func open(
        _ stored: UnsafeRawBufferPointer, of name: UnsafeRawBufferPointer
    ) -> UnsafeRawBufferPointer? {
        let count = stored.count - checksumBytes
        guard count >= 0 else { return nil }
        let content = UnsafeRawBufferPointer(rebasing: stored[..<count])
        let written = stored.loadUnaligned(fromByteOffset: count, as: UInt32.self)
        return UInt32(littleEndian: written) == checksum(content, of: name) ? content : nil
    }

    /// Writes `content` and its checksum to `destination`, which is `checksumBytes` longer.
    static func write(
        _ content: UnsafeRawBufferPointer, of name: UnsafeRawBufferPointer,
        to destination: UnsafeMutableRawBufferPointer
    ) {
        destination.copyMemory(from: content)
        destination.storeBytes(
            of: checksum(content, of: name).littleEndian, toByteOffset: content.count,
            as: UInt32.self)
    }

    private static func checksum(
        _ content: UnsafeRawBufferPointer, of name: UnsafeRawBufferPointer
    ) -> UInt32 {
        crc32c(content, seed: crc32c(name))
    }
}
