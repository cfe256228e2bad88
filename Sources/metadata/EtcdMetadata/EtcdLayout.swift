// The keys in etcd and the bytes of their values. See docs/internals/metadata-etcd.md.
//
// PREFIX head                 `EtcdHead`
// PREFIX data/KEY             `EtcdValue`
// PREFIX lease/ID             `EtcdLease`; ID in 16 hexadecimal digits, as below
// PREFIX alive/ID             no value; under the etcd lease of lease ID
// PREFIX part/WRITER-SEQUENCE/INDEX   changes of a large transaction, see `EtcdPart`
// PREFIX controller/NAME      `EtcdControllerEntry`; under the lease of that controller's session
// PREFIX election             `EtcdControllerEntry` of the controller that may act; under the same lease

import KVBase
import MetadataCore

/// Builds and classifies the etcd keys under one cluster's prefix.
struct EtcdLayout: Hashable, Sendable {
    let prefix: Bytes
    let head: Bytes
    let data: Bytes
    let lease: Bytes
    let alive: Bytes
    let part: Bytes
    let controller: Bytes
    let election: Bytes

    /// Creates the layout of the keys under the prefix `text`, to which a final slash is added if it has none.
    init(prefix text: String) {
        prefix = Bytes(text.utf8) + (text.hasSuffix("/") ? [] : Bytes("/".utf8))
        head = prefix + Bytes("head".utf8)
        data = prefix + Bytes("data/".utf8)
        lease = prefix + Bytes("lease/".utf8)
        alive = prefix + Bytes("alive/".utf8)
        part = prefix + Bytes("part/".utf8)
        controller = prefix + Bytes("controller/".utf8)
        election = prefix + Bytes("election".utf8)
    }

    func data(_ key: Bytes) -> Bytes { data + key }
    func lease(_ id: LeaseID) -> Bytes { lease + Self.digits(id.rawValue) }
    func alive(_ id: LeaseID) -> Bytes { alive + Self.digits(id.rawValue) }
    func controller(_ name: String) -> Bytes { controller + Bytes(name.utf8) }
    func part(writer: UInt64, sequence: UInt64, index: Int) -> Bytes {
        part + Self.digits(writer) + Bytes("-".utf8) + Self.digits(sequence) + Bytes("/".utf8)
            + Self.digits(UInt64(index), count: 8)
    }

    enum Place: Hashable {
        case head
        case data(Bytes)
        case lease(LeaseID)
        case alive(LeaseID)
        case part(writer: UInt64, sequence: UInt64, index: Int)
        case controller(String)
        case election
        /// A key that is not part of this layout: another program's, or a later release's.
        case foreign
    }

    func place(of key: Bytes) -> Place {
        if key == head { return .head }
        if key == election { return .election }
        if key.starts(with: data) { return .data(Bytes(key[data.count...])) }
        if key.starts(with: lease), let id = Self.number(key[lease.count...]) {
            return .lease(LeaseID(id))
        }
        if key.starts(with: alive), let id = Self.number(key[alive.count...]) {
            return .alive(LeaseID(id))
        }
        if key.starts(with: controller) {
            return .controller(String(decoding: key[controller.count...], as: UTF8.self))
        }
        if key.starts(with: part), key.count == part.count + 42 {
            let name = key[part.count...]
            let start = name.startIndex
            if let writer = Self.number(name[start..<start + 16]),
                let sequence = Self.number(name[start + 17..<start + 33]),
                let index = Self.number(name[(start + 34)...], count: 8)
            {
                return .part(writer: writer, sequence: sequence, index: Int(index))
            }
        }
        return .foreign
    }

    private static func digits(_ number: UInt64, count: Int = 16) -> Bytes {
        Bytes(hex(number, count: count).utf8)
    }

    private static func number(_ digits: ArraySlice<UInt8>, count: Int = 16) -> UInt64? {
        UInt64(hex: String(decoding: digits, as: UTF8.self), count: count)
    }
}

/// The value of the head key in etcd, which identifies the newest metadata mutation. Every mutation compares this key's
/// etcd revision and rewrites it, which serializes all mutations.
struct EtcdHead: Hashable, Sendable {
    private static let version: UInt8 = 1
    /// The encoding version of a head that ends with a `FormatVersionMarker`.
    private static let markedVersion: UInt8 = 2

    /// The first byte of the head key's value while a migration into etcd is staged. It is followed by the migration ID
    /// and the cluster ID (8 bytes each), and then the encoded `EtcdHead`.
    static let incomingVersion: UInt8 = 254
    /// The first byte of the head key's value once the metadata has been migrated out of etcd. A `MetadataMove`
    /// follows, unless release 0.1 wrote the value.
    static let movedVersion: UInt8 = 255

    /// The value of etcd's head key: a valid head, a head staged by a migration into etcd, or the record of a migration
    /// out of etcd.
    enum Mark: Hashable, Sendable {
        case head(EtcdHead)
        case incoming(id: UInt64, cluster: UInt64, EtcdHead)
        case moved(MetadataMove?)

        init(_ bytes: Bytes) throws(DatabaseError) {
            switch bytes.first {
            case EtcdHead.incomingVersion:
                self = try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
                    _ = try reader.readUInt8()
                    return .incoming(
                        id: try reader.readUInt64(), cluster: try reader.readUInt64(),
                        try EtcdHead(Bytes(try reader.readRaw(reader.remaining))))
                }
            case EtcdHead.movedVersion:
                self = .moved(bytes.count > 1 ? try MetadataMove(Bytes(bytes[1...])) : nil)
            default: self = .head(try EtcdHead(bytes))
            }
        }

        func encode() -> Bytes {
            switch self {
            case .head(let head): return head.encode()
            case .incoming(let id, let cluster, let head):
                var writer = ByteWriter()
                writer.write(EtcdHead.incomingVersion)
                writer.write(id)
                writer.write(cluster)
                writer.writeRaw(head.encode())
                return writer.take()
            case .moved(let move): return [EtcdHead.movedVersion] + (move?.encode() ?? [])
            }
        }
    }

    /// The number of the newest mutation. Mutations are numbered consecutively from 1.
    var sequence: UInt64 = 0
    /// The random id of the store instance that made the mutation.
    var writer: UInt64 = 0
    var revision: Revision = .none
    var leaseHighest: LeaseID = .none
    /// For a mutation too large for one etcd transaction, its number of parts and the next part to apply to the data
    /// keys. Nil once all are applied, and for other mutations.
    var staged: Staged?
    /// The marker of the finalized format version. Nil until a cluster is created, and in a head of release 0.1.
    var mark: FormatVersionMarker?

    struct Staged: Hashable, Sendable {
        var count: UInt32
        var next: UInt32
    }

    func encode() -> Bytes {
        var writer = ByteWriter(reserving: 41)
        writer.write(mark == nil ? Self.version : Self.markedVersion)
        writer.write(sequence)
        writer.write(self.writer)
        writer.write(revision)
        writer.write(leaseHighest)
        writer.write(staged?.count ?? 0)
        writer.write(staged?.next ?? 0)
        if let mark { writer.write(mark.encode()) }
        return writer.bytes
    }

    init() {}

    init(_ bytes: Bytes) throws(DatabaseError) {
        self = try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
            let version = try reader.readUInt8()
            guard version != Self.movedVersion else {
                throw DatabaseError(
                    .refused,
                    "the metadata was moved out of etcd: set metadata = embedded, or another etcd.prefix"
                )
            }
            guard version != Self.incomingVersion else {
                throw DatabaseError(
                    .refused, "the metadata is being migrated to etcd and is not active there yet")
            }
            guard version == Self.version || version == Self.markedVersion else {
                throw version > Self.markedVersion
                    ? EncodingVersion.newer(
                        "the metadata in etcd", Int(version), known: Int(Self.markedVersion))
                    : DatabaseError(
                        .storageFailed,
                        "the metadata in etcd has version \(version), which this program does not support"
                    )
            }
            var head = EtcdHead()
            head.sequence = try reader.readUInt64()
            head.writer = try reader.readUInt64()
            head.revision = try reader.read()
            head.leaseHighest = try reader.read()
            let count = try reader.readUInt32()
            let next = try reader.readUInt32()
            if count > 0 { head.staged = Staged(count: count, next: next) }
            // These counters are incremented later, and must not overflow.
            let highest = max(
                head.sequence, head.revision.rawValue, head.leaseHighest.rawValue)
            guard highest <= UInt64(Int64.max), count == 0 || next < count,
                count == 0 || head.revision != .none
            else {
                throw DatabaseError(
                    .storageFailed, "corrupt metadata: the metadata head record in etcd is invalid")
            }
            if version == Self.markedVersion {
                let mark = try FormatVersionMarker(try reader.readBytes())
                _ = try mark.known(in: "the metadata in etcd")
                head.mark = mark
            }
            return head
        }
    }
}

/// Encodes a record's value in etcd: create revision (8 bytes), mod revision (8), lease (8) and the value.
enum EtcdValue {
    static func encode(_ record: MetadataRecord) -> Bytes {
        var writer = ByteWriter(reserving: 24 + record.value.count)
        writer.write(record.createRevision)
        writer.write(record.modRevision)
        writer.write(record.lease)
        record.value.withUnsafeBytes { writer.writeRaw($0) }
        return writer.bytes
    }

    static func decode(_ bytes: Bytes, key: Bytes) throws(DatabaseError) -> MetadataRecord {
        try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
            MetadataRecord(
                key: key, value: [], createRevision: try reader.read(),
                modRevision: try reader.read(), lease: try reader.read()
            ).with(value: Bytes(try reader.readRaw(reader.remaining)))
        }
    }
}

extension MetadataRecord {
    fileprivate func with(value: Bytes) -> MetadataRecord {
        var copy = self
        copy.value = value
        return copy
    }
}

/// A lease of the metadata store, encoded as the ID of the underlying etcd lease (8 bytes) and the TTL in nanoseconds
/// (8 bytes).
struct EtcdLease: Hashable, Sendable {
    var etcd: UInt64
    var ttl: Nanoseconds

    func encode() -> Bytes {
        var writer = ByteWriter(reserving: 16)
        writer.write(etcd)
        writer.write(ttl.count)
        return writer.bytes
    }

    init(etcd: UInt64, ttl: Nanoseconds) {
        self.etcd = etcd
        self.ttl = ttl
    }

    init(_ bytes: Bytes) throws(DatabaseError) {
        self = try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
            EtcdLease(etcd: try reader.readUInt64(), ttl: Nanoseconds(try reader.readUInt64()))
        }
    }
}

/// Splits a mutation that is too large for one etcd transaction into parts, and encodes each part as a
/// `MetadataMutation`.
enum EtcdPart {
    /// The most changes in one etcd transaction, which stays below etcd's limit of 128 operations (`--max-txn-ops`).
    static let changesMax = 96
    static let bytesMax = Limits.etcdRecordBytesMax

    static func encode(_ changes: [MetadataChange]) -> Bytes {
        var writer = ByteWriter()
        MetadataMutation.changes(changes).encode(into: &writer)
        return writer.bytes
    }

    static func decode(_ bytes: Bytes) throws(DatabaseError) -> [MetadataChange] {
        let mutation = try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
            try MetadataMutation(from: &reader)
        }
        guard case .changes(let changes) = mutation else {
            throw DatabaseError(
                .malformed, "corrupt metadata in etcd: a stored update contains no changes")
        }
        return changes
    }

    static func byteCount(_ change: MetadataChange) -> Int {
        switch change {
        // 64 bytes are allowed for the lengths, the header and the key prefix.
        case .put(let key, let value, _): key.count + value.count + 64
        case .delete(let key): key.count + 64
        }
    }

    /// Returns why etcd cannot store this change, or nil if it can.
    static func objection(to change: MetadataChange) -> DatabaseError? {
        let bytes = byteCount(change)
        guard bytes > bytesMax else { return nil }
        let kind = String(decoding: change.key.prefix { $0 != UInt8(ascii: "/") }, as: UTF8.self)
        return DatabaseError(
            .tooLarge,
            "metadata record too large: \(bytes) bytes (\(kind)); etcd limits requests to 1.5"
                + " MiB, so a record can have at most \(bytesMax) bytes")
    }

    /// Divides changes, in order, into parts that each fit one request.
    static func cut(_ changes: [MetadataChange]) -> [[MetadataChange]] {
        var parts: [[MetadataChange]] = []
        var bytes = 0
        for change in changes {
            let count = byteCount(change)
            if let last = parts.last, last.count < changesMax, bytes + count <= bytesMax {
                parts[parts.count - 1].append(change)
                bytes += count
            } else {
                parts.append([change])
                bytes = count
            }
        }
        return parts
    }
}

/// A controller's entry in etcd, encoded as its incarnation (8 bytes), name, `address` and admin HTTP address.
public struct EtcdControllerEntry: Hashable, Sendable {
    /// A random ID of the controller's process, generated at each start.
    public var incarnation: UInt64
    public var name: String
    public var address: String
    public var adminAddress: String

    public init(incarnation: UInt64, name: String, address: String, adminAddress: String) {
        self.incarnation = incarnation
        self.name = name
        self.address = address
        self.adminAddress = adminAddress
    }

    func encode() -> Bytes {
        var writer = ByteWriter()
        writer.write(incarnation)
        writer.write(name)
        writer.write(address)
        writer.write(adminAddress)
        return writer.bytes
    }

    init(_ bytes: Bytes) throws(DatabaseError) {
        self = try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
            EtcdControllerEntry(
                incarnation: try reader.readUInt64(), name: try reader.readString(),
                address: try reader.readString(), adminAddress: try reader.readString())
        }
    }
}
