// Decodes responses from controllers of any release.

import AdminAPI

extension JSONValue {
    /// Decodes a response. A field that is absent or null, as from an older controller, becomes nil,
    /// zero, false or empty. Unknown fields are ignored. A value of the wrong type is an error.
    public func decoded<Value: Decodable>(as type: Value.Type = Value.self) throws(ClientError)
        -> Value
    {
        do {
            return try ResponseDecoder(value: self).decode(type)
        } catch {
            throw ClientError(.malformed, "cannot decode the controller's response: \(error)")
        }
    }
}

private struct TypeMismatch: Error, CustomStringConvertible {
    let expected: String
    /// The path of the invalid field. It is filled in while the error propagates, so that successful decoding tracks no
    /// path.
    var path = ""

    var description: String { "result\(path) is not of type \(expected)" }
}

private struct ResponseDecoder: Decoder, SingleValueDecodingContainer {
    let value: JSONValue

    var codingPath: [any CodingKey] { [] }
    var userInfo: [CodingUserInfoKey: Any] { [:] }

    func container<Key>(keyedBy type: Key.Type) throws -> KeyedDecodingContainer<Key> {
        switch value {
        case .object, .null: KeyedDecodingContainer(Fields(values: value.fields))
        default: throw TypeMismatch(expected: "object")
        }
    }

    func unkeyedContainer() throws -> any UnkeyedDecodingContainer {
        switch value {
        case .array, .null: Elements(values: value.elements)
        default: throw TypeMismatch(expected: "array")
        }
    }

    func singleValueContainer() -> any SingleValueDecodingContainer { self }

    func decodeNil() -> Bool { if case .null = value { true } else { false } }
    func decode(_ type: Bool.Type) throws -> Bool { try scalar(value.bool, absent: false) }
    func decode(_ type: String.Type) throws -> String { try scalar(value.string, absent: "") }
    func decode(_ type: Double.Type) throws -> Double { try scalar(value.number, absent: 0) }
    func decode(_ type: Float.Type) throws -> Float { Float(try decode(Double.self)) }
    func decode(_ type: Int.Type) throws -> Int { try integer() }
    func decode(_ type: Int8.Type) throws -> Int8 { try integer() }
    func decode(_ type: Int16.Type) throws -> Int16 { try integer() }
    func decode(_ type: Int32.Type) throws -> Int32 { try integer() }
    func decode(_ type: Int64.Type) throws -> Int64 { try integer() }
    func decode(_ type: UInt.Type) throws -> UInt { try integer() }
    func decode(_ type: UInt8.Type) throws -> UInt8 { try integer() }
    func decode(_ type: UInt16.Type) throws -> UInt16 { try integer() }
    func decode(_ type: UInt32.Type) throws -> UInt32 { try integer() }
    func decode(_ type: UInt64.Type) throws -> UInt64 { try integer() }

    func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
        if type == JSONValue.self, let document = value as? Value { return document }
        return try Value(from: self)
    }

    private func integer<Value: FixedWidthInteger>() throws -> Value {
        if case .unsigned(let large) = value { return try scalar(Value(exactly: large), absent: 0) }
        return try scalar(value.int.flatMap { Value(exactly: $0) }, absent: 0)
    }

    private func scalar<Value>(_ found: Value?, absent: Value) throws -> Value {
        if let found { return found }
        guard decodeNil() else { throw TypeMismatch(expected: "\(Value.self)") }
        return absent
    }
}

private struct Fields<Key: CodingKey>: KeyedDecodingContainerProtocol {
    let values: [String: JSONValue]

    var codingPath: [any CodingKey] { [] }
    var allKeys: [Key] { values.keys.compactMap { Key(stringValue: $0) } }

    func contains(_ key: Key) -> Bool { values[key.stringValue] != nil }
    func decodeNil(forKey key: Key) -> Bool { field(key).decodeNil() }

    func decode<Value: Decodable>(_ type: Value.Type, forKey key: Key) throws -> Value {
        do {
            return try field(key).decode(type)
        } catch var mismatch as TypeMismatch {
            mismatch.path = ".\(key.stringValue)\(mismatch.path)"
            throw mismatch
        }
    }

    func nestedContainer<Nested>(keyedBy type: Nested.Type, forKey key: Key) throws
        -> KeyedDecodingContainer<Nested>
    {
        try field(key).container(keyedBy: type)
    }

    func nestedUnkeyedContainer(forKey key: Key) throws -> any UnkeyedDecodingContainer {
        try field(key).unkeyedContainer()
    }

    func superDecoder() -> any Decoder { ResponseDecoder(value: values["super"] ?? .null) }
    func superDecoder(forKey key: Key) -> any Decoder { field(key) }

    private func field(_ key: Key) -> ResponseDecoder {
        ResponseDecoder(value: values[key.stringValue] ?? .null)
    }
}

private struct Elements: UnkeyedDecodingContainer {
    let values: [JSONValue]
    var currentIndex = 0

    var codingPath: [any CodingKey] { [] }
    var count: Int? { values.count }
    var isAtEnd: Bool { currentIndex >= values.count }

    mutating func decodeNil() -> Bool {
        guard !isAtEnd, case .null = values[currentIndex] else { return false }
        currentIndex += 1
        return true
    }

    mutating func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
        try next().decode(type)
    }

    mutating func nestedContainer<Nested>(keyedBy type: Nested.Type) throws
        -> KeyedDecodingContainer<Nested>
    {
        try next().container(keyedBy: type)
    }

    mutating func nestedUnkeyedContainer() throws -> any UnkeyedDecodingContainer {
        try next().unkeyedContainer()
    }

    mutating func superDecoder() throws -> any Decoder { try next() }

    private mutating func next() throws -> ResponseDecoder {
        guard !isAtEnd else { throw TypeMismatch(expected: "array of more than \(values.count)") }
        currentIndex += 1
        return ResponseDecoder(value: values[currentIndex - 1])
    }
}
