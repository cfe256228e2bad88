// The catalog of admin calls: each request type of `AdminAPI` with its handler.

import AdminAPI
import KVBase

struct AdminVerb {
    /// A decoded request, ready to be audited and run.
    struct Prepared {
        let request: any APIRequest
        let run: (ControllerServer, AdminCall) throws(DatabaseError) -> Void
    }

    static var all: [AdminVerb] { cluster + events + data + security + apiTokens }
    static var catalog: [any APIRequest.Type] { all.map(\.requestType) }

    let requestType: any APIRequest.Type
    let prepare: (_ message: Bytes) throws(DatabaseError) -> Prepared

    var endpoint: Endpoint { requestType.endpoint }
    var name: String { endpoint.verb }
    var effect: Endpoint.Effect { endpoint.effect }

    init<Request: APIRequest>(
        _ type: Request.Type,
        _ handler: @escaping (ControllerServer) -> (APICall<Request>) throws(DatabaseError) -> Void
    ) {
        requestType = type
        prepare = { (message) throws(DatabaseError) in
            let request = try Request(message: message)
            return Prepared(request: request) { (server, context) throws(DatabaseError) in
                try handler(server)(APICall(request: request, context: context))
            }
        }
    }
}
