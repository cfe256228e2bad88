// Numbers and byte strings in slices of pages.

import KVBase

extension ByteWriter {
    mutating func writeRaw(_ slice: ByteSlice) { slice.withUnsafeBytes { writeRaw($0) } }

    /// Writes the length of `slice` as a varint, and then its bytes.
    mutating func write(counted slice: ByteSlice) {
        write(short: UInt64(slice.count))
        writeRaw(slice)
    }

    /// Writes `number` big-endian, so that the bytes sort as the numbers do.
    mutating func write(ordered number: UInt64) { writeRaw(bytesOf: number.bigEndian) }
}

/// Helpers for parsing pages. Each `take` method removes a value from the front of the slice and returns it, and throws
/// a corruption error if the slice is too short.
extension ByteSlice {
    /// Builds a key from `number` in 8 big-endian bytes followed by `rest`, so that keys sort by the number first.
    init(ordered number: UInt64, _ rest: ByteSlice = []) {
        var writer = ByteWriter(reserving: 8 + rest.count)
        writer.write(ordered: number)
        writer.writeRaw(rest)
        self = writer.take()[...]
    }

    mutating func take(_ length: Int) throws(DatabaseError) -> ByteSlice {
        guard length <= count else { throw .corruptCollection("data is truncated") }
        defer { self = self[(startIndex + length)...] }
        return self[startIndex..<startIndex + length]
    }

    mutating func takeOrdered() throws(DatabaseError) -> UInt64 {
        try take(8).withUnsafeBytes { UInt64(bigEndian: $0.loadUnaligned(as: UInt64.self)) }
    }

    mutating func takeSequencer() throws(DatabaseError) -> Sequencer {
        try take(Sequencer.byteCount).withUnsafeBytes { bytes in
            var reader = ByteReader(bytes)
            return Result { () throws(DatabaseError) in try reader.readSequencer() }
        }.get()
    }

    /// Removes and returns a leading varint. It must be below 2^56, so that sums of such numbers cannot overflow.
    mutating func takeCount() throws(DatabaseError) -> Int {
        var (number, shift) = (0, 0)
        while shift < 56, let byte = popFirst() {
            number |= Int(byte & 127) << shift
            if byte < 128 { return number }
            shift += 7
        }
        throw .corruptCollection("a length is invalid")
    }

    mutating func takeCounted() throws(DatabaseError) -> ByteSlice { try take(takeCount()) }

    /// Whether this slice precedes `other` in lexicographic byte order.
    public func sorts(before other: ByteSlice) -> Bool {
        withUnsafeBytes { own in other.withUnsafeBytes { compareBytes(own, $0) < 0 } }
    }
}
