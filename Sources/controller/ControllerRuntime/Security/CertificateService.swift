// Certificate issuance: credentials are verified here, the core decides, and the certificate is
// signed once its record is durable.

import AdminAPI
import ControllerCore
import Cryptography
import EventLoop
import KVBase
import Metrics
import RPC
import SecurityCore
import ShardCore
import SystemdSupport
import Trust
import WireProtocol

/// A requester waiting for a certificate.
struct CertificateRequester {
    var connection: ConnectionID
    /// SubjectPublicKeyInfo, DER.
    var publicKey: Bytes
    /// At which clients and browsers reach it.
    var hosts: [String]
    /// For the audit log; nil for what is no news.
    var arguments: [String: JSONValue]?
}

/// Pending password checks, each of which is slow.
final class PasswordQueue {
    /// That wait: each costs 50 ms.
    static let waitingMax = 200
    /// Extra room for addresses with nothing waiting, so that a few addresses cannot block all logins.
    static let waitingReserve = 200
    /// The limit per address, so that password guessing does not delay other addresses.
    static let waitingThereMax = 10
    /// Capped, because a legitimate user may share the address.
    private static let delayMax = Nanoseconds.seconds(10)

    let jobs: BackgroundJobs
    private var brake = LoginThrottle()
    private(set) var waiting: [String: Int] = [:]

    init(_ loop: EventLoop) { jobs = BackgroundJobs(loop) }

    /// How long the password waits until it is looked at. To be ended by `leave`.
    func enter(
        _ user: String, from address: SocketAddress, now: Instant
    ) throws(DatabaseError) -> Nanoseconds {
        let network = LoginThrottle.network(of: address.host)
        let there = waiting[network] ?? 0
        let totalMax = Self.waitingMax + (there == 0 ? Self.waitingReserve : 0)
        guard there < Self.waitingThereMax, waiting.values.reduce(0, +) < totalMax else {
            throw DatabaseError(.overloaded, "too many concurrent logins; try again shortly")
        }
        waiting[network] = there + 1
        return min(brake.wait(for: user, from: address, now: now), Self.delayMax)
    }

    /// `isRight`: nil when nobody looked.
    func leave(_ user: String, from address: SocketAddress, isRight: Bool?, now: Instant) {
        let network = LoginThrottle.network(of: address.host)
        waiting[network] = waiting[network].flatMap { $0 > 1 ? $0 - 1 : nil }
        switch isRight {
        case true?: brake.passed(user, from: address)
        case false?: brake.failed(user, from: address, now: now)
        case nil: break
        }
    }
}

extension ControllerServer {
    private static let hostsMax = 64

    func admission(_ request: AdmissionRequest, of session: ControllerSession) {
        do throws(DatabaseError) {
            guard isActing, let controller else { throw notActing }
            // The seal may be on its way to a controller that has just come to act.
            let signing = controller.security.state.signing?.number ?? 0
            guard signing == 0 || signer != nil else {
                throw DatabaseError(
                    .unavailable,
                    "\(settings.core.name) lacks the CA root secret and cannot issue certificates yet; see: kvctl security status"
                )
            }
            guard let publicKey = SigningRequest.publicKey(request.signingRequest) else {
                throw DatabaseError(
                    .invalidRequest,
                    "the certificate signing request must be signed by its own P-256 key"
                )
            }
            let hosts = request.hosts.filter(Signer.isHost).prefix(Self.hostsMax)
            let asker = CertificateRequester(
                connection: session.id, publicKey: publicKey, hosts: Array(hosts),
                arguments: Self.noted(request))
            try look(at: request, by: asker, of: session, controller.security.state)
        } catch {
            session.admit(nil, error)
        }
    }

    private func look(
        at request: AdmissionRequest, by asker: CertificateRequester, of session: ControllerSession,
        _ state: SecurityState
    ) throws(DatabaseError) {
        let identity = request.identity
        switch request.proof {
        case .token(let number, let secret):
            submit(
                request, .token(number: number, secretHash: SHA256.digest(secret)), asker, session)
        case .membership: submit(request, .membership, asker, session)
        case .renewal(let der):
            submit(
                request,
                .renewal(issuedAt: issueTime(of: der, for: identity, asker.publicKey, state)),
                asker, session)
        case .password(let password):
            try lookUp(
                password, of: identity, from: session.connection.remoteAddress, tool: "kvctl"
            ) {
                [weak self, weak session] result in
                guard let self, let session else { return }
                switch result {
                case .failure(let error): session.admit(nil, error)
                case .success(let verifier):
                    submit(request, .password(verifier: verifier), asker, session)
                }
            }
        }
    }

    /// When a certificate was issued that still speaks for who shows it.
    private func issueTime(
        of der: Bytes, for identity: Identity, _ publicKey: Bytes, _ state: SecurityState
    ) -> UInt64? {
        guard let shown = Certificate(der: der), shown.identity == identity,
            shown.publicKey == publicKey,
            shown.validity.contains(Int64(EventLoop.wallClockNanoseconds() / 1_000_000_000)),
            state.authorities.lazy.compactMap({ Certificate(der: $0.certificate) })
                .contains(where: { shown.isSigned(by: $0) })
        else { return nil }
        return state.issueTime(of: shown)
    }

    /// Finds the verifier that the password fits; an empty one for none. Off the loop, and for who guesses later.
    func lookUp(
        _ password: Bytes, of identity: Identity, from address: SocketAddress, tool: String,
        _ completion: @escaping (Result<Bytes, DatabaseError>) -> Void
    ) throws(DatabaseError) {
        let desk = passwords
        // Keeps oversized names and control characters out of memory and logs.
        let name = Identity.isValidName(identity.name) ? identity.name : "(invalid name)"
        let wait = try desk.enter(name, from: address, now: loop.now)
        loop.schedule(after: wait) { [weak self] in
            guard let self else { return }
            let user = identity.kind == .user ? controller?.security.state.user(named: name) : nil
            let known = user.flatMap { $0.isEnabled ? $0.passwords : nil } ?? []
            desk.jobs.run("password") { () throws(DatabaseError) -> Bytes in
                // For a user whom there is not it takes as long.
                guard !known.isEmpty else {
                    _ = Password.verifier(of: password)
                    return []
                }
                return known.first { Password.matches(password, $0) } ?? []
            } _: { [weak self] result in
                guard let self else { return }
                let isRight = (try? result.get()).map { !$0.isEmpty }
                desk.leave(name, from: address, isRight: isRight, now: loop.now)
                if isRight == false { recordFailedLogin(of: name, from: address, tool: tool) }
                completion(result)
            }
        }
    }

    func recordFailedLogin(of user: String, from address: SocketAddress, tool: String) {
        securityMetrics.failedLogins.increment()
        log.warning(
            "login failed: wrong password or API token, or unknown or disabled user",
            [LogField("user", user), LogField("address", address), LogField("tool", tool)])
        auditBook.failedLogins.record(user: user, address: address, tool: tool)
    }

    private func submit(
        _ request: AdmissionRequest, _ proof: CertificateRequest.Credential,
        _ asker: CertificateRequester,
        _ session: ControllerSession
    ) {
        let id = requesters.add(.certificate(asker))
        guard controller != nil, !isStopping else { return answerSecurity(id, .failure(notActing)) }
        step(
            .certificateRequest(
                id,
                CertificateRequest(
                    identity: request.identity, key: SHA256.digest(asker.publicKey), proof: proof,
                    isPresent: isPresent(request.identity, session),
                    address: session.connection.remoteAddress.host)))
    }

    /// Whether a daemon of this name is connected from the machine of `session`, and from no other one.
    private func isPresent(_ identity: Identity, _ session: ControllerSession) -> Bool {
        let hosts = Set(
            sessions.values.filter {
                $0.connection.peer?.identity == identity
            }.map(\.connection.remoteAddress.host))
        return hosts == [session.connection.remoteAddress.host]
    }

    // MARK: The answer

    func answerSecurity(
        _ request: RequestID, _ result: Result<CertificateGrant?, DatabaseError>
    ) {
        switch requesters.remove(request) {
        case .certificate(let asker): answer(asker, result)
        case .operation(let id, let token):
            answer(result.map { _ in OperationID.none }, token, of: id)
        case .router, .tool, .callback, nil: break
        }
    }

    private func answer(
        _ asker: CertificateRequester, _ result: Result<CertificateGrant?, DatabaseError>
    ) {
        securityMetrics.count(result)
        guard let session = sessions[asker.connection] else { return }
        do throws(DatabaseError) {
            guard let grant = try result.get(), let controller else { throw notActing }
            let admission = try sign(grant, for: asker, controller.security.state)
            if let arguments = asker.arguments {
                auditAdmission(of: grant.identity, arguments, on: session)
            }
            session.admit(admission, nil)
        } catch {
            session.admit(nil, error)
        }
    }

    private func sign(
        _ grant: CertificateGrant, for asker: CertificateRequester, _ state: SecurityState
    ) throws(DatabaseError) -> Admission {
        guard let signer = signers[grant.authority] else {
            throw DatabaseError(
                .unavailable,
                "\(settings.core.name) cannot sign for CA \(grant.authority): it lacks the "
                    + "signing key")
        }
        func serial() -> UInt64 {
            CertificateSerial.make(at: grant.issuedAt, drawn: SecureRandom.number())
        }
        let kind = grant.identity.kind
        var told = state
        switch kind {
        case .router, .controller: break
        case .node: told = state.withoutPasswords
        case .user: told.users = []
        }
        return Admission(
            certificate: signer.sign(
                grant.identity, publicKey: asker.publicKey, serial: serial(),
                validity: grant.validity
            ).der,
            hostCertificate: asker.hosts.isEmpty || kind == .user
                ? nil
                : signer.sign(
                    hosts: asker.hosts, publicKey: asker.publicKey, serial: serial(),
                    validity: grant.validity
                ).der, state: told)
    }

    /// What the audit log has of the request, without its secrets; nil for renewals.
    private static func noted(_ request: AdmissionRequest) -> [String: JSONValue]? {
        let method: String
        switch request.proof {
        case .renewal: return nil
        case .token(let number, _): method = "join token \(hex(number))"
        case .password: method = "password"
        case .membership: method = "membership"
        }
        return [
            "name": .string(request.identity.name), "kind": .string(request.identity.kind.rawValue),
            "value": .string(method),
        ]
    }
}

extension ControllerSession {
    func admit(_ admission: Admission?, _ error: DatabaseError?) {
        connection.send(.admitted) { writer in
            writer.write(error)
            admission?.encode(into: &writer)
        }
    }
}

extension Hello {
    /// Who it claims to be; nil for tools and joiners.
    var identity: Identity? {
        switch role {
        case .node: Identity(.node, name)
        case .router: Identity(.router, name)
        case .controller: Identity(.controller, name)
        case .operatorTool, .joiner: nil
        }
    }
}
