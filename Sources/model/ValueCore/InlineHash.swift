// A hash that is packed into the record of its name.
//
// Content, little-endian: fields by rising name, and behind them, if the record has a deadline, the hash's own (8;
// all bits 1: none).
// Field: count of the name (1-4) | twice the count of the value, one more with a deadline (1-4) | name | value,
// as it lies behind a flags byte: [deadline 8], content.
//
// The record expires when nothing is left: at the hash's own expiry time, or at the latest of its
// fields' if all have one and that is earlier. Existence can thus be tested without decoding.

import KVBase

/// A view of an inline hash's fields. Must not outlive the underlying buffer.
public struct InlineHash {
    public struct Field {
        public var name: UnsafeRawBufferPointer
        public var value: StoredValue
        /// The field's whole encoding.
        var bytes: UnsafeRawBufferPointer
    }

    /// Iterates over the fields that have not expired at a given time.
    public struct Fields {
        private var reader: ByteReader
        private let time: Timestamp
        private var last: UnsafeRawBufferPointer?

        fileprivate init(_ bytes: UnsafeRawBufferPointer, at time: Timestamp) {
            reader = ByteReader(bytes)
            self.time = time
        }

        /// Returns the next unexpired field, or nil at the end. Throws if the encoding is corrupt.
        public mutating func next() throws(DatabaseError) -> Field? {
            while !reader.isAtEnd {
                let start = reader.offset
                let nameCount = try reader.readCount()
                let valueCount = try reader.readCount()
                let name = try reader.readRaw(nameCount)
                let value = try StoredValue(
                    flags: valueCount & 1 == 0 ? 0 : StoredValue.deadlineFlag,
                    try reader.readRaw(valueCount >> 1))
                if let last, compareBytes(last, name) >= 0 {
                    throw DatabaseError(
                        .malformed, "corrupt hash value: its fields are out of order")
                }
                last = name
                guard !value.isExpired(at: time) else { continue }
                let bytes = UnsafeRawBufferPointer(rebasing: reader.buffer[start..<reader.offset])
                return Field(name: name, value: value, bytes: bytes)
            }
            return nil
        }
    }

    /// The hash's own expiry time, regardless of those of its fields.
    public let deadline: Timestamp
    let bytes: UnsafeRawBufferPointer

    /// Creates a hash without fields.
    init() {
        deadline = .never
        bytes = UnsafeRawBufferPointer(start: nil, count: 0)
    }

    /// Creates a view of the inline hash `value`. Throws `.isPagedHash` for a paged hash, `.wrongKind` for other kinds.
    public init(_ value: StoredValue) throws(DatabaseError) {
        if value.kind == .pagedHash { throw .isPagedHash }
        try value.expect(.hash)
        var reader = ByteReader(value.content)
        guard value.deadline != .never else {
            deadline = .never
            bytes = value.content
            return
        }
        bytes = try reader.readRaw(reader.remaining - 8)
        deadline = Timestamp(milliseconds: try reader.readUInt64())
    }

    public func fields(at time: Timestamp) -> Fields { Fields(bytes, at: time) }

    public func value(
        of name: UnsafeRawBufferPointer, at time: Timestamp
    ) throws(DatabaseError) -> StoredValue? {
        var fields = fields(at: time)
        while let field = try fields.next() {
            let order = compareBytes(field.name, name)
            if order >= 0 { return order == 0 ? field.value : nil }
        }
        return nil
    }

    /// Returns the number of fields that are unexpired at `time`, and the total bytes of their names and values.
    public func size(at time: Timestamp) throws(DatabaseError) -> (fields: Int, bytes: Int) {
        var size = (fields: 0, bytes: 0)
        var fields = fields(at: time)
        while let field = try fields.next() {
            size.fields += 1
            size.bytes += field.name.count + field.value.content.count
        }
        return size
    }
}

extension StoredValue {
    /// The earliest time at which the value, or any field of a hash, expires.
    public func firstDeadline() throws(DatabaseError) -> Timestamp {
        guard kind == .hash else { return deadline }
        var first = deadline
        var fields = try InlineHash(self).fields(at: Timestamp(milliseconds: 0))
        while let field = try fields.next() { first = min(first, field.value.deadline) }
        return first
    }
}

extension ByteReader {
    /// Reads a varint of up to four bytes, as `ByteWriter.write(short:)` writes it.
    fileprivate mutating func readCount() throws(DatabaseError) -> Int {
        var count = 0
        for shift in stride(from: 0, to: 28, by: 7) {
            let byte = try readUInt8()
            count |= Int(byte & 127) << shift
            if byte < 128 { return count }
        }
        throw DatabaseError(.malformed, "corrupt hash value: a length prefix exceeds 4 bytes")
    }
}
