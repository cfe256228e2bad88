// Playground certificates. kvctl signs them itself, since the CA root secret is in the same
// directory.

import Cryptography
import FoundationEssentials
import Glibc
import KVBase
import SecurityCore
import SecurityFiles

/// The authentication mode of a playground. The raw values are stored in its state file.
enum PlaygroundSecurity: String, Codable {
    /// Daemons use mTLS but also accept unauthenticated peers.
    case accept
    /// All peers and clients must authenticate.
    case require

    fileprivate var mode: SecurityMode {
        switch self {
        case .accept: .accept
        case .require: .require
        }
    }
}

/// Issues a playground's certificates. It needs only read access to the controllers' directories.
struct PlaygroundCA {
    private let rootSecret: Bytes
    private let state: SecurityState
    private let signer: Signer
    private let now = UInt64(Date().timeIntervalSince1970 * 1_000)

    /// The certificate identity of the playground's owner: the user `admin`.
    static let admin = Identity(.user, "admin")
    private static let day: Int64 = 86_400
    private static let hosts = ["localhost", "127.0.0.1", "::1"]

    private typealias Known = (rootSecret: Bytes, state: SecurityState, signer: Signer)

    /// Loads the CA from the security files of `daemons`, or creates a CA in the mode `security` if there is none.
    /// `copy` is the directory of kvctl's own copy of the CA root secret, which is written if it is missing or differs.
    init(
        of daemons: [DaemonPlan], copy: String, _ security: PlaygroundSecurity
    ) throws(Failure) {
        let kept = try Self.content([copy]).rootSecret
        // After a restore, the operator puts the secret into a controller's directory.
        var secrets = [kept].compactMap(\.self)
        for daemon in daemons where daemon.kind == .controller {
            if let secret = try Self.content(daemon.securityDirectories).rootSecret,
                !secrets.contains(secret)
            {
                secrets.append(secret)
            }
        }
        let known = try Self.find(daemons, secrets)
        guard known != nil || secrets.count <= 1 else {
            throw Failure(
                .refused,
                "\(copy)/seal and the controllers' security/seal files hold different CA root"
                    + " secrets: move away all but the one to use")
        }
        (rootSecret, state, signer) =
            known ?? Self.newState(security, rootSecret: secrets.first ?? RootSecret.generate())
        if kept != rootSecret { Self.saveCopy(rootSecret, in: copy) }
    }

    /// Returns the newest security state that a controller has stored, with its CA root secret and signer. If all
    /// controllers were wiped, uses the newest state of a node or router that matches one of the root `secrets`.
    /// Returns nil if there is no such state.
    private static func find(_ daemons: [DaemonPlan], _ secrets: [Bytes]) throws(Failure) -> Known?
    {
        if let known = try newest(daemons.filter { $0.kind == .controller }, nil) { return known }
        let others = daemons.filter { [.node, .router].contains($0.kind) }
        for secret in secrets {
            if let known = try newest(others, secret) { return known }
        }
        return nil
    }

    private static func newest(
        _ daemons: [DaemonPlan], _ kept: Bytes?
    ) throws(Failure) -> Known? {
        var newest: Known?
        for daemon in daemons {
            let content = try content(daemon.securityDirectories)
            guard let rootSecret = kept ?? content.rootSecret, let state = content.state,
                state.number > newest?.state.number ?? 0,
                let signer = RootSecret.signing(in: state, rootSecret: rootSecret)
            else { continue }
            newest = (rootSecret, state, signer)
        }
        return newest
    }

    private static func newState(_ security: PlaygroundSecurity, rootSecret: Bytes) -> Known {
        let signer = Signer(rootSecret: rootSecret, number: 1)
        let state = SecurityState(
            number: 1, mode: security.mode, dialsSecurely: true,
            authorities: [
                CertificateAuthority(number: 1, .signing, certificate: signer.certificate.der)
            ],
            users: [
                User(
                    name: admin.name, role: .admin,
                    rules: [AccessRule(GlobPattern(Bytes("*".utf8)), .all)])
            ])
        return (rootSecret, state, signer)
    }

    private static func content(_ paths: [String]) throws(Failure) -> SecurityDirectory.Content {
        try failing(library: SecurityDirectory(paths).read().content)
    }

    /// Saves a copy of the CA root secret in the directory `copy`. Errors are ignored, because the copy is needed only
    /// if all controllers are wiped.
    private static func saveCopy(_ rootSecret: Bytes, in copy: String) {
        var content = SecurityDirectory.Content()
        content.rootSecret = rootSecret
        try? SecurityDirectory([copy]).write(content, [.seal])
    }

    /// Issues a key and certificate to a daemon that has none yet.
    func issueCertificate(_ daemon: DaemonPlan) throws(Failure) {
        let kind: Identity.Kind
        switch daemon.kind {
        case .controller: kind = .controller
        case .node: kind = .node
        case .router: kind = .router
        case .etcd, .prometheus: return
        }
        let directory = SecurityDirectory(daemon.securityDirectories)
        let existing = try Self.content(directory.paths)
        guard existing.chain.isEmpty else { return }
        guard existing.rootSecret == nil || existing.rootSecret == rootSecret else {
            throw Failure(
                .refused,
                "\(directory.paths[0])/seal is not this playground's CA root secret: move it away")
        }
        var content = issue(Identity(kind, daemon.name), days: 30)
        content.state = kind == .node ? state.withoutPasswords : state
        content.rootSecret = kind == .controller ? rootSecret : nil
        try failing(library: directory.write(content, Set(SecurityDirectory.File.allCases)))
    }

    /// Issues the playground owner's client certificate, for kvctl and Redis clients, into the directory `path`. Does
    /// nothing if that already holds a certificate from the current CA and the current list of trusted CAs.
    func issueOwnerCertificate(in path: String) throws(Failure) {
        let known = try Self.content([path])
        guard
            known.chain.first?.isSigned(by: signer.certificate) != true
                || known.state?.authorities != state.authorities
        else { return }
        // The key is reused, so that concurrent runs write a matching key and certificate.
        var content = issue(Self.admin, days: 3_650, known.key)
        content.state = state.withoutPasswords
        try failing(
            library: SecurityDirectory([path]).write(content, Set(SecurityDirectory.File.allCases)))
    }

    private func issue(
        _ identity: Identity, days: Int64, _ known: PrivateKey? = nil
    ) -> SecurityDirectory.Content {
        let key = known ?? PrivateKey()
        let seconds = Int64(now / 1_000)
        let validity = seconds - 3_600...seconds + days * Self.day
        func serial() -> UInt64 { CertificateSerial.make(at: now, drawn: SecureRandom.number()) }
        var content = SecurityDirectory.Content()
        content.key = key
        content.chain = [
            signer.sign(
                identity, publicKey: key.publicKey, serial: serial(), validity: validity),
            signer.certificate,
        ]
        if identity.kind != .user {
            content.hostChain = [
                signer.sign(
                    hosts: Self.hosts, publicKey: key.publicKey, serial: serial(),
                    validity: validity), signer.certificate,
            ]
        }
        return content
    }
}

extension DaemonPlan {
    /// Where the daemon looks for its certificate.
    fileprivate var securityDirectories: [String] {
        (kind == .router ? [home] : data).map { $0 + "/security" }
    }
}
