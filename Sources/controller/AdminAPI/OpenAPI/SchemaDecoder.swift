// Derives the schema of a type by recording what its `init(from:)` asks for.

import KVBase

/// A type that supplies its own schema, because it is not decoded from a fixed set of keys.
protocol CustomSchema {
    /// An arbitrary value of the type, so that the enclosing type can finish decoding.
    static var placeholder: Self { get }

    static func schema(in decoder: SchemaDecoder) throws -> Schema
}

final class SchemaDecoder: Decoder {
    let codingPath: [any CodingKey] = []
    let userInfo: [CodingUserInfoKey: Any] = [:]
    /// The names of the enclosing types whose schemas are being derived, outermost first. They are used to detect
    /// recursive types.
    private let ancestors: [String]
    private var properties: [String: Schema.Property] = [:]
    private var optionalKeys: Set<String> = []

    init(ancestors: [String] = []) { self.ancestors = ancestors }

    func schema(of type: (some Decodable).Type) throws -> Schema {
        let name = Self.name(of: type)
        return ancestors.contains(name) ? .reference(name) : try derive(type).schema
    }

    private func derive<Value: Decodable>(
        _ type: Value.Type
    ) throws -> (placeholder: Value, schema: Schema) {
        if let custom = type as? any CustomSchema.Type, let value = custom.placeholder as? Value {
            return (value, try custom.schema(in: self))
        }
        if let integer = type as? any FixedWidthInteger.Type {
            let (zero, schema) = Self.derive(integer: integer)
            if let value = zero as? Value { return (value, schema) }
        }
        let name = Self.name(of: type)
        let decoder = SchemaDecoder(ancestors: ancestors + [name])
        let value = try Value(from: decoder)
        return (value, .object(name: name, decoder.properties))
    }

    private static func derive<Value: FixedWidthInteger>(integer: Value.Type) -> (Any, Schema) {
        (Value.zero, .integer(min: Int64(clamping: Value.min), max: UInt64(clamping: Value.max)))
    }

    /// Returns a type's unique schema name, which includes enclosing types and generic arguments.
    private static func name(of type: Any.Type) -> String {
        String(reflecting: type).split { !$0.isLetter && !$0.isNumber }
            .filter { !["AdminAPI", "API", "Swift"].contains($0) }.joined(separator: ".")
    }

    private var unsupported: DatabaseError {
        DatabaseError(
            .malformed,
            "internal error: cannot generate the API schema: "
                + "\(ancestors.joined(separator: " > ")) must conform to CustomSchema")
    }

    func container<Key: CodingKey>(keyedBy type: Key.Type) -> KeyedDecodingContainer<Key> {
        KeyedDecodingContainer(Recorder<Key>(decoder: self))
    }

    func unkeyedContainer() throws -> any UnkeyedDecodingContainer { throw unsupported }
    func singleValueContainer() throws -> any SingleValueDecodingContainer { throw unsupported }

    private struct Recorder<Key: CodingKey>: KeyedDecodingContainerProtocol {
        let decoder: SchemaDecoder
        let codingPath: [any CodingKey] = []
        let allKeys: [Key] = []

        func contains(_ key: Key) -> Bool { true }

        /// Records the key as optional, since only `decodeIfPresent` calls this. Returns false, so that the value is
        /// decoded and its schema recorded.
        func decodeNil(forKey key: Key) -> Bool {
            decoder.optionalKeys.insert(key.stringValue)
            return false
        }

        func decode<Value: Decodable>(_ type: Value.Type, forKey key: Key) throws -> Value {
            let (value, schema) = try decoder.derive(type)
            decoder.properties[key.stringValue] = Schema.Property(
                schema: schema, isRequired: !decoder.optionalKeys.contains(key.stringValue))
            return value
        }

        func nestedContainer<Nested: CodingKey>(
            keyedBy type: Nested.Type, forKey key: Key
        ) throws -> KeyedDecodingContainer<Nested> { throw decoder.unsupported }

        func nestedUnkeyedContainer(forKey key: Key) throws -> any UnkeyedDecodingContainer {
            throw decoder.unsupported
        }

        func superDecoder() throws -> any Decoder { throw decoder.unsupported }
        func superDecoder(forKey key: Key) throws -> any Decoder { throw decoder.unsupported }
    }
}

extension Bool: CustomSchema {
    static var placeholder: Self { false }
    static func schema(in decoder: SchemaDecoder) -> Schema { .boolean }
}

extension Double: CustomSchema {
    static var placeholder: Self { 0 }
    static func schema(in decoder: SchemaDecoder) -> Schema { .number }
}

extension String: CustomSchema {
    static var placeholder: Self { "" }
    static func schema(in decoder: SchemaDecoder) -> Schema { .string }
}

extension JSONValue: CustomSchema {
    static var placeholder: Self { .null }
    static func schema(in decoder: SchemaDecoder) -> Schema { .anything }
}

extension Array: CustomSchema where Element: Decodable {
    static var placeholder: Self { [] }
    static func schema(in decoder: SchemaDecoder) throws -> Schema {
        .array(try decoder.schema(of: Element.self))
    }
}

extension Dictionary: CustomSchema where Key == String, Value: Decodable {
    static var placeholder: Self { [:] }
    static func schema(in decoder: SchemaDecoder) throws -> Schema {
        .map(try decoder.schema(of: Value.self))
    }
}

extension Optional: CustomSchema where Wrapped: Decodable {
    static var placeholder: Self { nil }
    static func schema(in decoder: SchemaDecoder) throws -> Schema {
        .nullable(try decoder.schema(of: Wrapped.self))
    }
}

extension Nullable: CustomSchema where Value: Decodable {
    static var placeholder: Self { Nullable(nil) }
    static func schema(in decoder: SchemaDecoder) throws -> Schema {
        .nullable(try decoder.schema(of: Value.self))
    }
}

extension TableShards: CustomSchema {
    static var placeholder: Self { .count(0) }
    static func schema(in decoder: SchemaDecoder) throws -> Schema {
        .either(try decoder.schema(of: Int.self), try decoder.schema(of: [ShardView].self))
    }
}
