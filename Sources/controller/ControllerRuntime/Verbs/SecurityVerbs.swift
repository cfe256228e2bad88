import AdminAPI
import ClusterReports
import ControllerCore
import Cryptography
import EventLoop
import KVBase
import SecurityCore
import ShardCore
import Trust

/// Handles the verbs about authentication, certificates and users.
struct SecurityVerbs {
    let context: AdminContext
    let keyring: Keyring
    let monitor: SecurityMonitor
    let rootSecret: RootSecretExchange

    func showSecurity(_ call: APICall<API.SecurityStatus>) throws(DatabaseError) {
        call.succeed(try securityView())
    }

    private func securityView() throws(DatabaseError) -> SecurityView {
        var view = try context.views().security(
            strangers: monitor.unauthenticatedPeers(), describe: AuthorityView.init)
        view.authorities = operatorsAuthorities ?? view.authorities
        if rootSecret.signer != nil, view.authorities.count == 1 {
            view.nextAuthority = AuthorityView(
                try authority(.coming, context.controller().security))
        }
        return view
    }

    private var operatorsAuthorities: [AuthorityView]? {
        keyring.credentials.operatorsAuthorities?.map(AuthorityView.init)
    }

    func acceptCertificates(_ call: APICall<API.EnableAuthentication>) throws(DatabaseError) {
        let controller = try context.controller()
        guard controller.security.state.signing == nil else { return submit(.accept(nil), call) }
        if keyring.rootSecret == nil { try keyring.store(rootSecret: RootSecret.generate()) }
        submit(.accept(try authority(.signing, controller.security)), call)
    }

    func requireAuthentication(_ call: APICall<API.RequireAuthentication>) throws(DatabaseError) {
        let names = call.request.without ?? []
        guard call.isDry else { return submit(.require(without: names), call) }
        let controller = try context.controller()
        try controller.security.validateRequire(controller.securityMembers, without: names)
        call.succeed(plan: try securityView())
    }

    func openConnections(_ call: APICall<API.DisableAuthentication>) throws(DatabaseError) {
        // Daemons on other hosts would be refused as soon as they stop presenting their certificates.
        if !keyring.isOpenToOtherHosts, let daemon = monitor.daemonOnAnotherHost() {
            throw DatabaseError(
                .refused,
                "\(daemon) is on another host and would be disconnected; first set security.mode = open"
                    + " on every daemon, and restart them one at a time")
        }
        submit(.open, call)
    }

    private func authority(
        _ phase: CertificateAuthority.Phase, _ security: Security
    ) throws(DatabaseError) -> CertificateAuthority {
        let number = security.nextAuthority
        guard let signer = keyring.rootSecret.flatMap({ RootSecret.newest($0, number: number) })
        else {
            throw missingRootSecret
        }
        return CertificateAuthority(number: number, phase, certificate: signer.certificate.der)
    }

    private var missingRootSecret: DatabaseError {
        DatabaseError(
            .refused,
            "\(context.core.name) lacks the CA root secret: start a controller that has it "
                + "or, if it is lost, run kvctl certs rotate --new-root-secret")
    }

    // MARK: Certificates

    func listCertificates(_ call: APICall<API.ListCertificates>) throws(DatabaseError) {
        var view = try context.views().certificates(describe: AuthorityView.init)
        view.authorities = operatorsAuthorities ?? view.authorities
        call.succeed(view)
    }

    /// Stores a join token that the caller has generated. The request carries only the hash of its secret.
    func createToken(_ call: APICall<API.CreateJoinToken>) throws(DatabaseError) {
        let request = call.request
        let seconds = request.seconds
        guard seconds >= 1, seconds <= 30 * 86_400 else {
            throw DatabaseError(.invalidRequest, "a join token's lifetime must be from 1s to 30d")
        }
        if let name = request.name, !Identity.isValidName(name) {
            throw DatabaseError(.invalidRequest, "'\(name)' is not a valid daemon name")
        }
        let kind = try kind(named: request.kind)
        guard kind != .user else {
            throw DatabaseError(
                .invalidRequest, "join tokens are for daemons; users run kvctl user login")
        }
        let hash = try HexText.decode(request.secret)
        guard hash.count == SHA256.byteCount else {
            throw DatabaseError(.invalidRequest, "secret must be the SHA-256 of the token's secret")
        }
        _ = try context.controller()
        let now = EventLoop.wallClockMillis()
        submit(
            .issue(
                JoinGrant(
                    number: request.number, secretHash: hash, kind: kind,
                    name: request.name, end: now + UInt64(seconds * 1_000))), call)
    }

    func endToken(_ call: APICall<API.RevokeJoinToken>) throws(DatabaseError) {
        submit(.withdraw(call.request.number), call)
    }

    func revokeCertificates(_ call: APICall<API.RevokeCertificates>) throws(DatabaseError) {
        let name = call.request.name
        guard Identity.isValidName(name) else {
            throw DatabaseError(.invalidRequest, "'\(name)' is not a valid daemon or user name")
        }
        submit(.revoke(Identity(try kind(named: call.request.kind), name)), call)
    }

    func rotateCA(_ call: APICall<API.RotateCA>) throws(DatabaseError) {
        let security = try context.controller().security
        // These CAs are lost: a controller that had their root secret would have shared it by now.
        let lost = Set(
            security.state.authorities.map(\.number).filter { rootSecret.signers[$0] == nil })
        // Checked before a new secret is generated.
        if let objection = security.objectionToExchange(lost: lost) { throw objection }
        if call.request.to == "new-seal" {
            try keyring.store(rootSecret: (keyring.rootSecret ?? []) + RootSecret.generate())
        } else if rootSecret.signer == nil {
            throw missingRootSecret
        }
        submit(.exchange(try authority(.coming, security), lost: lost), call)
    }

    func endRotation(_ call: APICall<API.FinishCARotation>) throws(DatabaseError) {
        submit(.endExchange, call)
    }

    private func kind(named word: String) throws(DatabaseError) -> Identity.Kind {
        guard let kind = Identity.Kind(rawValue: word) else {
            throw DatabaseError(
                .invalidRequest,
                "kind must be one of "
                    + "\(Identity.Kind.allCases.map(\.rawValue).joined(separator: ", ")), not "
                    + "'\(word)'"
            )
        }
        return kind
    }

    func restoreRevocations(_ call: APICall<API.RestoreRevocations>) throws(DatabaseError) {
        let revocations = try call.request.revocations.map { (entry) throws(DatabaseError) in
            guard let kind = Identity.Kind(rawValue: entry.kind), Identity.isValidName(entry.name),
                entry.through < CertificateSerial.issuedAt(.max)
            else {
                throw DatabaseError(
                    .invalidRequest, "invalid revocation of \(entry.kind) '\(entry.name)'")
            }
            return Revocation(identity: Identity(kind, entry.name), through: entry.through)
        }
        context.requests.submit(.inherit(revocations), call.context)
    }

    // MARK: Users

    func listUsers(_ call: APICall<API.ListUsers>) throws(DatabaseError) {
        call.succeed(
            UsersView(users: try context.controller().security.state.users.map(UserView.init)))
    }

    func changeUser(_ call: APICall<API.ChangeUser>) throws(DatabaseError) {
        let request = call.request
        var change = UserChange(
            isNew: request.isNew ?? false, isEnabled: request.enabled,
            role: try request.role.map { (word) throws(DatabaseError) in try Self.role(word) })
        change.rules = try (request.rules ?? []).map(Self.rule)
        change.password = try password(request)
        submit(.change(user: request.name, change), call)
    }

    func removeUser(_ call: APICall<API.RemoveUser>) throws(DatabaseError) {
        submit(.removeUser(call.request.name), call)
    }

    private static func rule(_ pair: [String]) throws(DatabaseError) -> AccessRule {
        guard pair.count == 2, let (permissions, scope) = AccessRule.parse(rights: pair[1]) else {
            throw DatabaseError(
                .invalidRequest,
                "permissions must be a list of read, write, create and drop, or all, not '\(pair.last ?? "")'"
                    + (pair.last?.contains("@") == true
                        ? "; a scope is @ and a database number, or @channels" : ""))
        }
        if case .database(let number) = scope, DatabaseID(Int(number)) == nil {
            throw DatabaseError(
                .invalidRequest, "database must be from 0 to \(DatabaseID.count - 1)")
        }
        let text = Bytes(pair[0].utf8)
        // A stored rule that exceeds the limit can still be removed.
        let pattern = permissions.isEmpty ? GlobPattern(text) : try GlobPattern(validating: text)
        return AccessRule(pattern, permissions, in: scope)
    }

    private static func role(_ word: String) throws(DatabaseError) -> OperatorRole? {
        if word == "none" { return nil }
        guard let role = OperatorRole(named: word) else {
            let known = OperatorRole.allCases.map(\.name).joined(separator: ", ")
            throw DatabaseError(
                .invalidRequest, "a role must be one of \(known) or none, not '\(word)'")
        }
        return role
    }

    /// Returns the password change that the request asks for. The request carries a verifier (salted hash), never the
    /// plaintext password.
    private func password(_ request: API.ChangeUser) throws(DatabaseError) -> UserChange.Password {
        let verifier = try request.secret.map { (text) throws(DatabaseError) in
            try HexText.decode(text)
        }
        if let verifier, !Password.isVerifier(verifier) {
            throw DatabaseError(
                .invalidRequest, "secret is not a valid password verifier (salted hash)")
        }
        switch (request.password, verifier) {
        case (nil, nil): return .kept
        case ("only", let verifier?): return .only(verifier)
        case ("beside", let verifier?): return .beside(verifier)
        case ("newest", nil): return .newest
        case ("none", nil): return .only(nil)
        default:
            throw DatabaseError(
                .invalidRequest,
                "the argument 'password' must be 'only' (replace) or 'beside' (add) if "
                    + "'secret' is given, otherwise 'newest' (revoke older ones) or 'none' (remove "
                    + "all)"
            )
        }
    }

    private func submit<Request>(_ request: SecurityRequest, _ call: APICall<Request>)
    where Request.Response == NothingView {
        context.requests.submit(request, call.context)
    }
}

extension AuthorityView {
    init(_ authority: CertificateAuthority) {
        let known = Certificate(der: authority.certificate)
        self.init(
            number: authority.number, phase: "\(authority.phase)",
            fingerprint: known.map { HexText.encode(SHA256.digest($0.publicKey)) } ?? "",
            certificate: known.map { String(decoding: $0.pem, as: UTF8.self) } ?? "")
    }
}
