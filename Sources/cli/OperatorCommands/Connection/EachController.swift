// Requests that every controller serves from its own state, even while none is active.

import AdminAPI
import OperatorClient

/// A response in which a controller describes itself.
protocol ControllerSelfReport: Decodable {
    var name: String { get }
    var acting: Bool { get }
}

extension ControllersView: ControllerSelfReport {}
extension MetadataBackendView: ControllerSelfReport {}

/// The response of one controller, or the reason that there is none.
struct ControllerResponse<Body: Decodable> {
    let address: String
    var reply: APIReply<Body>?
    var error = ""

    var json: JSONValue { reply?.json ?? ["rpc": .string(address), "error": .string(error)] }
}

extension ControllerClient {
    /// Sends `request` to each configured controller, with a timeout of `seconds` for each. If none of them is the
    /// active controller, also sends it to the other controllers that they list.
    func queryEach<Request: APIRequest>(
        _ request: Request, seconds: Double
    ) -> [ControllerResponse<Request.Response>] where Request.Response: ControllerSelfReport {
        let responses = addresses.map { query(request, at: $0, seconds: seconds) }
        let reports = responses.compactMap { $0.reply?.body }
        guard !reports.contains(where: { $0.acting }),
            let live = responses.first(where: { $0.reply != nil }),
            let members = query(API.ListControllers(), at: live.address, seconds: seconds).reply
        else { return responses }
        let names = reports.map { $0.name }
        let others = members.controllers.filter {
            !names.contains($0.name) && !addresses.contains($0.rpc)
        }
        return responses + others.map { query(request, at: $0.rpc, seconds: seconds) }
    }

    private func query<Request: APIRequest>(
        _ request: Request, at address: String, seconds: Double
    ) -> ControllerResponse<Request.Response> {
        do throws(ClientError) {
            let deadline = Deadline(seconds: seconds)
            let connection = try ControllerConnection(
                address: address, identity: identity, deadline: deadline)
            return ControllerResponse(
                address: address, reply: try connection.call(request, deadline: deadline))
        } catch {
            return ControllerResponse(address: address, error: error.message)
        }
    }
}
