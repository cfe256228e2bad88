// Lists and optionals of values that have a binary encoding.

/// A value with one binary encoding, for frames, logs and files.
public protocol ByteCodable {
    func encode(into writer: inout ByteWriter)
    init(from reader: inout ByteReader) throws(DatabaseError)
}

extension ByteCodable {
    public func encoded() -> Bytes {
        var writer = ByteWriter()
        encode(into: &writer)
        return writer.take()
    }

    /// Decodes a value that must fill all of `bytes`.
    public static func decode(_ bytes: Bytes) throws(DatabaseError) -> Self {
        try ByteReader.decode(bytes, Self.init(from:))
    }
}

extension ByteWriter {
    /// Writes a 4-byte count, then each element.
    @inlinable
    public mutating func write(list: some Collection<some ByteCodable>) {
        write(list: list) { $1.encode(into: &$0) }
    }

    /// Writes a byte that says whether a value follows, then the value.
    @inlinable
    public mutating func write(optional value: (some ByteCodable)?) {
        write(value != nil)
        value?.encode(into: &self)
    }
}

extension ByteReader {
    /// Reads what `write(list:)` wrote. `elementBytesMin` is the smallest encoded size of an element.
    @inlinable
    public mutating func readList<Element: ByteCodable>(
        of _: Element.Type = Element.self, elementBytesMin: Int
    ) throws(DatabaseError) -> [Element] {
        try readList(elementBytesMin: elementBytesMin, Element.init(from:))
    }

    /// Reads what `write(optional:)` wrote.
    @inlinable
    public mutating func readOptional<Value: ByteCodable>(_: Value.Type) throws(DatabaseError)
        -> Value?
    {
        try readBool() ? try Value(from: &self) : nil
    }
}
