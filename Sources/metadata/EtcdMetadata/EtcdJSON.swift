// Decodes the JSON mapping of protocol buffers, as etcd's gateway writes it: 64-bit integers are
// quoted, bytes are base64, and fields that are zero or empty are omitted.

import FoundationEssentials
import KVBase

protocol EtcdMessage: Decodable {
    init(_ json: EtcdJSON) throws
}

extension EtcdMessage {
    init(from decoder: any Decoder) throws {
        try self.init(EtcdJSON(fields: decoder.container(keyedBy: EtcdJSON.Name.self)))
    }

    /// Decodes a message from JSON. Throws `.malformed` if it is invalid.
    init(parsing bytes: Bytes) throws(DatabaseError) {
        do {
            self = try JSONDecoder().decode(Self.self, from: Data(bytes))
        } catch {
            throw error as? DatabaseError ?? EtcdJSON.invalid("not the expected JSON")
        }
    }
}

/// The JSON fields of one message from etcd's gateway.
struct EtcdJSON {
    struct Name: CodingKey, ExpressibleByStringLiteral {
        let stringValue: String
        var intValue: Int? { nil }

        init(stringValue: String) { self.stringValue = stringValue }
        init(stringLiteral: String) { stringValue = stringLiteral }
        init?(intValue: Int) { nil }
    }

    fileprivate let fields: KeyedDecodingContainer<Name>

    static func invalid(_ problem: String) -> DatabaseError {
        DatabaseError(.malformed, "invalid response from etcd: \(problem)")
    }

    func has(_ name: Name) -> Bool { fields.contains(name) }

    func isTrue(_ name: Name) -> Bool {
        (try? fields.decodeIfPresent(Bool.self, forKey: name)) == true
    }

    func string(_ name: Name) -> String? { try? fields.decodeIfPresent(String.self, forKey: name) }

    /// Returns an unsigned integer, which may be quoted. Nil if the field is omitted or has another type.
    func unsigned(_ name: Name) -> UInt64? {
        if let text = string(name) { return UInt64(text) }
        return try? fields.decodeIfPresent(UInt64.self, forKey: name)
    }

    /// Returns an integer field, or 0 if omitted. Throws unless it is in 0...Int64.max, so adding 1 cannot overflow.
    func number(_ name: Name) throws -> UInt64 {
        guard has(name) else { return 0 }
        guard let number = unsigned(name), number <= UInt64(Int64.max) else {
            throw Self.invalid("\(name.stringValue) is out of range")
        }
        return number
    }

    func bytes(_ name: Name) throws -> Bytes {
        let text = try fields.decodeIfPresent(String.self, forKey: name) ?? ""
        guard let bytes = Base64.decode(Bytes(text.utf8)) else {
            throw Self.invalid("\(name.stringValue) is not base64")
        }
        return bytes
    }

    /// Returns a nested message, or nil if the field is omitted or not an object.
    func object(_ name: Name) -> EtcdJSON? {
        guard has(name) else { return nil }
        return (try? fields.nestedContainer(keyedBy: Name.self, forKey: name)).map(EtcdJSON.init)
    }

    func required(_ name: Name) throws -> EtcdJSON {
        guard let json = object(name) else { throw Self.invalid("\(name.stringValue) is missing") }
        return json
    }

    func list<Element>(_ name: Name, _ decode: (EtcdJSON) throws -> Element) throws -> [Element] {
        guard has(name) else { return [] }
        var list = try fields.nestedUnkeyedContainer(forKey: name)
        var elements: [Element] = []
        while !list.isAtEnd {
            elements.append(try decode(EtcdJSON(fields: list.nestedContainer(keyedBy: Name.self))))
        }
        return elements
    }
}
