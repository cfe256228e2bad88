// The catalog of admin calls: each request type of `AdminAPI` with its handler.

import AdminAPI
import KVBase
import SecurityCore

struct AdminVerb {
    /// A decoded request, ready to be audited and run.
    struct Prepared {
        let request: (any APIRequest)?
        let run: (ControllerServer, AdminCall) throws(DatabaseError) -> Void
    }

    static var all: [AdminVerb] { cluster + events + data + security + apiTokens }

    let endpoint: Endpoint
    let requestType: (any APIRequest.Type)?
    let prepare: (_ arguments: JSONValue) throws(DatabaseError) -> Prepared

    var name: String { endpoint.verb }
    var role: OperatorRole { endpoint.role }
    var effect: Endpoint.Effect { endpoint.effect }

    init<Request: APIRequest>(
        _ type: Request.Type,
        _ handler: @escaping (ControllerServer) -> (APICall<Request>) throws(DatabaseError) -> Void
    ) {
        endpoint = type.endpoint
        requestType = type
        prepare = { (arguments) throws(DatabaseError) in
            let request = try Request(arguments: arguments)
            return Prepared(request: request) { (server, context) throws(DatabaseError) in
                try handler(server)(APICall(request: request, context: context))
            }
        }
    }

    init(
        _ name: String, _ role: OperatorRole, _ effect: Endpoint.Effect, isForAll: Bool = false,
        _ handler: @escaping (ControllerServer) -> (AdminCall) throws(DatabaseError) -> Void
    ) {
        endpoint = Endpoint(name, role, effect, "", isServedByStandby: isForAll)
        requestType = nil
        prepare = { _ in
            Prepared(request: nil) { (server, call) throws(DatabaseError) in
                try handler(server)(call)
            }
        }
    }
}

extension AdminVerb {
    /// The request types of all calls.
    static var catalog: [any APIRequest.Type] { all.compactMap(\.requestType) }
}

/// A request of an operator, as its handler gets it.
struct AdminCall {
    let verb: String
    let arguments: AdminRequest.Arguments
    /// As it came: a plan stands in it whole.
    let body: Bytes
    let token: UInt32
    let caller: any AdminCaller

    var isDry: Bool { arguments.dryRun == true }

    func succeed(_ result: some Encodable) { caller.adminSuccess(token, result) }
    func fail(_ error: DatabaseError) { caller.adminFailure(token, error) }

    /// Whether something happened in the time that is asked for. Milliseconds since 1970.
    func isAsked(_ at: UInt64) -> Bool {
        at >= arguments.since ?? 0 && at < arguments.until ?? .max
    }

    /// At most so many entries of what there are many of.
    func limit(unlessTold normal: Int, max: Int) -> Int {
        Swift.max(1, min(arguments.limit ?? normal, max))
    }

    /// The same of what has happened: the last 50, or all since a time that is named.
    func limit(max: Int) -> Int { limit(unlessTold: arguments.since == nil ? 50 : max, max: max) }
}

/// The value of the argument `name`, which a verb cannot do without.
func required<Value>(_ value: Value?, _ name: String) throws(DatabaseError) -> Value {
    guard let value else {
        throw DatabaseError(.invalidRequest, "the argument \(name) is missing")
    }
    return value
}
