import AdminHTTP
import ControllerCore
import KVBase

/// Represents an HTTP request as the caller of an admin verb, until it has a response.
final class HTTPCall: AdminCaller {
    let id: ConnectionID
    let principal: Principal
    let name: String
    let address: SocketAddress
    let askedAt: Instant
    var requestsWaiting = 0
    private var respond: ((Bytes) -> Void)?

    init(
        _ id: ConnectionID, _ principal: Principal, tool: String, _ request: AdminHTTP.AdminRequest,
        now: Instant, respond: @escaping (Bytes) -> Void
    ) {
        self.id = id
        self.principal = principal
        name = tool
        address = request.peer
        askedAt = now
        self.respond = respond
    }

    /// Sends the response, unless one was already sent: a handler may finish after the call has timed out.
    func reply(_ token: UInt32, _ json: Bytes) {
        guard let respond else { return }
        self.respond = nil
        respond(json)
    }
}

extension AdminHTTP.AdminRequest {
    var peer: SocketAddress { client ?? SocketAddress(host: "unknown", port: 0) }
}
