import Checksum
import KVBase

/// Sorted records in one checksummed buffer, the unit of bulk transfers.
///
/// Layout of a record: key length and value length (4 bytes each, little-endian), key, value. A
/// deletion has the value length 0xFFFFFFFF. A sealed block ends with the CRC32C of its records.
public struct RecordBlock: Sendable {
    /// The target total size, in bytes, of a block's keys and values. A block may exceed it by its last record.
    public static let bytesTarget = 256 << 10

    /// The size beyond which a block is likely to be filled, so that its full capacity is reserved
    /// at once.
    private static let smallBytesMax = 8 << 10
    private static let headerBytes = 8
    private static let checksumBytes = 4
    private static let deletion = UInt32.max
    /// The longest key: the client's limit, plus what the storage layout may add to it.
    private static let keyBytesMax = Limits.keyBytesMax + 64

    private(set) var bytes: Bytes = []
    private var lastOffset = 0
    /// Whether each key is greater than the one before it.
    private(set) var isAscending = true
    public private(set) var count = 0

    public init() {}

    /// Decodes a received block. Throws `.malformed` unless checksum, lengths and key order are
    /// right.
    public init(sealed: consuming Bytes) throws(DatabaseError) {
        bytes = sealed
        (count, lastOffset) = try bytes.withRawBytes { (buffer) throws(DatabaseError) in
            try Self.validate(buffer)
        }
        bytes.removeLast(Self.checksumBytes)
    }

    /// The size of the keys and values.
    public var byteCount: Int { bytes.count - count * Self.headerBytes }
    public var isEmpty: Bool { count == 0 }
    public var firstKey: Bytes? { key(at: 0) }
    public var lastKey: Bytes? { key(at: lastOffset) }

    /// Appends a record, or a deletion for a nil value. Keys may be empty, but must ascend, or the
    /// block's reader refuses it.
    public mutating func append(key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer?) {
        if count > 0, isAscending {
            let offset = lastOffset
            isAscending = bytes.withUnsafeBytes {
                compareBytes(Self.record(in: $0, at: offset).key, key) < 0
            }
        }
        lastOffset = bytes.count
        // Doubling would copy a full block once more, and leave half of its memory unused.
        if lastOffset > Self.smallBytesMax { bytes.reserveCapacity(Self.bytesTarget / 8 * 9) }
        let valueCount = value.map { UInt32($0.count) } ?? Self.deletion
        withUnsafeBytes(of: (UInt32(key.count).littleEndian, valueCount.littleEndian)) {
            bytes.append(contentsOf: $0)
        }
        bytes.append(contentsOf: key)
        if let value { bytes.append(contentsOf: value) }
        count += 1
    }

    /// Calls `body` with each key and value, whose bytes are valid only during the call.
    public func forEach(_ body: (UnsafeRawBufferPointer, UnsafeRawBufferPointer?) -> Void) {
        bytes.withUnsafeBytes { buffer in
            var offset = 0
            while offset < buffer.count {
                let record = Self.record(in: buffer, at: offset)
                body(record.key, record.value)
                offset = record.end
            }
        }
    }

    public consuming func sealed() -> Bytes {
        var sealed = exchange(&bytes, with: [])
        let checksum = crc32c(sealed).littleEndian
        withUnsafeBytes(of: checksum) { sealed.append(contentsOf: $0) }
        return sealed
    }

    /// Decodes the record at `offset`, where a complete one must begin.
    static func record(
        in buffer: UnsafeRawBufferPointer, at offset: Int
    ) -> (key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer?, end: Int) {
        let (keyCount, valueCount) = lengths(in: buffer, at: offset)
        let start = buffer.baseAddress! + offset + headerBytes
        return (
            UnsafeRawBufferPointer(start: start, count: keyCount),
            valueCount.map { UnsafeRawBufferPointer(start: start + keyCount, count: $0) },
            offset + headerBytes + keyCount + (valueCount ?? 0)
        )
    }

    private func key(at offset: Int) -> Bytes? {
        isEmpty ? nil : bytes.withUnsafeBytes { Bytes(Self.record(in: $0, at: offset).key) }
    }

    private static func lengths(in buffer: UnsafeRawBufferPointer, at offset: Int) -> (Int, Int?) {
        let value = number(in: buffer, at: offset + 4)
        return (Int(number(in: buffer, at: offset)), value == deletion ? nil : Int(value))
    }

    private static func number(in buffer: UnsafeRawBufferPointer, at offset: Int) -> UInt32 {
        UInt32(littleEndian: buffer.loadUnaligned(fromByteOffset: offset, as: UInt32.self))
    }

    private static func validate(
        _ sealed: UnsafeRawBufferPointer
    ) throws(DatabaseError) -> (count: Int, lastOffset: Int) {
        func malformed(_ reason: String) -> DatabaseError {
            DatabaseError(.malformed, "corrupt data: a block of records \(reason)")
        }
        let buffer = UnsafeRawBufferPointer(rebasing: sealed.dropLast(checksumBytes))
        guard sealed.count >= checksumBytes, number(in: sealed, at: buffer.count) == crc32c(buffer)
        else { throw malformed("does not match its checksum") }
        var (count, lastOffset, offset) = (0, 0, 0)
        var previous: UnsafeRawBufferPointer?
        while offset < buffer.count {
            let left = buffer.count - offset - headerBytes
            guard left >= 0 else { throw malformed("is truncated") }
            let (keyCount, valueCount) = lengths(in: buffer, at: offset)
            guard keyCount + (valueCount ?? 0) <= left else { throw malformed("is truncated") }
            guard keyCount <= keyBytesMax else { throw malformed("has a key of \(keyCount) bytes") }
            let (key, _, end) = record(in: buffer, at: offset)
            if let previous, compareBytes(previous, key) >= 0 { throw malformed("is not sorted") }
            previous = key
            (count, lastOffset, offset) = (count + 1, offset, end)
        }
        return (count, lastOffset)
    }
}
