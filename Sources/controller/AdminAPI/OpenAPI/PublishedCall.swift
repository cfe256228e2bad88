// A call as the HTTP API offers it.

import KVBase

public struct PublishedCall: Sendable {
    public let endpoint: Endpoint
    let request: Schema
    let response: Schema
    /// The schema of the response to a dry run, or nil if the call has no dry run.
    let plan: Schema?

    /// Derives the call's schemas from its request type. Throws if that fails, or if an argument has no size limit.
    public init<Request: APIRequest>(_ type: Request.Type) throws {
        endpoint = type.endpoint
        response = try SchemaDecoder().schema(of: Request.Response.self)
        plan = try (type as? any PlannableRequest.Type)?.planSchema()
        var arguments = try RequestSchema(type).schema.properties
        if plan != nil {
            arguments["dryRun"] = Schema.Property(schema: .boolean, isRequired: false)
        }
        request = .object(name: endpoint.verb, arguments)
    }

    /// Whether the response may name an operation that continues in the background.
    public var startsOperation: Bool {
        endpoint.effect != .reads
            && response.properties["operation"]?.schema.properties["id"] != nil
    }

    /// Parses and validates a request body.
    public func arguments(in body: Bytes) throws(DatabaseError) -> JSONValue {
        guard let arguments = JSONValue(parsing: body) else {
            throw DatabaseError(
                .invalidRequest, "the request body is not valid JSON; send {} for no arguments")
        }
        try request.validate(arguments)
        // Parsers disagree on which duplicate counts, so `"dryRun": false, "dryRun": true` has no safe meaning.
        guard arguments.memberCount == Self.memberCount(in: body) else {
            throw DatabaseError(.invalidRequest, "the request body has a duplicate JSON key")
        }
        return arguments
    }

    /// Returns the number of object members in valid JSON text, including duplicates, by counting the colons outside
    /// strings.
    private static func memberCount(in json: Bytes) -> Int {
        var (count, isInString, isEscaped) = (0, false, false)
        for byte in json {
            switch byte {
            case _ where isEscaped: isEscaped = false
            case UInt8(ascii: "\\"): isEscaped = true
            case UInt8(ascii: "\""): isInString.toggle()
            case UInt8(ascii: ":") where !isInString: count += 1
            default: break
            }
        }
        return count
    }
}

extension JSONValue {
    /// The number of members in all objects, at any depth.
    fileprivate var memberCount: Int {
        switch self {
        case .object(let members): members.values.reduce(members.count) { $0 + $1.memberCount }
        case .array(let elements): elements.reduce(0) { $0 + $1.memberCount }
        default: 0
        }
    }
}

extension PlannableRequest {
    fileprivate static func planSchema() throws -> Schema {
        try SchemaDecoder().schema(of: Plan.self)
    }
}

extension ErrorCode {
    public var httpStatus: Int {
        switch self {
        case .invalidRequest: 400
        case .unauthenticated: 401
        case .tableNotFound: 404
        case .refused, .tableExists, .conditionFailed, .wrongKind, .isTable, .hasPages: 409
        case .tooLarge: 413
        case .overloaded: 429
        case .storageFailed, .malformed: 500
        case .notLeader, .unavailable, .deadlineExceeded, .staleEpoch, .fenced: 503
        case .unknownOutcome: 504
        }
    }
}
