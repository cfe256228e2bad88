// The arguments of a call, each with its size limit.

import KVBase

public struct RequestSchema: Sendable {
    let schema: Schema

    /// Derives the schema of a request type's arguments. Throws if that fails, or if an argument has no size limit.
    public init(_ type: (some APIRequest).Type) throws {
        schema = try SchemaDecoder().schema(of: type).limited(by: nil, "", in: type.endpoint.verb)
    }

    /// Throws if an argument exceeds its size limit. Values of the wrong type are ignored here, and rejected later when
    /// the request is decoded.
    public func checkLimits(of arguments: any Decoder) throws(DatabaseError) {
        try schema.check(arguments, within: nil, "", depth: 0)
    }
}

private struct MemberName: CodingKey {
    let stringValue: String
    var intValue: Int? { nil }

    init(stringValue: String) { self.stringValue = stringValue }
    init?(intValue: Int) { nil }
}

extension Schema {
    /// Returns this schema with each nested property's `ArgumentLimit` for the API call `verb` attached. Throws if a
    /// string or list has no limit. `name` and `limit` belong to the property that this schema describes.
    fileprivate func limited(by limit: ArgumentLimit?, _ name: String, in verb: String)
        throws(DatabaseError) -> Schema
    {
        func require(_ isLimited: Bool) throws(DatabaseError) {
            guard !isLimited else { return }
            throw DatabaseError(
                .malformed,
                "internal error: the argument \(name) of \(verb) has no entry in ArgumentLimit that fits its type"
            )
        }
        switch self {
        // The range of a number is that of its type.
        case .boolean, .number, .integer: break
        case .string: try require(limit?.bytes != nil)
        case .anything: try require(limit?.bytes != nil && limit?.items != nil)
        case .nullable(let value): return .nullable(try value.limited(by: limit, name, in: verb))
        case .array(let element):
            try require(limit?.items != nil)
            return .array(try element.limited(by: limit, name, in: verb))
        case .object(let type, var properties):
            for (name, property) in properties {
                let own = ArgumentLimit.of(name, in: verb)
                properties[name] = Property(
                    schema: try property.schema.limited(by: own, name, in: verb),
                    isRequired: property.isRequired, limit: own)
            }
            return .object(name: type, properties)
        // No request has these, so `check` does not handle them.
        case .either, .map, .reference: try require(false)
        }
        return self
    }

    /// Throws if `value` exceeds its limit. A list's length is checked before any element is read.
    fileprivate func check(
        _ value: any Decoder, within limit: ArgumentLimit?, _ name: String, depth: Int
    ) throws(DatabaseError) {
        func require(_ count: Int, atMost max: Int?, _ unit: String) throws(DatabaseError) {
            guard let max, count > max else { return }
            throw DatabaseError(
                .tooLarge,
                "the argument \(name) is too large: it has \(count) \(unit), and the limit is \(max)"
            )
        }
        switch self {
        case .boolean, .number, .integer, .either, .map, .reference: break
        case .nullable(let schema): try schema.check(value, within: limit, name, depth: depth)
        case .string:
            let text = try? value.singleValueContainer().decode(String.self)
            try require(text?.utf8.count ?? 0, atMost: limit?.bytes, "bytes")
        case .array(let schema):
            guard var elements = try? value.unkeyedContainer() else { return }
            try require(elements.count ?? 0, atMost: limit?.items, "elements")
            while !elements.isAtEnd, let element = try? elements.superDecoder() {
                try schema.check(element, within: limit, name, depth: depth + 1)
            }
        case .object(_, let properties):
            guard let members = try? value.container(keyedBy: MemberName.self) else { return }
            for (member, property) in properties.sorted(by: { $0.key < $1.key }) {
                let key = MemberName(stringValue: member)
                guard members.contains(key), let nested = try? members.superDecoder(forKey: key)
                else { continue }
                try property.schema.check(
                    nested, within: property.limit, name.isEmpty ? member : "\(name).\(member)",
                    depth: depth + 1)
            }
        case .anything:
            guard depth <= Self.depthMax else {
                throw DatabaseError(.invalidRequest, "the argument \(name) is nested too deeply")
            }
            guard let members = try? value.container(keyedBy: MemberName.self) else {
                try Schema.string.check(value, within: limit, name, depth: depth)
                return try Schema.array(.anything).check(value, within: limit, name, depth: depth)
            }
            let keys = members.allKeys
            try require(keys.count, atMost: limit?.items, "members")
            for key in keys {
                guard let nested = try? members.superDecoder(forKey: key) else { continue }
                try check(nested, within: limit, name, depth: depth + 1)
            }
        }
    }
}
