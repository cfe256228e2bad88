// A call as the HTTP API offers it.

import KVBase

public struct PublishedCall: Sendable {
    public let endpoint: Endpoint
    let request: Schema
    let response: Schema
    /// The response to a dry run; nil if the call has none.
    let plan: Schema?

    /// Throws if the schema of one of its types cannot be derived.
    public init<Request: APIRequest>(_ type: Request.Type) throws {
        endpoint = type.endpoint
        response = try SchemaDecoder().schema(of: Request.Response.self)
        plan = try (type as? any PlannableRequest.Type)?.planSchema()
        var arguments = try SchemaDecoder().schema(of: type).properties
        if plan != nil {
            arguments["dryRun"] = Schema.Property(schema: .boolean, isRequired: false)
        }
        request = .object(name: endpoint.verb, arguments)
    }

    /// Its response may name an operation that continues in the background.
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
        return arguments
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
        case .refused, .tableExists, .conditionFailed, .wrongKind, .isTable: 409
        case .tooLarge: 413
        case .overloaded: 429
        case .storageFailed, .malformed: 500
        case .notLeader, .unavailable, .deadlineExceeded, .staleEpoch, .fenced: 503
        case .unknownOutcome: 504
        }
    }
}
