// The event loop side of the web console. Pages use the same admin calls as kvctl.

import AdminAPI
import AdminHTTP
import ControllerCore
import EventLoop
import HealthCore
import KVBase
import RPC
import SecurityCore
import Trust
import WireProtocol

/// Console state, confined to the event loop thread.
final class ConsoleState {
    /// Longer than any verb takes.
    static let patience = Nanoseconds.seconds(150)

    var tickets = ConsoleTickets()
    var calls: [ConnectionID: HTTPCall] = [:]
    /// For `who`, which each open page calls every few seconds. The sizes take a walk over all shards.
    var tables = CachedCheck<[TableView]>()
    /// When this controller acted last, or knew one that does; nil: not since its start.
    var actingKnownAt: Instant?
    /// Asks other daemons. None of these is ever closed: whoever stops waits for nobody.
    let inquiries: ConsoleJobs
    let forecasts: ConsoleJobs
    /// The newest of those that wait, by the page that has asked.
    var wishes: [UInt32: ForecastCancellation] = [:]
    /// Each apart from the inquiries, which open pages keep busy while a daemon hangs.
    let heat: ConsoleJobs
    let runbooks: ConsoleJobs

    init(_ loop: EventLoop) {
        inquiries = ConsoleJobs(
            loop, instead: "kvctl load who and kvctl load slow query the daemons directly")
        forecasts = ConsoleJobs(loop, instead: "kvctl cluster whatif runs the simulation locally")
        heat = ConsoleJobs(loop, instead: "retry, or choose a measure other than slow requests")
        runbooks = ConsoleJobs(loop, instead: "the runbooks are served at /runbooks/")
    }
}

/// The identity of a console session.
struct ConsoleSessionView: Encodable {
    var controller: String
    var version: String
    /// Wall clock in milliseconds since 1970.
    var now: UInt64
    /// Written as null for who has proven nothing.
    var user: Nullable<String>
    /// Written as null for who may nothing.
    var role: Nullable<String>
    /// Somebody can log in.
    var hasUsers: Bool
    /// Why no password is taken here; written as null when one is.
    var obstacle: Nullable<String>
}

private struct ConsoleLogin: Decodable {
    var user: String?
    var password: String?
    /// Logs out.
    var end: Bool?
}

extension ControllerServer {
    func openConsole() {
        let gateway = APIGateway(self)
        pages.console.open(
            loop.makeMailbox(capacity: 1_000) { [unowned self] in
                for request in $0 {
                    if let route = request.route {
                        gateway.receive(route, request.request, request.reply)
                    } else {
                        receive(request)
                    }
                }
            })
    }

    /// Has a standby send browsers on, and answers what nobody else has.
    func keepConsole() {
        pages.console.publish(standbyPicture())
        for call in desk.calls.values
        where !isActing || loop.now - call.askedAt > ConsoleState.patience {
            let reason = isActing ? "did not answer in time" : "became a standby during the request"
            call.adminFailure(0, DatabaseError(.unknownOutcome, "the controller \(reason)"))
        }
    }

    private func standbyPicture() -> StandbySnapshot {
        let standing = standing
        if !standing.acting.isEmpty { desk.actingKnownAt = loop.now }
        var picture = StandbySnapshot(name: settings.core.name, actingKnownAt: desk.actingKnownAt)
        guard !standing.isActing else { return picture }
        picture.reason = notActing.message
        picture.controllers = controllerViews()
        picture.acting = picture.controllers.first { $0.name == standing.acting }
        picture.nodes = pages.nodes
        return picture
    }

    /// In milliseconds since 1970.
    var wallClock: UInt64 { EventLoop.wallClockNanoseconds() / 1_000_000 }

    private func receive(_ request: ConsoleRequest) {
        guard isActing, let controller else {
            return request.reply.send(.failure(notActing, acting: standing.address))
        }
        let cluster = controller.cluster
        guard request.request.path == ConsolePages.callPath else {
            return session(request, of: cluster)
        }
        guard let speaker = speaker(request.request, of: cluster) else {
            return request.reply.send(
                .failure(
                    DatabaseError(.unauthenticated, "authentication required: log in first"),
                    status: 401))
        }
        dispatch(request.request.body, from: .peer(speaker), tool: "console", request.request) {
            request.reply.send(AdminResponse(contentType: "application/json", body: $0))
        }
    }

    /// Nil where who has proven nothing is not heard.
    private func speaker(_ request: AdminHTTP.AdminRequest, of cluster: UInt64) -> RemotePeer? {
        let state = keyring.state
        if let holder = ticketHolder(request, of: cluster),
            !state.isRevoked(holder.identity, issuedAt: holder.since)
        {
            return .member(holder.identity)
        }
        return state.mode == .require ? nil : .nobody
    }

    private func ticketHolder(
        _ request: AdminHTTP.AdminRequest, of cluster: UInt64
    ) -> (identity: Identity, since: UInt64)? {
        desk.tickets.holder(in: request.field("Cookie"), of: cluster, now: wallClock) {
            keyring.state.user(named: $0)?.passwords ?? []
        }
    }

    // MARK: Logging in

    private func session(_ request: ConsoleRequest, of cluster: UInt64) {
        let (asked, reply) = (request.request, request.reply)
        guard let login: ConsoleLogin = try? AdminJSON.decode(asked.body) else {
            return reply.send(
                .failure(DatabaseError(.invalidRequest, "invalid login request")))
        }
        if login.end == true {
            if let holder = ticketHolder(asked, of: cluster) {
                desk.tickets.logOut(holder.identity.name, since: holder.since)
            }
            let cookie = ConsoleTickets.end(of: cluster, isSecure: asked.isSecure)
            let isOpen = keyring.state.mode != .require
            return reply.send(session(isOpen ? .nobody : nil, asked, cookie: cookie))
        }
        guard let user = login.user, let password = login.password else {
            return reply.send(session(speaker(asked, of: cluster), asked))
        }
        do throws(DatabaseError) {
            if let obstacle = obstacle(to: asked) {
                throw DatabaseError(.refused, obstacle)
            }
            let identity = Identity(.user, user)
            try lookUp(Bytes(password.utf8), of: identity, from: asked.peer, tool: "console") {
                [weak self] result in
                guard let self else { return }
                do throws(DatabaseError) {
                    let verifier = try result.get()
                    guard !verifier.isEmpty else {
                        throw DatabaseError(
                            .unauthenticated, "there is no user \(user) with this password")
                    }
                    guard role(of: .member(identity)) != nil else {
                        throw DatabaseError(
                            .refused,
                            "\(user) has no role; an admin can give one: "
                                + Shell.kvctl("user set", user, flags: ["--role", "viewer"])
                        )
                    }
                    let cookie = desk.tickets.cookie(
                        for: user, password: verifier, of: cluster, isSecure: asked.isSecure,
                        now: wallClock)
                    let caller = HTTPCall(
                        issueConnection(), .peer(.member(identity)), tool: "console", asked,
                        now: loop.now
                    ) { _ in }
                    auditLogin(of: identity, on: caller)
                    reply.send(session(.member(identity), asked, cookie: cookie))
                } catch {
                    reply.send(.failure(error))
                }
            }
        } catch {
            reply.send(.failure(error))
        }
    }

    private func session(
        _ speaker: RemotePeer?, _ request: AdminHTTP.AdminRequest, cookie: String? = nil
    ) -> AdminResponse {
        var user: String?
        if case .member(let identity) = speaker { user = identity.name }
        let view = ConsoleSessionView(
            controller: settings.core.name, version: settings.core.version, now: wallClock,
            user: Nullable(user), role: Nullable(speaker.flatMap { role(of: $0)?.name }),
            hasUsers: keyring.state.users.contains { $0.isEnabled && $0.role != nil },
            obstacle: Nullable(obstacle(to: request)))
        var response = AdminResponse(
            contentType: "application/json", body: AdminJSON.encode(AdminSuccess(result: view)))
        if let cookie { response.fields = [(name: "Set-Cookie", value: cookie)] }
        return response
    }

    /// Why no password may come this way.
    private func obstacle(to request: AdminHTTP.AdminRequest) -> String? {
        guard !request.isSecure, request.client?.isLoopback != true else { return nil }
        return
            "passwords are accepted over TLS only: set admin.tls on the controllers, or connect through a "
            + "tunnel to this machine"
    }
}
