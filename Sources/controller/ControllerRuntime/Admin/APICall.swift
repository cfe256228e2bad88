@_exported import AdminAPI  // Used throughout this module.
import KVBase

/// The verb, caller and other parts of an admin API call that do not depend on its request type.
struct AdminCall {
    let verb: String
    let isDry: Bool
    let token: UInt32
    let caller: any AdminCaller

    func fail(_ error: DatabaseError) { caller.adminFailure(token, error) }
}

/// A decoded admin request, with the means to respond. Its handler responds exactly once, now or later, or throws.
struct APICall<Request: APIRequest> {
    let request: Request
    let context: AdminCall

    var caller: any AdminCaller { context.caller }
    var token: UInt32 { context.token }

    func succeed(_ response: Request.Response) { caller.adminSuccess(token, response) }
    func fail(_ error: DatabaseError) { context.fail(error) }

    func finish(_ result: Result<Request.Response, DatabaseError>) {
        switch result {
        case .success(let response): succeed(response)
        case .failure(let error): fail(error)
        }
    }
}

extension APICall where Request: PlannableRequest {
    var isDry: Bool { context.isDry }

    func succeed(plan: Request.Plan) { caller.adminSuccess(token, plan) }
}
