import KVBase

/// The hash fields that a read asks for. It must not outlive the bytes that it was read from.
public struct FieldNames {
    /// The requested names that `isRequested` has not moved past yet, in ascending order. Nil if all fields are
    /// requested.
    private var names: ArraySlice<UnsafeRawBufferPointer>?

    public static var all: FieldNames { FieldNames() }

    private init() {}

    /// Decodes all of `bytes` as a list of field names. Empty `bytes` select all fields.
    public init(_ bytes: UnsafeRawBufferPointer) throws(DatabaseError) {
        guard !bytes.isEmpty else { return }
        var reader = ByteReader(bytes)
        var names = try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.readSlice()
        }
        try reader.expectEnd()
        guard names.count <= Limits.commandFieldsMax else {
            throw DatabaseError(
                .tooLarge,
                "too many fields in one command: \(names.count) fields, at most"
                    + " \(Limits.commandFieldsMax) are allowed")
        }
        if names.count > 1 { names.sort { compareBytes($0, $1) < 0 } }
        self.names = names[...]
    }

    fileprivate var areAll: Bool { names == nil }

    /// Whether `isRequested` has moved past the last requested name, so that no later field can match.
    fileprivate var isAtEnd: Bool { names?.isEmpty ?? false }

    /// Whether the field is requested. Fields must be passed in ascending order, each once.
    fileprivate mutating func isRequested(_ field: UnsafeRawBufferPointer) -> Bool {
        if areAll { return true }
        while let name = names?.first {
            let order = compareBytes(name, field)
            if order >= 0 { return order == 0 }
            names?.removeFirst()
        }
        return false
    }
}

/// The part of an inline hash that a read returns: the requested fields that exist.
public struct HashExcerpt: Hashable, Sendable {
    /// The hash's record, from its flags byte on, encoded with only the selected fields. The record's expiry times
    /// remain the whole hash's.
    public let body: Bytes
    /// The earliest expiry time among the selected fields, or `.never` if none of them expires.
    public let end: Timestamp
}

extension StoredValue {
    /// Returns the requested fields of this hash that have not expired at `time`.
    public func excerpt(
        _ names: FieldNames, at time: Timestamp
    ) throws(DatabaseError) -> HashExcerpt {
        let hash = try InlineHash(self)
        var names = names
        var end = Timestamp.never
        var writer = ByteWriter(reserving: names.areAll ? content.count + 9 : 64)
        writer.write(flags)
        if deadline != .never { writer.write(deadline.milliseconds) }
        var fields = hash.fields(at: time)
        while !names.isAtEnd, let field = try fields.next() {
            guard names.isRequested(field.name) else { continue }
            writer.writeRaw(field.bytes)
            end = min(end, field.value.deadline)
        }
        if deadline != .never { writer.write(hash.deadline.milliseconds) }
        return HashExcerpt(body: writer.take(), end: end)
    }
}
