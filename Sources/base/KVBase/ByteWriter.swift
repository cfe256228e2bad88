/// Appends to a buffer that it owns. All integers are little-endian; lengths are 4 bytes.
public struct ByteWriter: Sendable {
    @usableFromInline var written: Bytes = []
    @inlinable public var bytes: Bytes { written }

    public init() {}
    public init(reserving capacity: Int) { written.reserveCapacity(capacity) }
    /// Continues writing after `bytes`.
    public init(continuing bytes: consuming Bytes) { written = bytes }

    @inlinable public var count: Int { written.count }

    @inlinable
    public mutating func write(_ value: UInt8) { written.append(value) }
    public mutating func write(_ value: Bool) { written.append(value ? 1 : 0) }
    public mutating func write(_ value: UInt16) { writeRaw(bytesOf: value.littleEndian) }
    public mutating func write(_ value: UInt32) { writeRaw(bytesOf: value.littleEndian) }
    public mutating func write(_ value: UInt64) { writeRaw(bytesOf: value.littleEndian) }
    @inlinable
    public mutating func write(_ value: some IntegerIdentity) {
        writeRaw(bytesOf: value.rawValue.littleEndian)
    }

    public mutating func write(_ value: Sequencer) {
        writeRaw(
            bytesOf: (
                value.time.littleEndian, value.counter.littleEndian,
                value.node.rawValue.littleEndian
            ))
    }

    /// Writes a 4-byte length, then the bytes.
    public mutating func write(_ value: UnsafeRawBufferPointer) {
        write(UInt32(value.count))
        written.append(contentsOf: value)
    }

    public mutating func write(_ value: Bytes) {
        write(UInt32(value.count))
        written.append(contentsOf: value)
    }

    public mutating func write(_ value: String) {
        var copy = value
        copy.withUTF8 { write(UnsafeRawBufferPointer($0)) }
    }

    public mutating func write(_ value: Bytes?) {
        write(value != nil)
        if let value { write(value) }
    }

    /// Writes a 4-byte count, then each element.
    @inlinable
    public mutating func write<Element>(
        list: some Collection<Element>, _ body: (inout ByteWriter, Element) -> Void
    ) {
        write(UInt32(list.count))
        for element in list { body(&self, element) }
    }

    /// Writes a varint: seven bits per byte, lowest first, with the top bit set if more bytes
    /// follow.
    @inlinable
    public mutating func write(short number: UInt64) {
        var rest = number
        while rest >= 0x80 {
            write(UInt8(truncatingIfNeeded: rest) | 0x80)
            rest >>= 7
        }
        write(UInt8(rest))
    }

    /// Writes bytes without a length prefix.
    public mutating func writeRaw(_ value: UnsafeRawBufferPointer) {
        written.append(contentsOf: value)
    }

    public mutating func writeRaw(_ value: Bytes) { written.append(contentsOf: value) }

    /// Writes the in-memory bytes of an integer, or of a tuple of integers without padding. That is much cheaper than
    /// writing a tuple's integers one by one. They must already be little-endian.
    @inlinable
    public mutating func writeRaw(bytesOf value: some BitwiseCopyable) {
        withUnsafeBytes(of: value) { written.append(contentsOf: $0) }
    }

    /// Overwrites four bytes that were written before, for lengths and checksums known only later.
    public mutating func patch(_ value: UInt32, at offset: Int) {
        precondition(offset + 4 <= written.count)
        written.withUnsafeMutableBytes {
            $0.storeBytes(of: value.littleEndian, toByteOffset: offset, as: UInt32.self)
        }
    }

    /// Empties the buffer and keeps its capacity.
    public mutating func removeAll() { written.removeAll(keepingCapacity: true) }

    /// Removes and returns the bytes from `offset` on.
    public mutating func take(from offset: Int) -> Bytes {
        defer { written.removeLast(written.count - offset) }
        return Bytes(written[offset...])
    }

    /// Returns the buffer, and starts an empty one.
    public mutating func take() -> Bytes {
        var out: Bytes = []
        swap(&out, &written)
        return out
    }
}

extension ByteWriter {
    /// Writes 0 for success, or else the error's code and message.
    public mutating func write(_ error: DatabaseError?) {
        write(error?.code.rawValue ?? 0)
        if let error { write(error.message) }
    }
}
