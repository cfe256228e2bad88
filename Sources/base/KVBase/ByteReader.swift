// Decoding of what `ByteWriter` writes, from bytes that may be damaged or hostile.

/// Reads forward over bytes that it does not own: it must not outlive them. Every read checks the
/// bounds and throws `.malformed`; nothing here traps on any input.
public struct ByteReader {
    public let buffer: UnsafeRawBufferPointer
    @usableFromInline var position = 0
    @inlinable public var offset: Int { position }

    @inlinable
    public init(_ buffer: UnsafeRawBufferPointer) { self.buffer = buffer }

    @inlinable public var remaining: Int { buffer.count - position }
    @inlinable public var isAtEnd: Bool { position == buffer.count }

    @inlinable
    public mutating func readUInt8() throws(DatabaseError) -> UInt8 { try readInteger() }
    @inlinable
    public mutating func readUInt16() throws(DatabaseError) -> UInt16 { try readInteger() }
    @inlinable
    public mutating func readUInt32() throws(DatabaseError) -> UInt32 { try readInteger() }
    @inlinable
    public mutating func readUInt64() throws(DatabaseError) -> UInt64 { try readInteger() }

    public mutating func readBool() throws(DatabaseError) -> Bool {
        switch try readUInt8() {
        case 0: return false
        case 1: return true
        case let other:
            throw DatabaseError(.malformed, "cannot decode data: invalid boolean byte \(other)")
        }
    }

    @inlinable
    public mutating func read<ID: IntegerIdentity>(_: ID.Type = ID.self) throws(DatabaseError)
        -> ID
    {
        ID(rawValue: try readInteger())
    }

    public mutating func readSequencer() throws(DatabaseError) -> Sequencer {
        Sequencer(
            time: try readUInt64(), counter: try readUInt32(), node: NodeID(try readUInt32()))
    }

    /// Reads a 4-byte length and then that many bytes, without copying them.
    public mutating func readSlice() throws(DatabaseError) -> UnsafeRawBufferPointer {
        let count = Int(try readUInt32())
        return try readRaw(count)
    }

    /// Reads `count` bytes that have no length prefix, without copying them.
    @inlinable
    public mutating func readRaw(_ count: Int) throws(DatabaseError) -> UnsafeRawBufferPointer {
        guard count >= 0, count <= remaining else { throw truncationError(of: count) }
        defer { position += count }
        return UnsafeRawBufferPointer(rebasing: buffer[position..<position + count])
    }

    public mutating func readBytes() throws(DatabaseError) -> Bytes { Bytes(try readSlice()) }

    public mutating func readString() throws(DatabaseError) -> String {
        let slice = try readSlice()
        guard let text = String(validating: slice, as: UTF8.self) else {
            throw DatabaseError(.malformed, "cannot decode data: text is not UTF-8")
        }
        return text
    }

    public mutating func readOptionalBytes() throws(DatabaseError) -> Bytes? {
        try readBool() ? try readBytes() : nil
    }

    /// Reads a 4-byte count, then that many elements. `elementBytesMin`, the smallest encoded size
    /// of an element, bounds the count by the remaining bytes, so that a hostile count reserves no
    /// memory.
    @inlinable
    public mutating func readList<Element>(
        elementBytesMin: Int = 1,
        _ body: (inout ByteReader) throws(DatabaseError) -> Element
    ) throws(DatabaseError) -> [Element] {
        let count = Int(try readUInt32())
        guard count * max(1, elementBytesMin) <= remaining else {
            throw truncationError(ofElements: count)
        }
        var list: [Element] = []
        list.reserveCapacity(count)
        for _ in 0..<count { list.append(try body(&self)) }
        return list
    }

    /// Throws unless everything was read: trailing bytes mean another version or damage.
    public func expectEnd() throws(DatabaseError) {
        guard isAtEnd else {
            throw DatabaseError(
                .malformed, "cannot decode data: \(remaining) unexpected trailing bytes")
        }
    }

    @inlinable
    mutating func readInteger<T: FixedWidthInteger>() throws(DatabaseError) -> T {
        let size = MemoryLayout<T>.size
        guard size <= remaining else { throw truncationError(of: size) }
        defer { position += size }
        return T(littleEndian: buffer.loadUnaligned(fromByteOffset: position, as: T.self))
    }

    // The failure path stays out of line, so that it does not enlarge every caller.

    @usableFromInline
    func truncationError(of count: Int) -> DatabaseError {
        DatabaseError(.malformed, "truncated data: \(count) bytes expected, \(remaining) available")
    }

    @usableFromInline
    func truncationError(ofElements count: Int) -> DatabaseError {
        DatabaseError(
            .malformed,
            "truncated data: a list of \(count) elements does not fit in \(remaining) " + "bytes")
    }
}

extension ByteReader {
    /// Decodes a whole buffer: `body` must read it to the end.
    public static func decode<Result>(
        _ bytes: Bytes, _ body: (inout ByteReader) throws(DatabaseError) -> Result
    ) throws(DatabaseError) -> Result {
        try bytes.withRawBytes { (buffer) throws(DatabaseError) in
            var reader = ByteReader(buffer)
            let result = try body(&reader)
            try reader.expectEnd()
            return result
        }
    }
}

extension ByteReader {
    /// Reads one byte as the raw value of an enumeration.
    @inlinable
    public mutating func readEnum<E: RawRepresentable>(_: E.Type = E.self) throws(DatabaseError)
        -> E
    where E.RawValue == UInt8 {
        let raw = try readUInt8()
        guard let value = E(rawValue: raw) else {
            throw DatabaseError(.malformed, "\(raw) is not a valid \(E.self)")
        }
        return value
    }
}

extension ByteReader {
    public mutating func readError() throws(DatabaseError) -> DatabaseError? {
        let raw = try readUInt8()
        if raw == 0 { return nil }
        guard let code = ErrorCode(rawValue: raw) else {
            throw DatabaseError(.malformed, "protocol error: unknown error code \(raw)")
        }
        return DatabaseError(code, try readString())
    }
}
