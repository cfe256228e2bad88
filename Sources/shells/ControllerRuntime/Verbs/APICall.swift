// A request as its handler receives it, from any transport.

@_exported import AdminAPI
import KVBase

/// The handler responds exactly once, now or later, or else throws.
struct APICall<Request: APIRequest> {
    let request: Request
    let context: AdminCall

    var caller: any AdminCaller { context.caller }
    var token: UInt32 { context.token }

    func succeed(_ response: Request.Response) { caller.adminSuccess(token, response) }
    func fail(_ error: DatabaseError) { context.fail(error) }
}

extension APICall where Request: PlannableRequest {
    var isDry: Bool { context.isDry }

    func succeed(plan: Request.Plan) { caller.adminSuccess(token, plan) }
}

extension APIRequest {
    /// Throws `invalidRequest` with the name of the argument that is missing or has the wrong type.
    init(arguments: JSONValue) throws(DatabaseError) {
        func invalid(_ path: [any CodingKey], _ problem: String) -> DatabaseError {
            let name = path.map { $0.intValue.map(String.init) ?? $0.stringValue }.joined(
                separator: ".")
            return DatabaseError(
                .invalidRequest,
                "\(name.isEmpty ? "an argument" : "the argument \(name)") \(problem)")
        }
        var arguments = arguments.fields.filter { $0.value != .null }
        for (alias, name) in Self.aliases where arguments[name] == nil {
            arguments[name] = arguments[alias]
        }
        do {
            self = try AdminJSON.decode(AdminJSON.encode(arguments))
        } catch let error as DatabaseError {
            throw error
        } catch DecodingError.keyNotFound(let key, let context) {
            throw invalid(context.codingPath + [key], "is missing")
        } catch DecodingError.valueNotFound(_, let context) {
            throw invalid(context.codingPath, "is missing")
        } catch DecodingError.typeMismatch(let type, let context) {
            throw invalid(context.codingPath, "must be of type \(type)")
        } catch DecodingError.dataCorrupted(let context) {
            throw invalid(context.codingPath, "has an invalid or out-of-range value")
        } catch {
            throw invalid([], "is invalid: \(error)")
        }
    }
}
