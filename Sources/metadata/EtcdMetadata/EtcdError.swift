// Classifies etcd's errors by how to retry them. etcd's gateway has one error format for unary calls and one for
// streams, each in two versions, and a proxy or server that refuses a request before the gateway answers in plain text.
// Sources: etcd's api/v3rpc/rpctypes/error.go and embed/serve.go, 3.4 to 3.6.

import HTTPClient
import KVBase

/// A gRPC error.
struct EtcdStatus: EtcdMessage {
    var code: UInt64
    var text: String

    /// Decodes a gRPC error from a gateway response. Throws if the response is not an error.
    init(_ json: EtcdJSON) throws {
        // Streams nest the status. In unary calls, `error` repeats the text or is omitted.
        let status = json.object("error") ?? json
        guard let code = status.unsigned("code") ?? status.unsigned("grpc_code") else {
            throw EtcdJSON.invalid("code is missing")
        }
        self.code = code
        text = status.string("message") ?? "code \(code)"
    }
}

/// The error of one attempt at one etcd endpoint, with the way to retry it.
struct EtcdError: Error, Hashable {
    enum Remedy: Hashable {
        /// Ask the same endpoint again.
        case again
        /// Ask another endpoint, or this one later.
        case elsewhere
        /// Log in again, and retry with the new authentication token.
        case newToken
        /// No retry can succeed, so an operator must act.
        case none
    }

    var remedy: Remedy
    /// The gRPC status code, or 0 if there is none.
    var code: UInt64 = 0
    /// The error message, which names the endpoint.
    var message: String
    /// Whether a login failed because etcd's authentication is not enabled.
    private(set) var isAuthDisabled = false

    static let permissionDenied: UInt64 = 7
    /// Advice that is appended to an error if the endpoint may lack etcd's JSON gateway. etcdctl uses gRPC, so it can
    /// work on such a port although this client cannot.
    static let gatewayAdvice =
        " (if etcd is running, check that this URL serves its JSON gateway: see its options"
        + " enable-grpc-gateway and listen-client-http-urls)"

    /// The gRPC codes for a transient fault of one member: cancelled, unknown, deadline exceeded,
    /// resource exhausted (too many requests), failed precondition (a learner), aborted, internal
    /// and unavailable.
    private static let passing: Set<UInt64> = [1, 2, 4, 8, 9, 10, 13, 14]
    private static let unauthenticated: UInt64 = 16
    /// etcd's error messages for an outdated or missing auth token, which it reports with the code "invalid argument".
    private static let tokenErrors: Set = [
        "etcdserver: revision of auth store is old", "etcdserver: user name is empty",
    ]
    private static let authDisabled = "etcdserver: authentication is not enabled"
    /// etcd's error message when it is out of space. It has the same gRPC code as "too many requests", but lasts until
    /// an operator frees space.
    private static let full = "etcdserver: mvcc: database space exceeded"
    /// etcd's error message for a leader change. The same member is then asked again, because it knows the new leader,
    /// whereas the next endpoint may be the failed one.
    private static let leaderChanged = "etcdserver: leader changed"
    private static let textMax = 200

    /// Creates the error for an attempt that got no HTTP response. It is retried at another endpoint.
    init(_ error: DatabaseError) {
        remedy = .elsewhere
        message = error.message
    }

    /// Creates the error for an HTTP response with a failure status, which may carry a gRPC error or plain text.
    init(_ response: HTTPResponse, from endpoint: String) {
        if let error = try? EtcdStatus(parsing: response.body) {
            self = EtcdError(error, status: response.status, from: endpoint)
            return
        }
        let lines = String(decoding: response.body.prefix(4_096), as: UTF8.self)
            .split(whereSeparator: \.isNewline)
        let text = lines.first.map { ": " + $0.prefix(Self.textMax) } ?? ""
        message = "\(endpoint): HTTP status \(response.status)\(text)"
        if response.status == 404 { message += Self.gatewayAdvice }
        // A refusal by one endpoint's proxy or certificates says nothing about the other endpoints.
        remedy = response.status == 401 ? .newToken : .elsewhere
    }

    init(_ error: EtcdStatus, status: Int, from endpoint: String) {
        let (code, text) = (error.code, error.text)
        self.code = code
        isAuthDisabled = text == Self.authDisabled
        message = "\(endpoint): \(text)"
        remedy =
            if status == 401 || code == Self.unauthenticated || Self.tokenErrors.contains(text) {
                .newToken
            } else if text == Self.leaderChanged {
                .again
            } else {
                Self.passing.contains(code) && text != Self.full ? .elsewhere : .none
            }
    }
}

/// Why a request to etcd failed.
enum EtcdFailure: Error, Hashable, Sendable {
    /// No endpoint gave a final response, so the outcome is unknown.
    case unavailable(String)
    /// Etcd did not execute the request. `code` is the gRPC status code.
    case refused(code: UInt64, String)

    static let notFound: UInt64 = 5
    /// The gRPC code (resource exhausted) with which etcd refuses writes when it is out of space. Other errors with
    /// this code are transient, and are reported as `unavailable`.
    static let full: UInt64 = 8
    /// The gRPC code for a revision that cannot be read: compacted, in the future, or too far back for a watch.
    static let outOfRange: UInt64 = 11

    init(_ error: EtcdError) {
        self =
            error.remedy == .none
            ? .refused(code: error.code, error.message) : .unavailable(error.message)
    }

    var message: String {
        switch self {
        case .unavailable(let message), .refused(_, let message): message
        }
    }
}
