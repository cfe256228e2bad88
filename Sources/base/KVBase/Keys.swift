// Keys: their order, their ranges and their hash.

/// An owned byte string: a key, a value or an encoded structure.
public typealias Bytes = [UInt8]

extension Bytes {
    /// Calls `body` with a pointer to the bytes, like `withUnsafeBytes`, but keeps the type of the error that it
    /// throws.
    @inlinable
    public func withRawBytes<Result>(
        _ body: (UnsafeRawBufferPointer) throws(DatabaseError) -> Result
    ) throws(DatabaseError) -> Result {
        let outcome = withUnsafeBytes { bytes -> Swift.Result<Result, DatabaseError> in
            do throws(DatabaseError) {
                return .success(try body(bytes))
            } catch {
                return .failure(error)
            }
        }
        return try outcome.get()
    }
}

/// Compares unsigned bytes lexicographically. The result is negative, zero or positive, as with
/// `memcmp`, and a prefix sorts before a longer string.
@inlinable
public func compareBytes(_ left: UnsafeRawBufferPointer, _ right: UnsafeRawBufferPointer) -> Int {
    let common = commonByteCount(left, right)
    guard common < min(left.count, right.count) else { return left.count - right.count }
    return left[common] < right[common] ? -1 : 1
}

/// Compares two byte arrays lexicographically. The result is negative, zero or positive, as with `memcmp`.
@inlinable
public func compareBytes(_ left: Bytes, _ right: Bytes) -> Int {
    left.withUnsafeBytes { a in right.withUnsafeBytes { b in compareBytes(a, b) } }
}

/// The length of the common prefix. It compares eight bytes at a time, as keys can be 1 MiB.
@inlinable
public func commonByteCount(
    _ left: UnsafeRawBufferPointer, _ right: UnsafeRawBufferPointer
) -> Int {
    let shorter = min(left.count, right.count)
    var offset = 0
    while offset + 8 <= shorter {
        let difference =
            left.loadUnaligned(fromByteOffset: offset, as: UInt64.self)
            ^ right.loadUnaligned(fromByteOffset: offset, as: UInt64.self)
        if difference != 0 { return offset + difference.littleEndian.trailingZeroBitCount / 8 }
        offset += 8
    }
    while offset < shorter, left[offset] == right[offset] { offset += 1 }
    return offset
}

/// The length of the common prefix of two byte slices.
public func commonByteCount(_ left: ArraySlice<UInt8>, _ right: ArraySlice<UInt8>) -> Int {
    left.withUnsafeBytes { a in right.withUnsafeBytes { b in commonByteCount(a, b) } }
}

/// A half-open range of keys, `start <= key < end`; `end == nil` means "to the last key".
public struct KeyRange: Hashable, Sendable {
    public var start: Bytes
    public var end: Bytes?

    public init(start: Bytes, end: Bytes?) {
        self.start = start
        self.end = end
    }

    public static let all = KeyRange(start: [], end: nil)

    public func contains(_ key: UnsafeRawBufferPointer) -> Bool {
        if start.withUnsafeBytes({ compareBytes(key, $0) }) < 0 { return false }
        guard let end else { return true }
        return end.withUnsafeBytes { compareBytes(key, $0) } < 0
    }

    public func contains(_ key: Bytes) -> Bool { key.withUnsafeBytes { contains($0) } }

    /// Whether some key can be in both ranges.
    public func overlaps(_ other: KeyRange) -> Bool { !intersection(other).isEmpty }

    /// Returns the keys that are in both ranges, which may be none.
    public func intersection(_ other: KeyRange) -> KeyRange {
        KeyRange(
            start: compareBytes(start, other.start) < 0 ? other.start : start,
            end: [end, other.end].compactMap { $0 }.min { compareBytes($0, $1) < 0 })
    }

    /// Returns the parts of this range that `others` do not cover, in order.
    public func without(_ others: [KeyRange]) -> [KeyRange] {
        var left: [KeyRange] = []
        var from = start
        for other in others.filter(overlaps).sorted(by: { compareBytes($0.start, $1.start) < 0 }) {
            if compareBytes(from, other.start) < 0 {
                left.append(KeyRange(start: from, end: other.start))
            }
            guard let reached = other.end else { return left }
            if compareBytes(from, reached) < 0 { from = reached }
        }
        let rest = KeyRange(start: from, end: end)
        return rest.isEmpty ? left : left + [rest]
    }

    public var isEmpty: Bool {
        guard let end else { return false }
        return compareBytes(start, end) >= 0
    }
}

extension ByteWriter {
    public mutating func write(_ range: KeyRange) {
        write(range.start)
        write(range.end)
    }
}

extension ByteReader {
    public mutating func readKeyRange() throws(DatabaseError) -> KeyRange {
        KeyRange(start: try readBytes(), end: try readOptionalBytes())
    }
}

/// A stable 64-bit hash of a key, the same on every machine and in every version: FNV-1a over
/// 8-byte words with a SplitMix64 finaliser. It places keys of HASH tables, so it must never
/// change. Not for input chosen by an attacker to collide.
@inlinable
public func stableHash(_ key: UnsafeRawBufferPointer) -> UInt64 {
    var hash: UInt64 = 0xCBF2_9CE4_8422_2325 ^ UInt64(key.count)
    var offset = 0
    while offset + 8 <= key.count {
        let word = key.loadUnaligned(fromByteOffset: offset, as: UInt64.self).littleEndian
        hash = SeededRandom.mix((hash ^ word) &* 0x100_0000_01B3)
        offset += 8
    }
    var tail: UInt64 = 0
    var shift: UInt64 = 0
    while offset < key.count {
        tail |= UInt64(key[offset]) << shift
        shift += 8
        offset += 1
    }
    return SeededRandom.mix((hash ^ tail) &* 0x100_0000_01B3)
}
