// A daemon's credentials, and the next step to obtain them. Decisions depend only on its inputs,
// and time is an argument.

import Checksum
import Cryptography
import EventLoop
import KVBase
import ReplicatedLog
import SecurityCore
import SecurityFiles
import TextDecoding

/// A daemon's keys, certificates and security state. It can be read before there is an event loop.
public struct Credentials: Sendable {
    public let settings: KeyringSettings
    public internal(set) var content: SecurityDirectory.Content
    /// The state in effect: the latest from a controller, or a safe default until one arrives.
    public internal(set) var state: SecurityState
    /// The CAs from `settings.files`, which are trusted besides those of `state`.
    var roots: [Certificate] = []
    /// The trusted CAs and this daemon's intermediates, as `recordIssuers` last found them.
    public private(set) var issuers = Issuers()
    /// The join token, or the error from reading its file; nil if no token is configured.
    var token: Result<JoinToken, DatabaseError>?
    public internal(set) var warnings: [String]
    /// The files that must be written.
    var unsaved: Set<SecurityDirectory.File> = []
    /// Whether this daemon and a controller rejected each other's certificates, because one was
    /// revoked or the CA was rotated while the daemon was down.
    var isRejected = false
    /// Why a controller refused to renew the certificate after `isRejected` was set. Only a join token helps then.
    private var renewalRefusal: String?
    /// The number of a join token that failed while this daemon still had a certificate, and is not tried again.
    private var spentToken: UInt64?
    /// Whether a certificate for `settings.hosts` was obtained since the daemon started. If so, it is not requested
    /// again, even if the signer omitted some names.
    var hasAskedForHosts = false

    public var identity: Identity { settings.identity }
    public var certificate: Certificate? { content.chain.first }

    /// Loads the credentials from their files, with blocking I/O. A controller also durably stores a new root secret,
    /// or a new cluster's security state. Throws, with the remedy, if the daemon cannot start.
    public init(_ settings: KeyringSettings) throws(DatabaseError) {
        try self.init(reading: settings)
        // A root secret and a new cluster's state are durable before anything is signed with them.
        if settings.identity.kind == .controller, !unsaved.isEmpty {
            try SecurityDirectory(settings.directories).write(content, unsaved)
            unsaved = []
        }
        if let neighbour = Self.neighbour(settings) {
            join(neighbour, at: EventLoop.wallClockNanoseconds() / 1_000_000)
        }
        recordIssuers()
    }

    /// Reads all that `init` reads and throws the same errors, but writes nothing.
    public static func check(_ settings: KeyringSettings) throws(DatabaseError) {
        _ = try Credentials(reading: settings)
    }

    private init(reading settings: KeyringSettings) throws(DatabaseError) {
        self.settings = settings
        let read = try SecurityDirectory(settings.directories).read()
        (content, warnings) = read
        state = SecurityState()
        if !read.remarks.isEmpty { unsaved = Set(SecurityDirectory.File.allCases) }
        token = Self.token(in: settings.token)
        if let files = settings.files {
            try adopt(Self.read(files, for: settings.identity))
        } else {
            forgetFormerName()
        }
        if settings.identity.kind == .controller { try loadRootSecret() }
        state = content.state ?? strictest
    }

    /// Drops the stored key and certificates if they name another identity, so that a renamed daemon joins with a new
    /// key.
    private mutating func forgetFormerName() {
        guard let former = certificate?.identity, former != identity else { return }
        warnings.append(
            "the certificate in \(settings.directories.joined(separator: ", ")) belongs to"
                + " \(former), not to \(identity): ignoring it")
        (content.key, content.chain, content.hostChain) = (nil, [], [])
    }

    /// The security state to assume until a controller sends one. It requires mTLS if this daemon has a certificate or
    /// a join token, and is otherwise open.
    private var strictest: SecurityState {
        guard certificate != nil || token != nil else { return SecurityState() }
        let known = roots.isEmpty ? content.chain.dropFirst().suffix(1) : roots[...]
        return SecurityState(
            mode: .require, dialsSecurely: true, authorities: Self.authorities(known))
    }

    /// Wraps certificates as CAs whose number and rotation phase are unknown.
    private static func authorities(_ certificates: ArraySlice<Certificate>)
        -> [CertificateAuthority]
    {
        certificates.map { CertificateAuthority(number: 0, .signing, certificate: $0.der) }
    }

    // MARK: Reading

    static func token(in path: String?) -> Result<JoinToken, DatabaseError>? {
        guard let path else { return nil }
        return Result { () throws(DatabaseError) in
            guard let text = try DurableFile.read(path) else {
                throw DatabaseError(.invalidRequest, "there is no file \(path)")
            }
            return try JoinToken(SecretText.lines(of: text, named: path).joined()) { crc32c($0) }
        }
    }

    /// Reads the security files of the controller on this machine, which `join.controller` names. Returns nil unless
    /// they are readable and include a root secret and a security state.
    static func neighbour(_ settings: KeyringSettings) -> SecurityDirectory.Content? {
        settings.controller.flatMap {
            try? SecurityDirectory([$0 + "/security"]).read().content
        }.flatMap { $0.rootSecret == nil || $0.state == nil ? nil : $0 }
    }

    /// The contents of the files for an operator's own CA.
    typealias ExternalFiles = (key: PrivateKey, chain: [Certificate], roots: [Certificate])

    static func read(
        _ files: KeyringSettings.Files, for identity: Identity
    ) throws(DatabaseError) -> ExternalFiles {
        func refuse(_ path: String, _ why: String) -> DatabaseError {
            DatabaseError(.invalidRequest, "\(path) \(why)")
        }
        func certificates(_ path: String) throws(DatabaseError) -> [Certificate] {
            guard let bytes = try DurableFile.read(path), let all = Certificate.all(inPEM: bytes),
                !all.isEmpty
            else { throw refuse(path, "has no certificate that can be read (PEM)") }
            return all
        }
        let chain = try certificates(files.certificate)
        guard let bytes = try DurableFile.read(files.key), let key = PrivateKey(pem: bytes) else {
            throw refuse(files.key, "has no key that can be read (PEM, without a password)")
        }
        guard chain[0].identity == identity else {
            throw refuse(
                files.certificate,
                "names \(chain[0].identity.map { "\($0)" } ?? "no identity"): this is \(identity),"
                    + " whose certificate must have exactly one rangekeeper URI, \(identity.uri)")
        }
        guard chain[0].organizationalUnits.contains(files.cluster) else {
            throw refuse(
                files.certificate,
                "lacks OU=\(files.cluster) in its subject, which security.cluster requires")
        }
        guard chain[0].publicKey == key.publicKey else {
            throw refuse(files.key, "is not the key of \(files.certificate)")
        }
        return (key, chain, try certificates(files.authorities))
    }

    /// Chooses between the reloaded files `read` and the current certificate, which is kept only if peers would accept
    /// it and refuse the reloaded one. The CAs always come from `read`, since a CA may have been removed for a reason.
    /// `objection` is why peers would refuse the reloaded certificate, or nil.
    func usable(of read: ExternalFiles) -> (ExternalFiles, objection: String?) {
        let objection = Self.objection(to: read)
        guard objection != nil, let key = content.key else { return (read, objection) }
        let kept = (key, content.chain, read.roots)
        return (Self.objection(to: kept) == nil ? kept : read, objection)
    }

    /// Returns why a daemon with the same CAs would reject the certificate now, or nil if it would accept it.
    private static func objection(to shown: ExternalFiles) -> String? {
        guard shown.chain[0].isForBothSides else {
            return
                "the certificate's extended key usage must include both serverAuth and clientAuth"
        }
        do throws(DatabaseError) {
            return try TLSContext(
                .dials, chain: shown.chain, key: shown.key, authorities: shown.roots
            )
            .objection(to: shown.chain)
        } catch {
            return error.message
        }
    }

    /// Adopts the key, certificate chain and CAs from an external CA's files. Returns false, and changes nothing, if
    /// the chain and the CAs are the same as before.
    @discardableResult
    mutating func adopt(_ shown: ExternalFiles) -> Bool {
        guard
            shown.chain.map(\.der) != content.chain.map(\.der)
                || shown.roots.map(\.der) != roots.map(\.der)
        else { return false }
        (content.key, content.chain, roots) = shown
        content.hostChain = content.chain
        return true
    }

    // MARK: Founding

    /// For a controller: adopts the configured root secret, and creates the security state of a new cluster if that
    /// must require authentication.
    private mutating func loadRootSecret() throws(DatabaseError) {
        if content.rootSecret == nil, let path = settings.rootSecretFile {
            guard let bytes = try DurableFile.read(path),
                let rootSecret = RootSecretText.decode(bytes)
            else {
                throw DatabaseError(
                    .invalidRequest,
                    "\(path) does not contain a CA root secret: expected 64 hexadecimal digits"
                        + " (openssl rand -hex 32)"
                )
            }
            content.rootSecret = rootSecret
            unsaved.insert(.seal)
        }
        guard settings.bootstrapsWithAuthentication, token == nil, content.state == nil,
            content.chain.isEmpty || settings.files != nil
        else { return }
        content.state = SecurityState(
            number: 1, mode: .require, dialsSecurely: true, authorities: try firstAuthorities())
        unsaved.insert(.state)
    }

    /// Returns the CAs of a new cluster: the external CAs, or else CA 1 derived from the root secret, which is the same
    /// on all initial controllers. Without a root secret, a single founding controller generates one, and any other
    /// controller throws.
    private mutating func firstAuthorities() throws(DatabaseError) -> [CertificateAuthority] {
        guard roots.isEmpty else { return Self.authorities(roots[...]) }
        if content.rootSecret == nil {
            guard settings.bootstrapsAlone else {
                throw DatabaseError(
                    .invalidRequest,
                    "security.mode = require: the controllers of a new cluster need the same CA"
                        + " root secret. Give each of them the same file in security.seal (openssl"
                        + " rand -hex 32). To join an existing cluster, set join.token (kvctl"
                        + " join-token create --role controller)")
            }
            content.rootSecret = RootSecret.generate()
            unsaved.insert(.seal)
        }
        guard let signer = content.rootSecret.flatMap({ RootSecret.newest($0, number: 1) }) else {
            preconditionFailure("internal error: the validated CA root secret is invalid")
        }
        return [CertificateAuthority(number: 1, .signing, certificate: signer.certificate.der)]
    }
}

// MARK: - What comes next

extension Credentials {
    /// What entitles this daemon to a certificate; see `AdmissionRequest.Credential`.
    enum Claim: Hashable, Sendable {
        case token(JoinToken)
        case membership
        case renewal
    }

    enum Step: Hashable, Sendable {
        case rest
        /// A controller that has the root secret signs its own certificate.
        case sign
        case ask(Claim)
        /// Only an operator can resolve the problem.
        case stuck(String)
    }

    /// Decides what to do about the certificate at `now`, in milliseconds since 1970.
    func step(at now: UInt64) -> Step {
        guard settings.files == nil, isInNeed(at: now) || wantsHosts else { return .rest }
        let wanted = wantedStep
        guard wanted != .rest else { return .rest }
        guard Identity.isValidName(identity.name) else {
            return .stuck(
                "the name '\(identity.name)' is not valid in a certificate, which allows ASCII"
                    + " letters, digits and -_.@~: rename this daemon")
        }
        guard !settings.directories.isEmpty else {
            return .stuck(
                "this daemon has no directory to store its certificate in: set security.dir")
        }
        return wanted
    }

    private var wantedStep: Step {
        if signer != nil { return .sign }
        guard isMissingOrRevoked else {
            if isRejected, case .success(let token)? = token, token.number != spentToken,
                !trusted.contains(where: { SHA256.digest($0.publicKey) == token.fingerprint })
            {
                return .ask(.token(token))
            }
            // Without any CA, no new certificate is needed.
            return trusted.isEmpty ? .rest : .ask(.renewal)
        }
        switch token {
        case .success(let token): return .ask(.token(token))
        case .failure(let error): return .stuck("join.token: \(error.message)")
        case nil: break
        }
        let joining =
            "run kvctl join-token create --role \(identity.kind.rawValue) and set join.token to the result"
        guard certificate == nil else {
            return .stuck(renewalRefusal ?? "its certificate was revoked: \(joining)")
        }
        return switch state.mode {
        case .open: .rest
        case .accept: trusted.isEmpty ? .rest : .ask(.membership)
        case .require:
            .stuck("it has no certificate, and this cluster requires one: \(joining)")
        }
    }

    /// Whether the certificate is missing or revoked, regardless of its expiry.
    var isMissingOrRevoked: Bool {
        renewalRefusal != nil || certificate.map(state.isRevoked) ?? true
    }

    func isGood(at now: UInt64) -> Bool {
        !isMissingOrRevoked && certificate?.validity.contains(Int64(now / 1_000)) == true
    }

    /// The signing CA with its key; nil unless this daemon is a controller that has the cluster's root secret.
    private var signer: Signer? {
        identity.kind == .controller ? Self.signer(content.rootSecret, state) : nil
    }

    private static func signer(_ rootSecret: Bytes?, _ state: SecurityState) -> Signer? {
        rootSecret.flatMap { RootSecret.signing(in: state, rootSecret: $0) }
    }

    private func isDue(_ seconds: Int64) -> Bool {
        guard let certificate else { return true }
        if !certificate.validity.contains(seconds) || seconds >= Self.renewal(of: certificate) {
            return true
        }
        if let signing = state.signing, signing.number > 0,
            let authority = Certificate(der: signing.certificate),
            !certificate.isSigned(by: authority)
        {
            return true
        }
        return false
    }

    /// Whether to request a new certificate because the current one may lack host names that clients verify. A daemon
    /// learns its own address only when it requests a certificate, and the address may change with each start.
    private var wantsHosts: Bool {
        let known = Set(content.hostChain.first?.hosts ?? [])
        return !hasAskedForHosts
            && (settings.namesOwnAddress || !known.isSuperset(of: settings.hosts))
    }

    /// Whether the certificate is missing, revoked, rejected or due for renewal. Merely lacking host names does not
    /// count.
    func isInNeed(at now: UInt64) -> Bool {
        isMissingOrRevoked || isRejected || isDue(Int64(now / 1_000))
    }

    /// Returns when to renew `certificate`, in seconds since 1970: after a third of its lifetime, plus up to a sixth
    /// more. The random bits of the serial number choose the extra time, so that daemons do not all renew together.
    static func renewal(of certificate: Certificate) -> Int64 {
        let length = certificate.validity.upperBound - certificate.validity.lowerBound
        let spread = Int64(certificate.serial & 0xFFFF) * (length / 6) / 0x1_0000
        return certificate.validity.lowerBound + length / 3 + spread
    }
}

// MARK: - What changes them

extension Credentials {
    /// How long a locally signed certificate is valid after its issue, in seconds. It is also valid for `tolerance`
    /// seconds before its issue.
    static let lifetime: Int64 = 30 * 86_400
    static let tolerance: Int64 = 3_600

    /// Generates a private key if there is none, or if its certificate was revoked, since the key may then be
    /// compromised. The old certificates are dropped. Returns whether there is a new key, which must be durable before
    /// any request.
    mutating func prepareKey() -> Bool {
        let isRevoked = certificate != nil && isMissingOrRevoked
        guard content.key == nil || isRevoked else { return false }
        content.key = PrivateKey()
        (content.chain, content.hostChain) = ([], [])
        return true
    }

    /// Records that a certificate request with `claim` was refused or, unless `isAnswered`, reached no controller.
    /// Returns whether the next step has changed, and so should be taken at once.
    mutating func failed(_ claim: Claim, _ error: DatabaseError, isAnswered: Bool) -> Bool {
        guard isRejected, !isMissingOrRevoked else { return false }
        switch claim {
        case .token(let token): spentToken = token.number
        // Other errors may be temporary.
        case .renewal where isAnswered && [.refused, .unauthenticated].contains(error.code):
            renewalRefusal = error.message
        case .renewal, .membership: return false
        }
        return true
    }

    /// Records that a controller has accepted this daemon.
    mutating func recordAcceptance() {
        (isRejected, renewalRefusal, spentToken) = (false, nil, nil)
    }

    /// Signs this controller's own certificate. Precondition: `step` returned `.sign`.
    mutating func sign(at now: UInt64) {
        guard let signer else { preconditionFailure("the CA root secret is missing") }
        // Asking another controller would not yield more host names.
        hasAskedForHosts = true
        recordAcceptance()
        adoptCertificate(of: signer, at: now)
    }

    /// Signs this daemon's first certificate with the root secret in `neighbour`, the files of a controller on this
    /// machine, and adopts that controller's security state. Returns false, and changes nothing, if it may not or need
    /// not, as when the daemon has a certificate or was ever revoked, or the cluster is in `open` mode.
    @discardableResult
    mutating func join(_ neighbour: SecurityDirectory.Content, at now: UInt64) -> Bool {
        guard certificate == nil, let known = neighbour.state, known.mode != .open,
            !known.revocations.contains(where: { $0.identity == identity }),
            !settings.directories.isEmpty, Identity.isValidName(identity.name),
            let signer = Self.signer(neighbour.rootSecret, known)
        else { return false }
        adoptCertificate(of: signer, at: now)
        _ = learn(identity.kind == .node ? known.withoutPasswords : known)
        unsaved.formUnion([.key, .certificate, .host, .state])
        return true
    }

    private mutating func adoptCertificate(of signer: Signer, at now: UInt64) {
        _ = prepareKey()
        guard let key = content.key else {
            preconditionFailure(
                "internal error: the private key for the certificate request is missing")
        }
        let seconds = Int64(now / 1_000)
        let validity = seconds - Self.tolerance...seconds + Self.lifetime
        func serial() -> UInt64 { CertificateSerial.make(at: now, drawn: SecureRandom.number()) }
        content.chain = [
            signer.sign(
                identity, publicKey: key.publicKey, serial: serial(), validity: validity),
            signer.certificate,
        ]
        guard !settings.hosts.isEmpty else { return }
        content.hostChain = [
            signer.sign(
                hosts: settings.hosts, publicKey: key.publicKey, serial: serial(),
                validity: validity),
            signer.certificate,
        ]
    }

    /// Adopts a controller's security state. Returns false, and changes nothing, if this daemon's state is at least as
    /// new.
    mutating func learn(_ new: SecurityState) -> Bool {
        guard new.number > state.number else { return false }
        (state, content.state) = (new, new)
        return true
    }

    /// Adopts the certificates and the state that a controller issued. Throws `.malformed` if they are inconsistent.
    mutating func adopt(_ admission: Admission, _ claim: Claim) throws(DatabaseError) {
        func issuer(of certificate: Certificate) throws(DatabaseError) -> Certificate {
            let issuer = admission.state.authorities.lazy
                .compactMap { Certificate(der: $0.certificate) }
                .first { certificate.isSigned(by: $0) }
            guard let issuer, certificate.publicKey == content.key?.publicKey else {
                throw DatabaseError(
                    .malformed, "the controller sent a certificate that is not for this daemon")
            }
            return issuer
        }
        guard let own = Certificate(der: admission.certificate), own.identity == identity else {
            throw DatabaseError(.malformed, "the controller sent no certificate for \(identity)")
        }
        let chain = [own, try issuer(of: own)]
        if let host = admission.hostCertificate.flatMap({ Certificate(der: $0) }) {
            content.hostChain = [host, try issuer(of: host)]
        }
        content.chain = chain
        hasAskedForHosts = true
        recordAcceptance()
        // With a token, a daemon may come from another cluster, whose state does not count here.
        if case .token = claim,
            !trusted.contains(where: { $0.publicKey == chain[1].publicKey })
        {
            state.number = 0
        }
        _ = learn(admission.state)
    }

    // MARK: For TLS

    /// The trusted CAs. If external CAs are configured, their files replace the external CAs that `state` lists.
    public var trusted: [Certificate] {
        roots
            + state.authorities.filter { roots.isEmpty || $0.number > 0 }
            .compactMap { Certificate(der: $0.certificate) }
    }

    /// The external CAs as their files list them now; nil if the cluster has its own CA. By contrast, `state` lists the
    /// external CAs as of the cluster's creation.
    public var operatorsAuthorities: [CertificateAuthority]? {
        state.hasOperatorsAuthority && !roots.isEmpty ? Self.authorities(roots[...]) : nil
    }

    var clusterBinding: ClusterBinding? {
        guard let name = settings.files?.cluster else { return nil }
        let builtIn = state.authorities.filter { $0.number > 0 }
        return ClusterBinding(
            name: name, builtIn: builtIn.compactMap { Certificate(der: $0.certificate) })
    }

    mutating func recordIssuers() {
        issuers.update(
            trusted: trusted, intermediates: Array(content.chain.dropFirst()),
            cluster: clusterBinding)
    }

    /// The public key of the signing CA.
    var signingKey: Bytes? {
        state.signing.flatMap { Certificate(der: $0.certificate)?.publicKey }
    }

    /// Builds the certificate request. This daemon must already have a key.
    func request(_ claim: Claim) -> AdmissionRequest {
        guard let key = content.key else {
            preconditionFailure(
                "cannot install the certificate: no private key was generated for it")
        }
        let proof: AdmissionRequest.Credential =
            switch claim {
            case .token(let token): .token(number: token.number, secret: token.secret)
            case .membership: .membership
            case .renewal: .renewal(certificate: certificate?.der ?? [])
            }
        return AdmissionRequest(
            identity: identity, signingRequest: key.signingRequest(), proof: proof,
            hosts: settings.hosts)
    }

    /// Returns the TLS context for a certificate request. With a join token, it trusts only the CA that the token
    /// names.
    func context(_ claim: Claim) throws(DatabaseError) -> TLSContext {
        var fingerprint: Bytes?
        if case .token(let token) = claim { fingerprint = token.fingerprint }
        return try TLSContext(
            .dials, chain: [], key: nil, authorities: fingerprint == nil ? trusted : [],
            fingerprint: fingerprint)
    }
}
