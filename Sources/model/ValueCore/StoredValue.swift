// A value as an engine stores it: that of a Redis key, of a table's field, or of an inline hash's
// field.
//
// Layout, little-endian, behind the flags byte of its record: [deadline 8], content. The content of
// a string is its bytes, and that of a table's name the table id (4). For a hash, see `InlineHash`.

import KVBase

public enum ValueKind: UInt8, Sendable {
    case string = 0
    /// An inline hash, whose fields and values are packed into one record.
    case hash = 1
    /// The key is the name of a table, whose records are elsewhere.
    case table = 2
    // CollectionCore defines their content, which begins with `StoredValue.pageOwner`.
    case list = 3
    case set = 4
    case sortedSet = 5
    case stream = 6
    /// A hash that is too large to be inline, and is stored in pages.
    case pagedHash = 7
    /// Not a key: a page of a collection, or a stored script (`ReservedKey`).
    case page = 8

    /// Whether the value is a list, set, sorted set, stream or paged hash, whose record is the root of a collection
    /// that may have pages.
    public var isCollection: Bool { rawValue >= Self.list.rawValue && self != .page }

    /// The name that the TYPE command reports.
    public var typeName: StaticString {
        switch self {
        case .string: "string"
        case .hash, .table, .pagedHash: "hash"
        case .list: "list"
        case .set: "set"
        case .sortedSet: "zset"
        case .stream: "stream"
        case .page: "none"
        }
    }
}

/// A view of a stored value. It must not outlive the bytes that it was read from.
public struct StoredValue {
    /// The bit of a record's flags byte that is set if an expiry time follows. Bit 0 is `StorageLayout.tombstoneFlag`.
    public static let deadlineFlag: UInt8 = 2
    public static let kindBits: UInt8 = 60
    /// The bytes by which a hash may exceed `Limits.valueBytesMax`, to hold its expiry times.
    public static let overheadMax = 16
    /// The size limit of a page's content, in bytes. It is large enough for a field with the
    /// largest value, and must be small enough for the value of a `store` operation.
    public static let pageBytesMax = Limits.valueBytesMax + (62 << 10)

    public static func contentBytesMax(isLargePage: Bool) -> Int {
        isLargePage ? pageBytesMax : Limits.valueBytesMax + overheadMax
    }

    public var kind: ValueKind
    /// The expiry time. The value is gone from the next millisecond on.
    public var deadline: Timestamp
    public var content: UnsafeRawBufferPointer

    public init(
        kind: ValueKind = .string, deadline: Timestamp = .never, content: UnsafeRawBufferPointer
    ) {
        self.kind = kind
        self.deadline = deadline
        self.content = content
    }

    /// Decodes a value from a record's `flags` byte and the `bytes` after it: an optional expiry time, and the content.
    public init(flags: UInt8, _ bytes: UnsafeRawBufferPointer) throws(DatabaseError) {
        guard flags < 64, let kind = ValueKind(rawValue: (flags & Self.kindBits) >> 2)
        else { throw DatabaseError(.malformed, "corrupt record: invalid value flags \(flags)") }
        var reader = ByteReader(bytes)
        let hasDeadline = flags & Self.deadlineFlag != 0
        self.kind = kind
        deadline = hasDeadline ? Timestamp(milliseconds: try reader.readUInt64()) : .never
        content = try reader.readRaw(reader.remaining)
    }

    /// The value's kind, and whether it expires, as bits of the record's flags byte.
    public var flags: UInt8 {
        kind.rawValue << 2 | (deadline == .never ? 0 : Self.deadlineFlag)
    }

    /// Appends the bytes that follow the flags byte.
    public func write(into writer: inout ByteWriter) {
        if deadline != .never { writer.write(deadline.milliseconds) }
        writer.writeRaw(content)
    }

    public func isExpired(at time: Timestamp) -> Bool { time > deadline }

    /// Returns the value as a command sees it: nil if it has expired or names the dropped table
    /// `gone`. Throws `.isTable` if it names any other table.
    public func found(at time: Timestamp, gone: TableID = .none) throws(DatabaseError)
        -> StoredValue?
    {
        if isExpired(at: time) { return nil }
        guard let table = try table() else { return self }
        if table == gone { return nil }
        throw .isTable(table)
    }

    /// The id of the table that this key names; nil if the value is of another kind.
    public func table() throws(DatabaseError) -> TableID? {
        guard kind == .table else { return nil }
        var reader = ByteReader(content)
        let table = try reader.readTable()
        try reader.expectEnd()
        return table
    }

    /// The ID under which a collection stores its pages; 0 if the whole value is in this record.
    public var pageOwner: UInt64 {
        guard kind.isCollection, content.count >= 8 else { return 0 }
        return UInt64(littleEndian: content.loadUnaligned(as: UInt64.self))
    }

    /// Throws `.wrongKind` unless the value is of this `kind`.
    public func expect(_ kind: ValueKind) throws(DatabaseError) {
        guard self.kind == kind else { throw .wrongKind }
    }
}

extension ByteReader {
    /// Reads the id of the table that a key names, whether or not the table still exists.
    mutating func readTable() throws(DatabaseError) -> TableID {
        let table: TableID = try read()
        guard table != .none else {
            throw DatabaseError(.malformed, "corrupt record: a table reference has no table id")
        }
        return table
    }
}

/// A value that is to be stored.
public struct NewValue: Hashable, Sendable {
    public var kind: ValueKind
    public var deadline: Timestamp
    public var content: Bytes

    public init(kind: ValueKind = .string, deadline: Timestamp = .never, content: Bytes) {
        self.kind = kind
        self.deadline = deadline
        self.content = content
    }

    public init(_ value: StoredValue) {
        self.init(kind: value.kind, deadline: value.deadline, content: Bytes(value.content))
    }

    /// Calls `body` with a `StoredValue` view of this value, which can encode itself.
    public func withStored<Result>(
        _ body: (StoredValue) throws(DatabaseError) -> Result
    ) throws(DatabaseError) -> Result {
        try content.withRawBytes { (content) throws(DatabaseError) in
            try body(StoredValue(kind: kind, deadline: deadline, content: content))
        }
    }
}
