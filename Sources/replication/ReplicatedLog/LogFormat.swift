// The bytes of a log segment. docs/internals/log.md gives the reasons for the layout.

import Checksum
import Glibc
import KVBase

enum LogFormat {
    static let version: UInt32 = 1
    /// The magic numbers of segments and batches, which read "RKLG" and "RKBT" in a file.
    static let segmentMagic: UInt32 = 0x474C_4B52
    static let batchMagic: UInt32 = 0x5442_4B52
    /// Batches start at multiples of this, a disk's sector: a torn write of one batch cannot touch
    /// a sector of the batch before it.
    static let alignment = 512
    static let segmentHeaderBytes = 36
    static let batchHeaderBytes = 48
    static let recordHeaderBytes = 16

    static func align(_ offset: Int) -> Int { (offset + alignment - 1) & ~(alignment - 1) }

    static func segmentName(_ number: UInt64) -> String {
        hex(number) + ".log"
    }

    /// The number in a segment's file name; nil for any other name.
    static func segmentNumber(_ name: String) -> UInt64? {
        name.hasSuffix(".log") ? UInt64(hex: name.dropLast(4)) : nil
    }
}

/// The header at the start of a log segment.
struct SegmentHeader: Hashable {
    var logID: UInt64
    var segment: UInt64
    /// The number of the first batch in this segment.
    var firstBatch: UInt64

    func encoded() -> Bytes {
        var writer = ByteWriter(reserving: LogFormat.alignment)
        writer.write(LogFormat.segmentMagic)
        writer.write(LogFormat.version)
        writer.write(logID)
        writer.write(segment)
        writer.write(firstBatch)
        writer.write(crc32c(writer.bytes))
        return writer.bytes + Bytes(repeating: 0, count: LogFormat.alignment - writer.count)
    }

    /// Decodes a header. Throws `.storageFailed` or `.newer` with a message that names `path`.
    init(_ bytes: UnsafeRawBufferPointer, path: String) throws(DatabaseError) {
        var reader = ByteReader(bytes)
        guard bytes.count >= LogFormat.alignment,
            try reader.readUInt32() == LogFormat.segmentMagic
        else { throw DatabaseError(.storageFailed, "\(path) is not a log segment") }
        let version = try reader.readUInt32()
        logID = try reader.readUInt64()
        segment = try reader.readUInt64()
        firstBatch = try reader.readUInt64()
        let sum = crc32c(UnsafeRawBufferPointer(rebasing: bytes[..<reader.offset]))
        guard try reader.readUInt32() == sum, version > 0 else {
            throw DatabaseError(.storageFailed, "\(path): the segment header is damaged")
        }
        guard version <= LogFormat.version else {
            throw EncodingVersion.newer(path, Int(version), known: Int(LogFormat.version))
        }
    }

    init(logID: UInt64, segment: UInt64, firstBatch: UInt64) {
        self.logID = logID
        self.segment = segment
        self.firstBatch = firstBatch
    }
}

/// The header at the start of a batch of log records.
struct BatchHeader: Hashable {
    /// The flag of a batch whose body begins with the state table: the term, vote and compacted
    /// position of every group.
    static let hasStateTable: UInt32 = 1
    /// The flag of an empty batch that measures the disk and proves that its predecessor was
    /// synced. The next batch overwrites it and reuses its number; recovery skips one left at the
    /// end.
    static let isProbe: UInt32 = 2

    var flags: UInt32
    var number: UInt64
    var logID: UInt64
    var segment: UInt64
    var bodyBytes: UInt32
    var bodyChecksum: UInt32
    var records: UInt32

    func encode(into target: UnsafeMutableRawBufferPointer) {
        precondition(target.count >= LogFormat.batchHeaderBytes)
        func store<T: FixedWidthInteger>(_ value: T, _ offset: Int) {
            target.storeBytes(of: value.littleEndian, toByteOffset: offset, as: T.self)
        }
        store(LogFormat.batchMagic, 0)
        store(flags, 4)
        store(number, 8)
        store(logID, 16)
        store(segment, 24)
        store(bodyBytes, 32)
        store(bodyChecksum, 36)
        store(records, 40)
        store(crc32c(UnsafeRawBufferPointer(rebasing: target[..<44])), 44)
    }

    /// Decodes the header at `offset`; nil unless it is complete and undamaged.
    init?(_ bytes: UnsafeRawBufferPointer, at offset: Int) {
        guard offset + LogFormat.batchHeaderBytes <= bytes.count else { return nil }
        func load<T: FixedWidthInteger>(_ at: Int) -> T {
            T(littleEndian: bytes.loadUnaligned(fromByteOffset: offset + at, as: T.self))
        }
        guard load(0) == LogFormat.batchMagic, Self.isSealed(bytes, at: offset) else { return nil }
        flags = load(4)
        number = load(8)
        logID = load(16)
        segment = load(24)
        bodyBytes = load(32)
        bodyChecksum = load(36)
        records = load(40)
    }

    /// Whether the body of the batch that begins with this header at `offset` is complete and undamaged.
    func hasIntactBody(in bytes: UnsafeRawBufferPointer, at offset: Int) -> Bool {
        let body = bytes[(offset + LogFormat.batchHeaderBytes)...].prefix(Int(bodyBytes))
        return body.count == Int(bodyBytes)
            && crc32c(UnsafeRawBufferPointer(rebasing: body)) == bodyChecksum
    }

    /// Whether an intact header of a newer format is at `offset`. All formats keep the log's id at
    /// the same offset, which distinguishes a header from old client data in a reused file.
    static func isForeign(_ bytes: UnsafeRawBufferPointer, at offset: Int, logID: UInt64) -> Bool {
        offset + LogFormat.batchHeaderBytes <= bytes.count && isSealed(bytes, at: offset)
            && bytes.loadUnaligned(fromByteOffset: offset, as: UInt32.self).littleEndian
                != LogFormat.batchMagic
            && bytes.loadUnaligned(fromByteOffset: offset + 16, as: UInt64.self).littleEndian
                == logID
    }

    /// Whether `offset` holds this batch's possibly damaged header: two of `number`, `logID` and `segment` match.
    static func resembles(
        _ bytes: UnsafeRawBufferPointer, at offset: Int, number: UInt64, logID: UInt64,
        segment: UInt64
    ) -> Bool {
        guard offset + LogFormat.batchHeaderBytes <= bytes.count else { return false }
        let matches = [(8, number), (16, logID), (24, segment)].count { index, value in
            bytes.loadUnaligned(fromByteOffset: offset + index, as: UInt64.self).littleEndian
                == value
        }
        return matches >= 2
    }

    private static func isSealed(_ bytes: UnsafeRawBufferPointer, at offset: Int) -> Bool {
        let sum = bytes.loadUnaligned(fromByteOffset: offset + 44, as: UInt32.self)
        return UInt32(littleEndian: sum)
            == crc32c(UnsafeRawBufferPointer(rebasing: bytes[offset..<offset + 44]))
    }

    init(
        flags: UInt32, number: UInt64, logID: UInt64, segment: UInt64, bodyBytes: UInt32,
        bodyChecksum: UInt32, records: UInt32
    ) {
        self.flags = flags
        self.number = number
        self.logID = logID
        self.segment = segment
        self.bodyBytes = bodyBytes
        self.bodyChecksum = bodyChecksum
        self.records = records
    }
}

/// The type of a log record. Raw values are on disk: never renumber.
enum RecordKind: UInt8 {
    /// A Raft log entry with its term, index and payload. The entry's own kind is in the record
    /// header.
    case entry = 1
    /// A replica's term and vote.
    case hardState = 2
    /// The index and term of a snapshot that replaced the log.
    case snapshot = 3
    /// The group's replica was created here, empty.
    case created = 4
    /// The group's replica was destroyed.
    case removed = 5
    /// One row of a segment's state table: a group's term, vote, compacted index and compacted
    /// term.
    case state = 6
}
