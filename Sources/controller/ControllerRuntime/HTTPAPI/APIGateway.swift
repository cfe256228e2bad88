import AdminAPI
import AdminHTTP
import ControllerCore
import Cryptography
import EventLoop
import KVBase
import RPC
import SecurityCore
import SystemdSupport
import Trust
import WireProtocol

/// Serves /api/v1 on the event loop: it authenticates and validates a request, then dispatches it as the console does.
final class APIGateway {
    /// The tool name under which HTTP API calls appear in the audit log.
    private static let tool = "http-api"
    /// The minimum length of a token. Clients choose tokens and guesses are not throttled, so short ones never
    /// authenticate.
    private static let tokenBytesMin = 32

    private let core: CoreDriver
    private let peers: ControllerPeers
    private let keyring: Keyring
    private let admin: AdminService
    private let requests: PendingRequests
    private let logins: LoginService
    private let log: ComponentLog
    /// Idempotency keys of the requests in progress.
    private var runningKeys: Set<String> = []

    init(
        core: CoreDriver, peers: ControllerPeers, keyring: Keyring, admin: AdminService,
        requests: PendingRequests, logins: LoginService, log: ComponentLog
    ) {
        self.core = core
        self.peers = peers
        self.keyring = keyring
        self.admin = admin
        self.requests = requests
        self.logins = logins
        self.log = log
    }

    func receive(_ route: APIRoute, _ request: AdminHTTP.AdminRequest, _ reply: AdminReply) {
        do throws(HTTPFailure) {
            // A standby's copy of the tokens may lack a revocation, so it serves no call.
            guard core.isActive, let state = core.controller?.api else {
                throw redirect(request)
            }
            let principal = try authenticate(request, state.tokens)
            let arguments = try admit(route, principal, from: request.peer)
            let verb = route.call.endpoint.verb
            let message = AdminJSON.encode(["verb": JSONValue.string(verb), "arguments": arguments])
            let run = { [admin] (respond: @escaping (Bytes) -> Void) in
                admin.dispatch(message, from: principal, tool: Self.tool, request) {
                    respond(Self.markingUnknownOutcome($0))
                }
            }
            guard let key = route.idempotencyKey, arguments["dryRun"].bool != true else {
                return run { reply.send(route.response($0)) }
            }
            let fingerprint = SHA256.digest(message)
            guard let record = state.idempotencyKeys[key] else {
                return runOnce(key, fingerprint, run) { reply.send(route.response($0)) }
            }
            var response = route.response(try replay(record, fingerprint))
            response.fields.append(("Idempotent-Replayed", "true"))
            reply.send(response)
        } catch {
            reply.send(error.response)
        }
    }

    private func redirect(_ request: AdminHTTP.AdminRequest) -> HTTPFailure {
        let role = core.role
        let active = peers.views().first { $0.name == role.activeController }
        guard !role.isActive, let url = request.link(to: request.path, at: active?.admin ?? "")
        else { return HTTPFailure(core.notActiveError) }
        return HTTPFailure(core.notActiveError, status: 307, fields: [("Location", url)])
    }

    // MARK: Access

    /// Identifies the caller. Console cookies are ignored, so that a browser never adds credentials by itself.
    private func authenticate(
        _ request: AdminHTTP.AdminRequest, _ tokens: APITokens
    ) throws(HTTPFailure) -> Principal {
        let isRequired = keyring.state.mode == .require
        guard let field = request.field("Authorization") else {
            if keyring.admitsAnonymous(isLocal: request.isLocal) { return .peer(.anonymous) }
            guard isRequired else { throw HTTPFailure(.closedToOtherHosts(core.name)) }
            throw HTTPFailure(
                DatabaseError(
                    .unauthenticated,
                    "send an API token as 'Authorization: Bearer TOKEN'; see: kvctl api-token create --help"
                ))
        }
        guard request.isSecure || !isRequired && request.client?.isLoopback == true else {
            throw HTTPFailure(
                DatabaseError(
                    .refused,
                    "API tokens require TLS: set admin.tls on the controllers and use https. "
                        + "Revoke this token, because it was sent unencrypted"), status: 403)
        }
        let words = field.split(separator: " ")
        guard words.count == 2, words[0].lowercased() == "bearer",
            words[1].utf8.count >= Self.tokenBytesMin,
            let token = tokens.token(
                withHash: SHA256.digest(Bytes(words[1].utf8)), at: EventLoop.wallClockMillis())
        else {
            logins.recordFailure(of: "(API token)", from: request.peer, tool: Self.tool)
            throw HTTPFailure(
                DatabaseError(
                    .unauthenticated,
                    "the API token is invalid, expired or revoked; see: kvctl api-token list"))
        }
        return .token(token)
    }

    /// Checks that the caller's role permits the call, and returns the parsed arguments. `AdminService` checks the role
    /// too, but that would be too late to prevent reserving or replaying an idempotency key.
    private func admit(
        _ route: APIRoute, _ principal: Principal, from address: SocketAddress
    ) throws(HTTPFailure) -> JSONValue {
        if let refusal = keyring.state.refusal(of: route.call.endpoint, to: principal) {
            log.notice(
                "API request denied",
                [LogField("address", address), LogField("reason", refusal.message)])
            throw HTTPFailure(refusal, status: 403)
        }
        do { return try route.call.arguments(in: route.body) } catch { throw HTTPFailure(error) }
    }

    // MARK: Idempotency

    private func replay(
        _ record: IdempotencyRecord, _ fingerprint: Bytes
    ) throws(HTTPFailure) -> Bytes {
        let subject = "idempotency key \(record.key)"
        guard record.fingerprint == fingerprint else {
            throw HTTPFailure(
                DatabaseError(
                    .invalidRequest,
                    "\(subject) was used for a different request; use a new Idempotency-Key"),
                status: 422)
        }
        guard !runningKeys.contains(record.key) else {
            throw HTTPFailure(
                DatabaseError(.unavailable, "the request with \(subject) is in progress; retry"))
        }
        guard record.response.isEmpty else { return record.response }
        throw HTTPFailure(
            DatabaseError(
                .unknownOutcome,
                "the request with \(subject) may have taken effect, but its response was "
                    + "not stored; check kvctl ops list and kvctl audit list before you retry with a "
                    + "new Idempotency-Key"), status: 409)
    }

    /// Runs a request at most once for an idempotency key. It stores the key, runs the request, stores the response and
    /// then responds, each step after the previous one has completed.
    private func runOnce(
        _ key: String, _ fingerprint: Bytes, _ run: @escaping (@escaping (Bytes) -> Void) -> Void,
        respond: @escaping (Bytes) -> Void
    ) {
        runningKeys.insert(key)
        let finish = { [self] (json: Bytes) in
            runningKeys.remove(key)
            respond(json)
        }
        store(.reserveKey(key, fingerprint: fingerprint)) { [self] error in
            if let error { return finish(AdminJSON.encode(AdminFailure(error))) }
            run { [self] json in
                later { [self] in
                    guard let change = Self.conclusion(of: key, json) else { return finish(json) }
                    // The response is correct even if it cannot be stored.
                    store(change) { _ in finish(json) }
                }
            }
        }
    }

    /// Changes the error code of a table request that timed out but still runs from `unavailable` to `unknownOutcome`.
    /// In the HTTP API, `unavailable` means that the request had no effect, and a retried drop could delete a new table
    /// of the same name.
    static func markingUnknownOutcome(_ json: Bytes) -> Bytes {
        struct Failure: Decodable { var message: String }
        guard let failure: Failure = try? AdminJSON.decode(json),
            APIRoute.errorCode(in: json) == .unavailable, FrozenText.isStillRunning(failure.message)
        else { return json }
        return AdminJSON.encode(AdminFailure(DatabaseError(.unknownOutcome, failure.message)))
    }

    /// Returns the change that stores the response `json` under the idempotency key, or that releases the key after an
    /// error that can be retried. Nil, for an unknown outcome or an oversized response, leaves the key reserved without
    /// a response.
    static func conclusion(of key: String, _ json: Bytes) -> APIChange? {
        switch APIRoute.errorCode(in: json) {
        case .unknownOutcome: nil
        case .notLeader, .unavailable, .overloaded, .deadlineExceeded: .releaseKey(key)
        case _ where json.count > IdempotencyKeys.responseBytesMax: nil
        default: .completeKey(key, response: json)
        }
    }

    private func store(_ change: APIChange, completion: @escaping (DatabaseError?) -> Void) {
        guard core.isActive else { return completion(core.notActiveError) }
        requests.submit(.api(change)) { [self] error in later { completion(error) } }
    }

    /// Runs `body` on the event loop once the current handler or core step has returned, because that may still freeze
    /// the metadata or resign.
    private func later(_ body: @escaping () -> Void) {
        core.loop.schedule(after: .zero) { body() }
    }
}
