// What an endpoint's error asks for. etcd's gateway has one form for calls with a single answer and
// one for streams, each in two versions, and whatever refuses a request before it gets there
// answers in plain text. Sources: etcd's api/v3rpc/rpctypes/error.go and embed/serve.go, 3.4 to
// 3.6.

import HTTPClient
import KVBase

/// A gRPC error.
struct EtcdStatus: EtcdMessage {
    var code: UInt64
    var text: String

    /// Throws if the message is not an error.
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

struct EtcdError: Error, Hashable {
    enum Remedy: Hashable {
        /// Ask the same endpoint again.
        case again
        /// Ask another one, or this one later.
        case elsewhere
        /// Ask again with a new token.
        case newToken
        /// None will: an operator has to see to it.
        case none
    }

    var remedy: Remedy
    /// gRPC's; 0 when there is none.
    var code: UInt64 = 0
    /// With the endpoint.
    var message: String
    /// The response to a login before `etcdctl auth enable`.
    private(set) var isAuthDisabled = false

    static let permissionDenied: UInt64 = 7
    /// etcdctl uses gRPC, so it can succeed where the gateway is missing.
    static let gatewayAdvice =
        " (if etcd is running, check that this URL serves its JSON gateway: see its options"
        + " enable-grpc-gateway and listen-client-http-urls)"

    /// gRPC codes that speak of one member at one time: cancelled (it stops), unknown, deadline
    /// exceeded, resource exhausted (too many requests), failed precondition (a learner), aborted,
    /// internal, unavailable.
    private static let passing: Set<UInt64> = [1, 2, 4, 8, 9, 10, 13, 14]
    private static let unauthenticated: UInt64 = 16
    /// These come as invalid arguments: the token is outdated, or missing.
    private static let tokenErrors: Set = [
        "etcdserver: revision of auth store is old", "etcdserver: user name is empty",
    ]
    private static let authDisabled = "etcdserver: authentication is not enabled"
    /// Comes as an exhausted resource, as too many requests do, and lasts until an operator has made room.
    private static let full = "etcdserver: mvcc: database space exceeded"
    /// This member knows the new one; the next endpoint may be the one that is gone.
    private static let leaderChanged = "etcdserver: leader changed"
    private static let textMax = 200

    /// No answer at all.
    init(_ error: DatabaseError) {
        remedy = .elsewhere
        message = error.message
    }

    /// An answer that is no success.
    init(_ answer: HTTPResponse, from endpoint: String) {
        if let error = try? EtcdStatus(parsing: answer.body) {
            self = EtcdError(error, status: answer.status, from: endpoint)
            return
        }
        let lines = String(decoding: answer.body.prefix(4_096), as: UTF8.self)
            .split(whereSeparator: \.isNewline)
        let text = lines.first.map { ": " + $0.prefix(Self.textMax) } ?? ""
        message = "\(endpoint): HTTP status \(answer.status)\(text)"
        if answer.status == 404 { message += Self.gatewayAdvice }
        // What stands before one endpoint (a proxy, a member with other certificates) says nothing about the others.
        remedy = answer.status == 401 ? .newToken : .elsewhere
    }

    /// `status` is the HTTP status.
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

/// Why a request has no answer.
enum EtcdFailure: Error, Hashable, Sendable {
    /// No endpoint answered, or only with "try again": whether it was carried out is not known.
    case unavailable(String)
    /// Not carried out. The code is gRPC's.
    case refused(code: UInt64, String)

    static let notFound: UInt64 = 5
    /// Etcd has no room for what is to be stored; whatever else has this code passes.
    static let full: UInt64 = 8
    /// A revision that cannot be read: compacted, in the future, or too far back for a watch.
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
