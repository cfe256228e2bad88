import AdminAPI
import ControllerCore
import Cryptography
import EventLoop
import KVBase
import RPC
import SecurityCore
import WireProtocol

/// Issues certificates. It verifies the requester's credentials, lets the core decide, and signs once the certificate's
/// record is durable.
final class CertificateService {
    private struct Requester {
        var connection: ConnectionID
        /// The requester's public key, as SubjectPublicKeyInfo in DER.
        var publicKey: Bytes
        /// The hosts at which clients and browsers reach the requester.
        var hosts: [String]
        /// The arguments for the audit log, or nil if the request is not audited.
        var arguments: [String: JSONValue]?
    }

    private static let hostsMax = 64

    private let core: CoreDriver
    private let sessions: SessionTable
    private let requests: PendingRequests
    private let rootSecret: RootSecretExchange
    private let logins: LoginService
    private let audit: AuditLog
    private let metrics: SecurityMetrics

    init(
        core: CoreDriver, sessions: SessionTable, requests: PendingRequests,
        rootSecret: RootSecretExchange, logins: LoginService, audit: AuditLog,
        metrics: SecurityMetrics
    ) {
        self.core = core
        self.sessions = sessions
        self.requests = requests
        self.rootSecret = rootSecret
        self.logins = logins
        self.audit = audit
        self.metrics = metrics
    }

    func receive(_ request: AdmissionRequest, of session: ControllerSession) {
        do throws(DatabaseError) {
            guard core.isActive, let controller = core.controller else { throw core.notActiveError }
            // The root secret may not yet have reached a controller that has just taken over.
            let signing = controller.security.state.signing?.number ?? 0
            guard signing == 0 || rootSecret.signer != nil else {
                throw DatabaseError(
                    .unavailable,
                    "\(core.name) lacks the CA root secret and cannot issue certificates yet; see: kvctl security status"
                )
            }
            guard let publicKey = SigningRequest.publicKey(request.signingRequest) else {
                throw DatabaseError(
                    .invalidRequest,
                    "the certificate signing request must be signed by its own P-256 key"
                )
            }
            let hosts = request.hosts.filter(Signer.isHost).prefix(Self.hostsMax)
            let requester = Requester(
                connection: session.id, publicKey: publicKey, hosts: Array(hosts),
                arguments: Self.auditedArguments(request))
            try authenticate(request, by: requester, of: session, controller.security.state)
        } catch {
            session.admit(nil, error)
        }
    }

    private func authenticate(
        _ request: AdmissionRequest, by requester: Requester, of session: ControllerSession,
        _ state: SecurityState
    ) throws(DatabaseError) {
        let identity = request.identity
        switch request.proof {
        case .token(let number, let secret):
            submit(
                request, .token(number: number, secretHash: SHA256.digest(secret)), requester,
                session)
        case .membership: submit(request, .membership, requester, session)
        case .renewal(let der):
            submit(
                request,
                .renewal(issuedAt: issueTime(of: der, for: identity, requester.publicKey, state)),
                requester, session)
        case .password(let password):
            try logins.verify(
                password, of: identity, from: session.connection.remoteAddress, tool: "kvctl"
            ) {
                [weak self, weak session] result in
                guard let self, let session else { return }
                switch result {
                case .failure(let error): session.admit(nil, error)
                case .success(let verifier):
                    submit(request, .password(verifier: verifier), requester, session)
                }
            }
        }
    }

    /// Returns when the certificate was issued, or nil unless it is valid and this cluster issued it for this identity
    /// and key.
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

    private func submit(
        _ request: AdmissionRequest, _ proof: CertificateRequest.Credential, _ requester: Requester,
        _ session: ControllerSession
    ) {
        requests.submit(
            CertificateRequest(
                identity: request.identity, key: SHA256.digest(requester.publicKey), proof: proof,
                isPresent: isPresent(request.identity, session),
                address: session.connection.remoteAddress.host)
        ) { [unowned self] in respond(to: requester, $0) }
    }

    /// Returns whether a daemon with this identity is connected from the same host as `session`, and from no other
    /// host.
    private func isPresent(_ identity: Identity, _ session: ControllerSession) -> Bool {
        let hosts = Set(
            sessions.values.filter {
                $0.connection.peer?.identity == identity
            }.map(\.connection.remoteAddress.host))
        return hosts == [session.connection.remoteAddress.host]
    }

    private func respond(
        to requester: Requester, _ result: Result<CertificateGrant?, DatabaseError>
    ) {
        metrics.count(result)
        guard let session = sessions[requester.connection] else { return }
        do throws(DatabaseError) {
            guard let grant = try result.get(), let controller = core.controller else {
                throw core.notActiveError
            }
            let admission = try sign(grant, for: requester, controller.security.state)
            if let arguments = requester.arguments {
                audit.recordCertificate(of: grant.identity, arguments, on: session)
            }
            session.admit(admission, nil)
        } catch {
            session.admit(nil, error)
        }
    }

    private func sign(
        _ grant: CertificateGrant, for requester: Requester, _ state: SecurityState
    ) throws(DatabaseError) -> Admission {
        guard let signer = rootSecret.signers[grant.authority] else {
            throw DatabaseError(
                .unavailable,
                "\(core.name) cannot sign for CA \(grant.authority): it lacks the "
                    + "signing key")
        }
        func serial() -> UInt64 {
            CertificateSerial.make(at: grant.issuedAt, drawn: SecureRandom.number())
        }
        let kind = grant.identity.kind
        var visible = state
        switch kind {
        case .router, .controller: break
        case .node: visible = state.withoutPasswords
        case .user: visible.users = []
        }
        return Admission(
            certificate: signer.sign(
                grant.identity, publicKey: requester.publicKey, serial: serial(),
                validity: grant.validity
            ).der,
            hostCertificate: requester.hosts.isEmpty || kind == .user
                ? nil
                : signer.sign(
                    hosts: requester.hosts, publicKey: requester.publicKey, serial: serial(),
                    validity: grant.validity
                ).der, state: visible)
    }

    /// Returns the request's arguments without secrets, or nil for a renewal, which is not audited.
    private static func auditedArguments(_ request: AdmissionRequest) -> [String: JSONValue]? {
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

extension Hello {
    /// The identity that the peer claims; nil for tools and joiners.
    var identity: Identity? {
        switch role {
        case .node: Identity(.node, name)
        case .router: Identity(.router, name)
        case .controller: Identity(.controller, name)
        case .operatorTool, .joiner: nil
        }
    }
}
