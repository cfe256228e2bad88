// The audit log's records of requests and their results. Each contains the hash of its predecessor,
// so that none can be changed or removed unnoticed.

import KVBase

/// One record of the audit log. Each command leaves two: its request, and then its result.
public struct AuditEntry: Hashable, Sendable {
    public enum Event: Hashable, Sendable {
        /// A request arrived with these arguments, as JSON.
        case requested(arguments: String)
        /// The request that was logged as entry number `request` has ended. If `isDone` is false, it failed and `text`
        /// says why.
        case answered(request: UInt64, isDone: Bool, text: String)

        /// This bit is set in the encoded event type if the field `proven` follows.
        static let provenFlag: UInt8 = 2
    }

    /// The key prefix of the entries in the metadata store.
    public static var storePrefix: Bytes { StoreKey.auditPrefix }

    /// The length of an entry's hash.
    public static let hashBytes = 32

    /// The entry's position in the audit log. Entries are numbered consecutively.
    public var number: UInt64
    /// When the entry was made, in milliseconds since 1970.
    public var at: UInt64
    /// The caller's self-reported name, such as `alice@host` or the name of a router.
    public var caller: String
    /// The identity in the caller's certificate, such as `user alice`. Nil without a certificate.
    public var proven: String?
    /// The address from which the caller connected.
    public var address: String
    /// The name of the admin API call, such as `table.create`.
    public var verb: String
    public var event: Event
    /// The hash of the previous entry, or empty for the first.
    public var previous: Bytes
    /// The SHA-256 hash of all other fields, including `previous`.
    public private(set) var chainHash: Bytes

    /// Creates the entry that follows `head`. `hash` must be SHA-256, and is passed in because core
    /// modules import no libraries.
    public init(
        after head: AuditHead, at: UInt64, caller: String, proven: String? = nil, address: String,
        verb: String, event: Event, hash: (Bytes) -> Bytes
    ) {
        number = head.next
        self.at = at
        self.caller = caller
        self.proven = proven
        self.address = address
        self.verb = verb
        self.event = event
        previous = head.chainHash
        chainHash = []
        chainHash = hash(hashedBytes)
    }

    /// The bytes from which `chainHash` is computed.
    public var hashedBytes: Bytes {
        var writer = ByteWriter()
        writer.write(number)
        writer.write(at)
        writer.write(caller)
        writer.write(address)
        writer.write(verb)
        let flag = proven == nil ? 0 : Event.provenFlag
        switch event {
        case .requested(let arguments):
            writer.write(0 | flag)
            if let proven { writer.write(proven) }
            writer.write(arguments)
        case .answered(let request, let isDone, let text):
            writer.write(1 | flag)
            if let proven { writer.write(proven) }
            writer.write(request)
            writer.write(isDone)
            writer.write(text)
        }
        writer.write(previous)
        return writer.take()
    }

    func encode(into writer: inout ByteWriter) {
        writer.writeRaw(hashedBytes)
        writer.write(chainHash)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        number = try reader.readUInt64()
        at = try reader.readUInt64()
        caller = try reader.readString()
        address = try reader.readString()
        verb = try reader.readString()
        let kind = try reader.readUInt8()
        if kind & Event.provenFlag != 0 { proven = try reader.readString() }
        switch kind & ~Event.provenFlag {
        case 0: event = .requested(arguments: try reader.readString())
        case 1:
            event = .answered(
                request: try reader.readUInt64(), isDone: try reader.readBool(),
                text: try reader.readString())
        case let other:
            throw DatabaseError(.malformed, "corrupt audit log: unknown entry type \(other)")
        }
        previous = try reader.readBytes()
        chainHash = try reader.readBytes()
    }
}

/// The range of retained audit entries, and the hash of the newest.
public struct AuditHead: Hashable, Sendable {
    /// The number of the oldest retained entry. It equals `next` if no entry is retained.
    public var first: UInt64 = 1
    public var next: UInt64 = 1
    /// The hash of the newest entry, or empty if there has never been one.
    public var chainHash: Bytes = []

    public init() {}

    public static var storeKey: Bytes { StoreKey.auditHead }

    /// Decodes the stored head. Without a record, the log is empty.
    public init(_ record: MetadataRecord?) throws(DatabaseError) {
        self.init()
        guard let record else { return }
        self = try ByteReader.decode(record.value, AuditHead.init(from:))
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(first)
        writer.write(next)
        writer.write(chainHash)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        first = try reader.readUInt64()
        next = try reader.readUInt64()
        chainHash = try reader.readBytes()
        guard first <= next, first > 0 else {
            throw DatabaseError(
                .malformed, "corrupt audit log: invalid entry range \(first) to \(next)")
        }
    }
}

extension MetadataTransaction {
    /// Adds a write of the audit entry to the transaction, and advances `head` past it. The caller must store `head`
    /// itself.
    public mutating func audit(_ entry: AuditEntry, behind head: inout AuditHead) {
        head.next += 1
        head.chainHash = entry.chainHash
        put(StoreKey.audit(entry.number)) { entry.encode(into: &$0) }
    }
}
