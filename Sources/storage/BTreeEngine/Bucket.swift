// Long keys: LMDB takes keys of at most 511 bytes, records have keys of a megabyte.
//
// A key shorter than 511 bytes is an LMDB key of its own. A key of 511 bytes or more lives in the
// bucket named by its first 511 bytes, beside all others that begin alike. LMDB keys of exactly 511
// bytes are always buckets, shorter ones never. The order is that of the keys: a short key and a
// bucket, or two buckets, either differ within the 511 bytes, or the short key is a prefix of the
// bucket's name and so comes before everything in it.

import KVBase

/// Packs the records whose keys share their first 511 bytes, LMDB's key limit, into one LMDB value. For each record, in
/// key order, the value holds the length of the key's remainder (4 bytes), the length of the record's value (4 bytes),
/// the remainder and the value. Integers are little-endian.
enum Bucket {
    static let nameBytes = 511

    static func isLong(_ key: UnsafeRawBufferPointer) -> Bool { key.count >= nameBytes }

    static func name(of key: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
        UnsafeRawBufferPointer(rebasing: key[..<min(key.count, nameBytes)])
    }

    static func rest(of key: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
        UnsafeRawBufferPointer(rebasing: key[nameBytes...])
    }

    /// Iterates over the records of a bucket. If a record's lengths exceed the bucket, the iteration ends and
    /// `isDamaged` is set.
    struct Reader {
        private let bytes: UnsafeRawBufferPointer
        private var offset = 0
        private(set) var isDamaged = false

        init(_ bytes: UnsafeRawBufferPointer) { self.bytes = bytes }

        mutating func next() -> (rest: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer)? {
            guard offset < bytes.count else { return nil }
            guard bytes.count - offset >= 8 else {
                isDamaged = true
                return nil
            }
            let restCount = length(at: offset)
            let valueCount = length(at: offset + 4)
            let start = offset + 8
            guard restCount + valueCount <= bytes.count - start else {
                isDamaged = true
                return nil
            }
            offset = start + restCount + valueCount
            return (
                UnsafeRawBufferPointer(rebasing: bytes[start..<start + restCount]),
                UnsafeRawBufferPointer(rebasing: bytes[start + restCount..<offset])
            )
        }

        private func length(at offset: Int) -> Int {
            Int(UInt32(littleEndian: bytes.loadUnaligned(fromByteOffset: offset, as: UInt32.self)))
        }
    }

    /// Returns whether `content`, the value under the LMDB key `name`, is well-formed. It is false only for a bucket
    /// whose record lengths do not match its size.
    static func isWhole(
        _ content: UnsafeRawBufferPointer, of name: UnsafeRawBufferPointer
    ) -> Bool {
        guard isLong(name) else { return true }
        var reader = Reader(content)
        while reader.next() != nil {}
        return !reader.isDamaged
    }

    static func append(
        _ rest: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer, to bucket: inout Bytes
    ) {
        withUnsafeBytes(of: UInt32(rest.count).littleEndian) { bucket.append(contentsOf: $0) }
        withUnsafeBytes(of: UInt32(value.count).littleEndian) { bucket.append(contentsOf: $0) }
        bucket.append(contentsOf: rest)
        bucket.append(contentsOf: value)
    }
}
