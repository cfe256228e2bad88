import AdminAPI
import AdminHTTP
import BuildInfo
import KVBase

/// An HTTP error response, thrown before an API call reaches its handler.
struct HTTPFailure: Error {
    private(set) var response: AdminResponse

    init(_ error: DatabaseError, status: Int? = nil, fields: [(name: String, value: String)] = []) {
        response = .api(AdminJSON.encode(AdminFailure(error)), status ?? error.code.httpStatus)
        response.fields += fields
    }
}

/// Maps HTTP requests below /api/v1 to calls, and their responses to HTTP statuses.
struct APIRoute: Sendable {
    static let prefix = OpenAPIDocument.basePath + "/"
    private static let documentPath = prefix + "openapi.json"
    private static let operationsPrefix = prefix + "operations/"

    /// The calls of the HTTP API: every admin verb that is not internal. They are derived from the verb catalog at the
    /// first request, on the admin server's thread.
    static let calls = Result {
        try AdminVerb.catalog.filter { !$0.endpoint.isInternal }.map { try PublishedCall($0) }
    }
    private static let document = calls.map {
        AdminJSON.encode(OpenAPIDocument.describing($0, version: BuildInfo.version))
    }

    let call: PublishedCall
    /// The request's body, which is not parsed until the caller is authorized.
    let body: Bytes
    /// The client's idempotency key, which is always nil for calls that only read.
    let idempotencyKey: String?

    /// Returns the OpenAPI document if the request is for its path, and otherwise nil. The document reveals nothing
    /// about the cluster.
    static func document(for request: AdminHTTP.AdminRequest) throws(HTTPFailure) -> AdminResponse?
    {
        guard request.path == documentPath else { return nil }
        try require(["GET", "HEAD"], request)
        return .api(try derived(document), 200)
    }

    init(_ request: AdminHTTP.AdminRequest) throws(HTTPFailure) {
        if request.path.hasPrefix(Self.operationsPrefix) {
            try Self.require(["GET", "HEAD"], request)
            guard let id = UInt32(request.path.dropFirst(Self.operationsPrefix.count)) else {
                throw Self.notFound
            }
            call = try Self.call(named: API.ShowOperation.endpoint.verb)
            body = AdminJSON.encode(API.ShowOperation(operation: id))
        } else {
            call = try Self.call(named: String(request.path.dropFirst(Self.prefix.count)))
            try Self.require(["POST"], request)
            body = request.body
        }
        // Ignoring ?dryRun=true would run the call for real.
        guard !request.hasQuery else {
            throw HTTPFailure(
                DatabaseError(
                    .invalidRequest,
                    "query parameters are not supported; put arguments into the JSON body"))
        }
        idempotencyKey = call.endpoint.effect == .reads ? nil : try Self.idempotencyKey(in: request)
    }

    private static func idempotencyKey(
        in request: AdminHTTP.AdminRequest
    ) throws(HTTPFailure) -> String? {
        guard let key = request.field("Idempotency-Key") else { return nil }
        let max = OpenAPIDocument.idempotencyKeyBytesMax
        guard 1...max ~= key.utf8.count, key.utf8.allSatisfy({ 0x21...0x7E ~= $0 }) else {
            throw HTTPFailure(
                DatabaseError(
                    .invalidRequest,
                    "Idempotency-Key must have 1 to \(max) printable ASCII characters, without spaces"
                ))
        }
        return key
    }

    private static func call(named verb: String) throws(HTTPFailure) -> PublishedCall {
        guard let call = try derived(calls).first(where: { $0.endpoint.verb == verb }) else {
            throw notFound
        }
        return call
    }

    private static var notFound: HTTPFailure {
        HTTPFailure(
            DatabaseError(.invalidRequest, "unknown path; \(documentPath) lists all calls"),
            status: 404)
    }

    private static func derived<Value>(_ result: Result<Value, any Error>) throws(HTTPFailure)
        -> Value
    {
        do { return try result.get() } catch {
            throw HTTPFailure(DatabaseError(.malformed, "cannot derive the API schema: \(error)"))
        }
    }

    private static func require(
        _ methods: [String], _ request: AdminHTTP.AdminRequest
    ) throws(HTTPFailure) {
        guard !methods.contains(request.method) else { return }
        throw HTTPFailure(
            DatabaseError(.invalidRequest, "this path requires the method \(methods[0])"),
            status: 405, fields: [("Allow", methods.joined(separator: ", "))])
    }

    // MARK: Responses

    private struct Failed: Decodable { var code: String }

    private struct Started: Decodable {
        struct Operation: Decodable { var id: UInt32 }
        struct Body: Decodable { var operation: Operation }

        var result: Body
    }

    /// Returns the error code of an admin protocol response, or nil for a success.
    static func errorCode(in json: Bytes) -> ErrorCode? {
        guard let failed: Failed = try? AdminJSON.decode(json) else { return nil }
        return ErrorCode.allCases.first { "\($0)" == failed.code } ?? .unknownOutcome
    }

    func response(_ json: Bytes) -> AdminResponse {
        if let code = Self.errorCode(in: json) {
            // `API.ShowOperation` is refused only for an unknown operation.
            let isMissing =
                code == .refused && call.endpoint.verb == API.ShowOperation.endpoint.verb
            return .api(json, isMissing ? 404 : code.httpStatus)
        }
        guard call.startsOperation, let started: Started = try? AdminJSON.decode(json) else {
            return .api(json, 200)
        }
        var response = AdminResponse.api(json, 202)
        response.fields.append(
            ("Location", "\(Self.operationsPrefix)\(started.result.operation.id)"))
        return response
    }
}

extension AdminResponse {
    fileprivate static func api(_ json: Bytes, _ status: Int) -> AdminResponse {
        var response = AdminResponse(status: status, contentType: "application/json", body: json)
        // Other sites can make a browser send a GET; they must not be able to embed its response.
        response.fields = [
            ("X-Content-Type-Options", "nosniff"), ("Cross-Origin-Resource-Policy", "same-origin"),
            ("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'"),
        ]
        if status == 401 { response.fields.append(("WWW-Authenticate", "Bearer")) }
        if status == 429 || status == 503 { response.fields.append(("Retry-After", "1")) }
        return response
    }
}
