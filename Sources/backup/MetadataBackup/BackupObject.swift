// One object of a backup: immutable, named by the revisions in it, compressed and checksummed.
//
// Object, little-endian: magic 8, kind 1, cluster 8, from 8, to 8, wall clock of `to` in milliseconds
// since 1970 8, body bytes 8, CRC32C of the stored body 4, CRC32C of the 53 bytes before 4; then the
// body, one zstd frame. `from` of a snapshot is the first revision that no log held, or `to`.
// An encrypted object has its own magic. Its frame passes through `ArchiveKeys.encrypt`, which also
// authenticates the header up to the checksums.
//
// Body of a snapshot: records in order of key (count 8; key, value, create revision, mod revision).
// Body of a log: events (count 8; revision 8, wall clock 8, changes: 1 key value, or 2 key).

import Checksum
import Compression
import DataBackup
import KVBase
import ObjectStore

/// The parsed name of an object, which suffices to plan a restore from a listing alone.
public struct BackupName: Hashable, Comparable, Sendable {
    public enum Kind: UInt8, Sendable {
        /// A snapshot of all metadata records at revision `to`. For this kind, `from` equals `to`.
        case snapshot = 1
        /// A log of every change in the revisions `from...to`. Normally `from` is the revision after the previous log's
        /// `to`.
        case log = 2
    }

    public var kind: Kind
    public var from: Revision
    public var to: Revision
    /// When revision `to` was made, in milliseconds since 1970.
    public var at: UInt64

    public init(snapshotAt revision: Revision, at: UInt64) {
        kind = .snapshot
        from = revision
        to = revision
        self.at = at
    }

    public init(logFrom from: Revision, to: Revision, at: UInt64) {
        precondition(from <= to)
        kind = .log
        self.from = from
        self.to = to
        self.at = at
    }

    /// The highest revision or timestamp that is accepted in object names and events, so that arithmetic on them cannot
    /// overflow. As milliseconds since 1970, it is in the year 10889.
    static let numberMax: UInt64 = 1 << 48

    /// The object's name: `snapshot-R-AT.rkb` or `log-FROM-TO-AT.rkb`, with each number in 16
    /// hexadecimal digits.
    public var text: String {
        switch kind {
        case .snapshot: "snapshot-\(hex(to.rawValue))-\(hex(at)).rkb"
        case .log:
            "log-\(hex(from.rawValue))-\(hex(to.rawValue))-\(hex(at)).rkb"
        }
    }

    /// `backup object NAME`, with which error messages about this object begin.
    var subject: String { "backup object \(text)" }

    /// Parses an object's name; nil for any other text.
    public init?(_ text: String) {
        guard text.hasSuffix(".rkb") else { return nil }
        let parts = text.dropLast(4).split(separator: "-", omittingEmptySubsequences: false)
        let numbers = parts.dropFirst().compactMap { UInt64(hex: $0) }
        guard numbers.count == parts.count - 1, numbers.allSatisfy({ $0 <= Self.numberMax }) else {
            return nil
        }
        switch (parts[0], numbers.count) {
        case ("snapshot", 2): self.init(snapshotAt: Revision(numbers[0]), at: numbers[1])
        case ("log", 3) where numbers[0] <= numbers[1]:
            self.init(logFrom: Revision(numbers[0]), to: Revision(numbers[1]), at: numbers[2])
        default: return nil
        }
    }

    /// Orders objects by their last revision (`to`). If that is equal, a log sorts before a snapshot.
    public static func < (left: BackupName, right: BackupName) -> Bool {
        (left.to, right.kind.rawValue, left.from) < (right.to, left.kind.rawValue, right.from)
    }
}

/// One revision of the metadata store as a backup log holds it: its number, time and changes.
public struct BackupEvent: Hashable, Sendable {
    public var revision: Revision
    /// The wall-clock time of the revision, in milliseconds since 1970.
    public var at: UInt64
    public var changes: [MetadataChange]

    public init(revision: Revision, at: UInt64, changes: [MetadataChange]) {
        self.revision = revision
        self.at = at
        self.changes = changes
    }
}

/// A decoded object of a metadata backup: a snapshot or a log.
public struct BackupObject: Hashable, Sendable {
    public enum Contents: Hashable, Sendable {
        case snapshot([MetadataRecord])
        /// All revisions in the object's range, in order.
        case log([BackupEvent])
    }

    static let headerByteCount = 57
    private static let magic: UInt64 = 0x3130_504B_4242_4B52  // "RKBBKP01"
    private static let encryptedMagic: UInt64 = 0x3230_504B_4242_4B52  // "RKBBKP02"
    /// The size limit of a decompressed body. It exceeds any metadata snapshot, and keeps a damaged
    /// length from exhausting the memory.
    static let bodyBytesMax: UInt64 = 16 << 30
    /// The number of records between two progress reports.
    private static let recordsPerStep = 4_096

    public var name: BackupName
    public var cluster: UInt64
    public var contents: Contents
    /// For a snapshot that ends a gap in the backup, the first revision of that gap; otherwise nil.
    public var gapFrom: Revision?

    public init(name: BackupName, cluster: UInt64, contents: Contents) {
        self.name = name
        self.cluster = cluster
        self.contents = contents
    }

    /// Returns the object's stored bytes. `progress` gets the number of a snapshot's records
    /// encoded so far. Without `compresses`, their number depends only on the lengths of the records.
    public func encoded(
        keys: ArchiveKeys = .none, compresses: Bool = true, progress: (Int) -> Void = { _ in }
    )
        throws(DatabaseError) -> Bytes
    {
        var body = ByteWriter()
        switch contents {
        case .snapshot(let records):
            body.write(UInt64(records.count))
            for (index, record) in records.enumerated() {
                if index % Self.recordsPerStep == 0 { progress(index) }
                body.write(record.key)
                body.write(record.value)
                body.write(record.createRevision)
                body.write(record.modRevision)
            }
        case .log(let events):
            body.write(UInt64(events.count))
            for event in events { Self.encode(event, into: &body) }
        }
        let bodyByteCount = body.bytes.count
        var stored = try compresses ? Zstd.compress(body.take()) : Self.rawFrame(body.take())
        var writer = ByteWriter(reserving: Self.headerByteCount + stored.count)
        writer.write(keys.isEmpty ? Self.magic : Self.encryptedMagic)
        writer.write(name.kind.rawValue)
        writer.write(cluster)
        writer.write(gapFrom ?? name.from)
        writer.write(name.to)
        writer.write(name.at)
        writer.write(UInt64(bodyByteCount))
        if !keys.isEmpty { stored = try keys.encrypt(stored, header: writer.bytes) }
        writer.write(crc32c(stored))
        writer.write(crc32c(writer.bytes))
        writer.writeRaw(stored)
        return writer.take()
    }

    /// Decodes the object stored as `name`, detecting any changed byte. Throws `.newer` if a later
    /// release wrote it, and `.refused` if its key is not among `keys`.
    public init(_ bytes: Bytes, named name: BackupName, keys: ArchiveKeys = .none)
        throws(DatabaseError)
    {
        let header = try Self.header(of: bytes, named: name)
        guard header.magic == Self.magic || header.magic == Self.encryptedMagic else {
            throw EncodingVersion.newer(
                name.subject, magic: header.magic, known: Self.encryptedMagic)
                ?? Self.damaged(name, "the object is not in the expected format")
        }
        let closesGap = name.kind == .snapshot && header.from < name.to
        guard header.kind == name.kind.rawValue, header.from == name.from || closesGap,
            header.to == name.to, header.at == name.at
        else {
            throw Self.damaged(
                name,
                "its name does not match the revisions it contains (\(header.from) to"
                    + " \(header.to)): it was renamed")
        }
        var stored = Bytes(bytes[Self.headerByteCount...])
        guard crc32c(stored) == header.bodyChecksum else {
            throw Self.damaged(name, "the checksum of its \(stored.count) bytes does not match")
        }
        if header.magic == Self.encryptedMagic {
            switch keys.decrypt(stored, header: Bytes(bytes[..<(Self.headerByteCount - 8)])) {
            case .plain(let plain): stored = plain
            case .damaged: throw Self.damaged(name, "the object fails authentication")
            case .unknownKey:
                throw DatabaseError(
                    .refused,
                    "\(name.subject) is encrypted with a key that is not among those given; "
                        + "supply it with kvctl's --key, or a controller's backup.key")
            }
        }
        guard header.bodyByteCount <= Self.bodyBytesMax,
            let body = Zstd.decompress(stored, byteCount: Int(header.bodyByteCount))
        else { throw Self.damaged(name, "the object cannot be decompressed") }
        cluster = header.cluster
        self.name = name
        gapFrom = closesGap ? header.from : nil
        do throws(DatabaseError) {
            contents = try ByteReader.decode(body) { (reader) throws(DatabaseError) in
                name.kind == .snapshot
                    ? .snapshot(try Self.records(&reader)) : .log(try Self.events(&reader, name))
            }
        } catch {
            throw Self.damaged(name, error.message)
        }
    }

    /// Returns the cluster that stored an object. It reads only the header, which is never encrypted.
    public static func cluster(of name: BackupName, in store: any ObjectStore) throws(DatabaseError)
        -> UInt64
    {
        try header(of: store.get(name.text, .bytes(0..<headerByteCount)), named: name).cluster
    }

    // MARK: Helpers

    /// Returns a zstd frame that holds `body` in raw blocks (RFC 8878). Precondition: `body` is not empty.
    private static func rawFrame(_ body: Bytes) -> Bytes {
        let blockBytesMax = 128 << 10
        var writer = ByteWriter()
        writer.write(UInt32(0xFD2F_B528))
        // A single segment, whose size follows in 8 bytes.
        writer.write(UInt8(0xE0))
        writer.write(UInt64(body.count))
        for start in stride(from: 0, to: body.count, by: blockBytesMax) {
            let end = min(start + blockBytesMax, body.count)
            let header = (end - start) << 3 | (end == body.count ? 1 : 0)
            writer.write(UInt16(truncatingIfNeeded: header))
            writer.write(UInt8(header >> 16))
            writer.writeRaw(Bytes(body[start..<end]))
        }
        return writer.take()
    }

    private static func header(of bytes: Bytes, named name: BackupName) throws(DatabaseError)
        -> Header
    {
        guard bytes.count >= headerByteCount else {
            throw damaged(name, "its header is truncated after \(bytes.count) bytes")
        }
        let header = try ByteReader.decode(Bytes(bytes[..<headerByteCount])) {
            (reader) throws(DatabaseError) in try Header(from: &reader)
        }
        guard header.checksum == crc32c(Bytes(bytes[..<(headerByteCount - 4)])) else {
            throw damaged(name, "the checksum of its header does not match")
        }
        return header
    }

    private struct Header {
        var magic: UInt64
        var kind: UInt8
        var cluster: UInt64
        var from: Revision
        var to: Revision
        var at: UInt64
        var bodyByteCount: UInt64
        var bodyChecksum: UInt32
        var checksum: UInt32

        init(from reader: inout ByteReader) throws(DatabaseError) {
            magic = try reader.readUInt64()
            kind = try reader.readUInt8()
            cluster = try reader.readUInt64()
            from = try reader.read()
            to = try reader.read()
            at = try reader.readUInt64()
            bodyByteCount = try reader.readUInt64()
            bodyChecksum = try reader.readUInt32()
            checksum = try reader.readUInt32()
        }
    }

    private static func damaged(_ name: BackupName, _ what: String) -> DatabaseError {
        DatabaseError(.storageFailed, "\(name.subject) is damaged: \(what)")
    }

    private static func encode(_ event: BackupEvent, into writer: inout ByteWriter) {
        writer.write(event.revision)
        writer.write(event.at)
        writer.write(list: event.changes) { writer, change in
            switch change {
            case .put(let key, let value, _):
                writer.write(UInt8(1))
                writer.write(key)
                writer.write(value)
            case .delete(let key):
                writer.write(UInt8(2))
                writer.write(key)
            }
        }
    }

    private static func records(
        _ reader: inout ByteReader
    ) throws(DatabaseError) -> [MetadataRecord] {
        var records: [MetadataRecord] = []
        for _ in 0..<(try reader.readUInt64()) {
            // Leases are not restored, because their holders are gone.
            let record = MetadataRecord(
                key: try reader.readBytes(), value: try reader.readBytes(),
                createRevision: try reader.read(), modRevision: try reader.read(), lease: .none)
            if let last = records.last, compareBytes(last.key, record.key) >= 0 {
                throw DatabaseError(.malformed, "the object's keys are not sorted")
            }
            records.append(record)
        }
        return records
    }

    private static func events(
        _ reader: inout ByteReader, _ name: BackupName
    ) throws(DatabaseError) -> [BackupEvent] {
        var events: [BackupEvent] = []
        var next = name.from
        for _ in 0..<(try reader.readUInt64()) {
            let event = BackupEvent(
                revision: try reader.read(), at: try reader.readUInt64(),
                changes: try reader.readList(elementBytesMin: 5) {
                    (reader) throws(DatabaseError) in
                    switch try reader.readUInt8() {
                    case 1:
                        .put(
                            key: try reader.readBytes(), value: try reader.readBytes(),
                            lease: .none)
                    case 2: .delete(key: try reader.readBytes())
                    case let kind: throw DatabaseError(.malformed, "unknown change type \(kind)")
                    }
                })
            guard event.at <= BackupName.numberMax else {
                throw DatabaseError(
                    .malformed, "revision \(event.revision) has an invalid timestamp")
            }
            // The metadata store makes no revision without a change.
            guard event.revision == next else {
                throw DatabaseError(
                    .malformed, "found revision \(event.revision), expected \(next)")
            }
            events.append(event)
            next = next.next()
        }
        guard events.last?.revision == name.to else {
            throw DatabaseError(.malformed, "the object ends before revision \(name.to)")
        }
        return events
    }
}
