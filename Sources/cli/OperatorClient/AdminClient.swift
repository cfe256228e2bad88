// Typed calls of the admin API.

@_exported import AdminAPI

/// A response, decoded and as it was received. The fields of `body` can be read directly.
@dynamicMemberLookup
public struct APIReply<Body: Decodable> {
    public let body: Body
    /// The response as received, for JSON output. It includes fields that only a newer controller knows.
    public let json: JSONValue

    public init(_ json: JSONValue) throws(ClientError) {
        body = try json.decoded()
        self.json = json
    }

    private init(body: Body, json: JSONValue) {
        self.body = body
        self.json = json
    }

    public subscript<Field>(dynamicMember field: KeyPath<Body, Field>) -> Field {
        body[keyPath: field]
    }

    /// Returns each element of the array `list`, decoded and as raw JSON. `key` is that array's field name in JSON.
    public func elements<Element>(_ list: KeyPath<Body, [Element]>, _ key: String) -> [APIReply<
        Element
    >] {
        zip(body[keyPath: list], json[key].elements).map { APIReply<Element>(body: $0, json: $1) }
    }
}

extension APIReply where Body == StartedView {
    /// The operation that the request started, both decoded and as JSON; nil if the response names none.
    public var started: APIReply<OperationView>? {
        body.operation.map { APIReply<OperationView>(body: $0, json: json["operation"]) }
    }
}

/// A way to send admin requests: to one controller, or to whichever is active.
public protocol AdminClient {
    func call(_ verb: String, _ arguments: JSONValue, deadline: Deadline) throws(ClientError)
        -> JSONValue
}

extension AdminClient {
    @discardableResult
    public func call<Request: APIRequest>(_ request: Request, deadline: Deadline)
        throws(ClientError) -> APIReply<Request.Response>
    {
        try APIReply(document(request, deadline: deadline))
    }

    /// Sends `request` as a dry run.
    public func plan<Request: PlannableRequest>(_ request: Request, deadline: Deadline)
        throws(ClientError) -> APIReply<Request.Plan>
    {
        var arguments = request.arguments
        arguments["dryRun"] = true
        return try APIReply(call(Request.endpoint.verb, .object(arguments), deadline: deadline))
    }

    /// Sends `request` and returns the response as undecoded JSON, for callers that only print or store it.
    public func document<Request: APIRequest>(_ request: Request, deadline: Deadline)
        throws(ClientError) -> JSONValue
    {
        try call(Request.endpoint.verb, .object(request.arguments), deadline: deadline)
    }
}

extension ControllerClient: AdminClient {}
extension ControllerConnection: AdminClient {}
