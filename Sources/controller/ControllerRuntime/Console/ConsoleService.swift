import AdminAPI
import AdminHTTP
import BuildInfo
import ControllerCore
import EventLoop
import KVBase
import RPC
import SecurityCore
import Trust
import WireProtocol

/// The event loop side of the web console. It handles logins, and runs the browser's requests through the same admin
/// calls that kvctl uses.
final class ConsoleService {
    /// How long an HTTP call may wait before it fails with an unknown outcome. It is longer than any verb takes.
    private static let timeout = Nanoseconds.seconds(150)

    private let core: CoreDriver
    private let sessions: SessionTable
    private let peers: ControllerPeers
    private let keyring: Keyring
    private let admin: AdminService
    private let logins: LoginService
    private let audit: AuditLog
    private let pages: ControllerPages
    private let gateway: APIGateway
    private var tickets = ConsoleTickets()
    /// When this controller last knew of an active controller, which may be itself; nil if it never has.
    private var activeSeenAt: Instant?

    init(
        core: CoreDriver, sessions: SessionTable, peers: ControllerPeers, keyring: Keyring,
        admin: AdminService, logins: LoginService, audit: AuditLog, pages: ControllerPages,
        gateway: APIGateway
    ) {
        self.core = core
        self.sessions = sessions
        self.peers = peers
        self.keyring = keyring
        self.admin = admin
        self.logins = logins
        self.audit = audit
        self.pages = pages
        self.gateway = gateway
    }

    func start() {
        pages.console.open(
            core.loop.makeMailbox(capacity: 1_000) { [unowned self] in
                for request in $0 {
                    if let route = request.route {
                        gateway.receive(route, request.request, request.reply)
                    } else {
                        receive(request)
                    }
                }
            })
    }

    /// Publishes the `StandbySnapshot`, which tells a standby where to redirect browsers. Also fails the pending HTTP
    /// calls that have timed out, or all of them if this controller is not active. Called twice a second.
    func maintain() {
        pages.console.publish(standbySnapshot())
        for call in sessions.httpCalls.values
        where !core.isActive || core.loop.now - call.askedAt > Self.timeout {
            let reason =
                core.isActive ? "did not answer in time" : "became a standby during the request"
            call.adminFailure(0, DatabaseError(.unknownOutcome, "the controller \(reason)"))
        }
    }

    private func standbySnapshot() -> StandbySnapshot {
        let role = core.role
        if !role.activeController.isEmpty { activeSeenAt = core.loop.now }
        var snapshot = StandbySnapshot(name: core.name, activeKnownAt: activeSeenAt)
        guard !role.isActive else { return snapshot }
        snapshot.reason = core.notActiveError.message
        snapshot.controllers = peers.views()
        snapshot.activeController = snapshot.controllers.first { $0.name == role.activeController }
        snapshot.nodes = pages.nodes
        return snapshot
    }

    private func receive(_ request: ConsoleRequest) {
        guard core.isActive, let controller = core.controller else {
            return request.reply.send(
                .failure(core.notActiveError, activeController: core.role.address))
        }
        let cluster = controller.cluster
        guard request.request.path == ConsolePages.callPath else {
            return session(request, of: cluster)
        }
        guard let speaker = speaker(request.request, of: cluster) else {
            let refusal: DatabaseError =
                keyring.acceptsPlaintext
                ? .closedToOtherHosts(core.name)
                : DatabaseError(.unauthenticated, "authentication required: log in first")
            return request.reply.send(.failure(refusal, status: 401))
        }
        admin.dispatch(request.request.body, from: .peer(speaker), tool: "console", request.request)
        {
            request.reply.send(AdminResponse(contentType: "application/json", body: $0))
        }
    }

    /// Returns the user of the request's valid session cookie. Without one, returns `.anonymous`, or nil if
    /// the caller must authenticate.
    private func speaker(_ request: AdminHTTP.AdminRequest, of cluster: UInt64) -> RemotePeer? {
        let state = keyring.state
        if let holder = ticketHolder(request, of: cluster),
            !state.isRevoked(holder.identity, issuedAt: holder.since)
        {
            return .member(holder.identity)
        }
        return keyring.admitsAnonymous(isLocal: request.isLocal) ? .anonymous : nil
    }

    private func ticketHolder(
        _ request: AdminHTTP.AdminRequest, of cluster: UInt64
    ) -> (identity: Identity, since: UInt64)? {
        tickets.holder(in: request.field("Cookie"), of: cluster, now: EventLoop.wallClockMillis()) {
            keyring.state.user(named: $0)?.passwords ?? []
        }
    }

    // MARK: Logging in

    private func session(_ request: ConsoleRequest, of cluster: UInt64) {
        let (asked, reply) = (request.request, request.reply)
        guard let login: ConsoleLogin = try? AdminJSON.decode(asked.body) else {
            return reply.send(.failure(DatabaseError(.invalidRequest, "invalid login request")))
        }
        if login.end == true {
            if let holder = ticketHolder(asked, of: cluster) {
                tickets.logOut(holder.identity.name, since: holder.since)
            }
            let cookie = ConsoleTickets.end(of: cluster, isSecure: asked.isSecure)
            let isOpen = keyring.admitsAnonymous(isLocal: asked.isLocal)
            return reply.send(session(isOpen ? .anonymous : nil, asked, cookie: cookie))
        }
        guard let user = login.user, let password = login.password else {
            return reply.send(session(speaker(asked, of: cluster), asked))
        }
        do throws(DatabaseError) {
            if let obstacle = obstacle(to: asked) {
                throw DatabaseError(.refused, obstacle)
            }
            let identity = Identity(.user, user)
            try logins.verify(Bytes(password.utf8), of: identity, from: asked.peer, tool: "console")
            {
                [weak self] result in
                guard let self else { return }
                do throws(DatabaseError) {
                    let verifier = try result.get()
                    guard !verifier.isEmpty else {
                        throw DatabaseError(
                            .unauthenticated, "there is no user \(user) with this password")
                    }
                    guard keyring.state.role(ofPeer: .member(identity)) != nil else {
                        throw DatabaseError(
                            .refused,
                            "\(user) has no role; an admin can give one: "
                                + Shell.kvctl("user set", user, flags: ["--role", "viewer"])
                        )
                    }
                    let cookie = tickets.cookie(
                        for: user, password: verifier, of: cluster, isSecure: asked.isSecure,
                        now: EventLoop.wallClockMillis())
                    let caller = HTTPCall(
                        sessions.issueID(), .peer(.member(identity)), tool: "console", asked,
                        now: core.loop.now
                    ) { _ in }
                    audit.recordLogin(of: identity, on: caller)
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
            controller: core.name, version: BuildInfo.version, now: EventLoop.wallClockMillis(),
            user: Nullable(user),
            role: Nullable(speaker.flatMap { keyring.state.role(ofPeer: $0)?.name }),
            hasUsers: keyring.state.users.contains { $0.isEnabled && $0.role != nil },
            obstacle: Nullable(obstacle(to: request)))
        var response = AdminResponse(
            contentType: "application/json", body: AdminJSON.encode(AdminSuccess(result: view)))
        if let cookie { response.fields = [(name: "Set-Cookie", value: cookie)] }
        return response
    }

    /// Returns why a password must not be sent over this connection, or nil if it may.
    private func obstacle(to request: AdminHTTP.AdminRequest) -> String? {
        if keyring.acceptsPlaintext, !keyring.admitsAnonymous(isLocal: request.isLocal),
            !keyring.state.users.contains(where: { $0.role != nil })
        {
            return DatabaseError.closedToOtherHosts(core.name).message
        }
        guard !request.isSecure, request.client?.isLoopback != true else { return nil }
        return
            "passwords are accepted over TLS only: set admin.tls on the controllers, or connect through a "
            + "tunnel to this machine"
    }
}

/// The response that tells the web console who is logged in, and whether a login is possible.
struct ConsoleSessionView: Encodable {
    var controller: String
    var version: String
    /// Wall clock in milliseconds since 1970.
    var now: UInt64
    /// The user's name, or null for an anonymous caller.
    var user: Nullable<String>
    /// The operator role, or null if the caller has none.
    var role: Nullable<String>
    /// At least one user can log in.
    var hasUsers: Bool
    /// Why passwords are not accepted on this connection, or null.
    var obstacle: Nullable<String>
}

private struct ConsoleLogin: Decodable {
    var user: String?
    var password: String?
    /// True requests a logout.
    var end: Bool?
}
