// The JSON shape of a request or response type. One value both documents and validates a request.

import KVBase

indirect enum Schema: Equatable, Sendable {
    struct Property: Equatable, Sendable {
        var schema: Schema
        var isRequired: Bool
        /// The size limit. It is set only in requests, where `RequestSchema` enforces it.
        var limit: ArgumentLimit?
    }

    case anything, boolean, number, string
    case integer(min: Int64, max: UInt64)
    case nullable(Schema)
    case either(Schema, Schema)
    case array(Schema)
    case map(Schema)
    case object(name: String, [String: Property])
    /// A reference to the enclosing object of this name, in a recursive type.
    case reference(String)

    var properties: [String: Property] {
        if case .object(_, let properties) = self { properties } else { [:] }
    }

    // MARK: Validation

    /// The nesting limit of free-form arguments, far below the depth at which `JSONEncoder` fails.
    static let depthMax = 32

    /// Throws unless `value` matches the schema. Unlike decoding, it rejects an unknown or null
    /// argument, because ignoring one would change what a call does.
    func validate(_ value: JSONValue, at path: [String] = []) throws(DatabaseError) {
        func invalid(_ path: [String], _ problem: String) -> DatabaseError {
            let name = path.joined(separator: ".").prefix(128)
            return DatabaseError(
                .invalidRequest,
                "\(path.isEmpty ? "the request body" : "the argument \(name)") \(problem)")
        }
        guard path.count <= Self.depthMax else { throw invalid(path, "is nested too deeply") }
        switch (self, value) {
        case (.boolean, .bool), (.string, .string), (.nullable, .null): break
        case (.number, _) where value.number != nil: break
        case (.integer(let min, let max), .integer(let number))
        where number >= min && UInt64(clamping: number) <= max:
            break
        case (.integer(_, let max), .unsigned(let number)) where number <= max: break
        case (.nullable(let schema), _): try schema.validate(value, at: path)
        case (.either(let first, let second), _):
            do { try first.validate(value, at: path) } catch {
                try second.validate(value, at: path)
            }
        case (.anything, .array): try Schema.array(.anything).validate(value, at: path)
        case (.anything, .object): try Schema.map(.anything).validate(value, at: path)
        case (.anything, _): break
        case (.array(let schema), .array(let elements)):
            for (index, element) in elements.enumerated() {
                try schema.validate(element, at: path + ["\(index)"])
            }
        case (.map(let schema), .object(let fields)):
            for (name, field) in fields { try schema.validate(field, at: path + [name]) }
        case (.object(_, let properties), .object(let fields)):
            if let unknown = fields.keys.filter({ properties[$0] == nil }).min() {
                let known = properties.keys.sorted().joined(separator: ", ")
                throw invalid(
                    path + [unknown],
                    "is unknown; valid arguments: \(known.isEmpty ? "none" : known)")
            }
            for (name, property) in properties.sorted(by: { $0.key < $1.key }) {
                if let field = fields[name] {
                    try property.schema.validate(field, at: path + [name])
                } else if property.isRequired {
                    throw invalid(path + [name], "is missing")
                }
            }
        default: throw invalid(path, "must be \(expectation)")
        }
    }

    private var expectation: String {
        switch self {
        case .boolean: "true or false"
        case .number: "a number"
        case .string: "a string"
        case .integer(let min, let max): "an integer from \(min) to \(max)"
        case .array: "an array"
        default: "an object"
        }
    }

    // MARK: JSON Schema

    /// Returns the JSON Schema. In a request, objects are inlined and allow no additional fields. In a response, they
    /// are added to `components` and referenced, and allow additional fields.
    func json(isRequest: Bool, limit: ArgumentLimit? = nil, components: inout [String: JSONValue])
        -> JSONValue
    {
        func nested(_ schema: Schema, _ own: ArgumentLimit? = nil) -> JSONValue {
            schema.json(isRequest: isRequest, limit: own ?? limit, components: &components)
        }
        func bounded(_ schema: [String: JSONValue], _ bounds: [String: Int?]) -> JSONValue {
            .object(
                schema.merging(bounds.compactMapValues { $0.map { .integer(Int64($0)) } }) { $1 })
        }
        switch self {
        case .anything:
            return bounded(
                [:],
                [
                    "maxLength": limit?.bytes, "maxItems": limit?.items,
                    "maxProperties": limit?.items,
                ])
        case .boolean: return ["type": "boolean"]
        case .number: return ["type": "number"]
        case .string: return bounded(["type": "string"], ["maxLength": limit?.bytes])
        case .integer(let min, let max):
            return ["type": "integer", "minimum": .integer(min), "maximum": .unsigned(max)]
        case .nullable(let schema): return ["anyOf": [nested(schema), ["type": "null"]]]
        case .either(let first, let second): return ["anyOf": [nested(first), nested(second)]]
        case .array(let schema):
            return bounded(["type": "array", "items": nested(schema)], ["maxItems": limit?.items])
        case .map(let schema): return ["type": "object", "additionalProperties": nested(schema)]
        case .reference(let name): return ["$ref": .string("#/components/schemas/\(name)")]
        case .object(let name, let properties):
            let required = properties.filter(\.value.isRequired).keys.sorted()
            let object: JSONValue = [
                "type": "object",
                "properties": .object(properties.mapValues { nested($0.schema, $0.limit) }),
                "required": .array(required.map(JSONValue.string)),
                "additionalProperties": .bool(!isRequest),
            ]
            if isRequest { return object }
            components[name] = object
            return nested(.reference(name))
        }
    }
}
