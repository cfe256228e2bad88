import AdminHTTP
import CConsole
import Daemon
import EventLoop
import KVBase
import Synchronization

/// An HTTP request on its way to the event loop.
struct ConsoleRequest: Sendable {
    var request: AdminHTTP.AdminRequest
    var reply: AdminReply
    /// The resolved API call if the path is below /api/v1; nil for a request from the web console.
    var route: APIRoute?
}

/// Serves the console's files on the admin server's thread, and forwards its requests to the event loop.
final class ConsolePages: Sendable {
    static let path = "/console/"
    /// The path that reports the caller's identity, and handles login and logout.
    static let sessionPath = path + "session"
    /// The path that accepts requests in the format of the admin protocol.
    static let callPath = path + "call"

    /// The security headers: the browser loads only the console's own files, and no other site may frame them.
    private static let fields = [
        (
            name: "Content-Security-Policy",
            value: "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
                + "connect-src 'self'; form-action 'none'; base-uri 'none'; frame-ancestors 'none'"
        ),
        (name: "X-Content-Type-Options", value: "nosniff"),
        (name: "Referrer-Policy", value: "no-referrer"),
        (name: "Cross-Origin-Opener-Policy", value: "same-origin"),
    ]

    /// Limits the size of a login, which is unauthenticated input and is decoded on the event loop.
    private static let loginBytesMax = 16 << 10

    /// Carries requests to the event loop. Nil until the loop has started.
    private let inbox = Mutex<Mailbox<ConsoleRequest>?>(nil)
    /// The data for the page that a standby serves in place of the console.
    private let standby = Mutex(StandbySnapshot())

    /// Registers the console and the HTTP API with the admin server, which must not have started. `hosts` are this
    /// controller's host names, against which requests are checked. `isActive` tells whether this controller is active,
    /// and reflects a takeover sooner than the published `StandbySnapshot` does.
    func add(to daemon: DaemonContext, hosts: [String], isActive: @escaping @Sendable () -> Bool) {
        daemon.addPage("/console") { [self] request in
            (isActive() ? nil : elsewhere(request)) ?? .console(at: "console/")
        }
        var number = 0
        while let file = rangekeeper_console_file(number) {
            let type = String(cString: file.pointee.type)
            let body = Bytes(
                UnsafeBufferPointer(start: file.pointee.bytes, count: file.pointee.count))
            let isFirst = number == 0
            daemon.addPage(Self.path + String(cString: file.pointee.name)) { [self] request in
                if isFirst, !isActive() {
                    return elsewhere(request)
                        ?? daemon.fallbackPage(request) {
                            standby.withLock { $0 }.page(for: request)
                        }
                }
                var response = AdminResponse(contentType: type, body: body)
                response.fields = Self.fields
                return response
            }
            number += 1
        }
        let origin = ConsoleOrigin(hosts: hosts)
        for path in [Self.sessionPath, Self.callPath] {
            daemon.addDeferredAction(path) { [self] request, reply in
                if let (status, error) = origin.refusal(of: request) {
                    return reply.send(.failure(error, status: status))
                }
                if path == Self.sessionPath, request.body.count > Self.loginBytesMax {
                    let cause = "a login request may have at most \(Self.loginBytesMax >> 10) KiB"
                    return reply.send(.failure(DatabaseError(.tooLarge, cause), status: 413))
                }
                guard !post(ConsoleRequest(request: request, reply: reply)) else { return }
                reply.send(.failure(Self.overloaded, status: 503))
            }
        }
        daemon.addDeferredAction(APIRoute.prefix) { [self] request, reply in
            do throws(HTTPFailure) {
                if let document = try APIRoute.document(for: request) {
                    return reply.send(document)
                }
                let route = try APIRoute(request)
                if let (status, error) = origin.refusal(of: request) {
                    throw HTTPFailure(error, status: status)
                }
                guard post(ConsoleRequest(request: request, reply: reply, route: route)) else {
                    throw HTTPFailure(Self.overloaded)
                }
            } catch {
                reply.send(error.response)
            }
        }
    }

    private static let overloaded = DatabaseError(
        .overloaded, "the controller is overloaded; try again")

    private func post(_ request: ConsoleRequest) -> Bool {
        inbox.withLock { $0?.post(request) ?? false }
    }

    func open(_ inbox: Mailbox<ConsoleRequest>) { self.inbox.withLock { $0 = inbox } }

    func publish(_ snapshot: StandbySnapshot) { standby.withLock { $0 = snapshot } }

    private func elsewhere(_ request: AdminHTTP.AdminRequest) -> AdminResponse? {
        request.link(to: Self.path, at: standby.withLock { $0.activeController?.admin ?? "" })
            .map { .console(at: $0) }
    }
}

extension AdminResponse {
    /// Returns an HTTP response with `error` in the JSON format of the admin protocol.
    static func failure(
        _ error: DatabaseError, status: Int = 200, activeController: String = ""
    ) -> AdminResponse {
        AdminResponse(
            status: status, contentType: "application/json",
            body: AdminJSON.encode(AdminFailure(error, activeController: activeController)))
    }
}
