import AdminHTTP
import Configuration
import Cryptography
import EventLoop
import KVBase
import RPC
import SecurityCore
import SecurityFiles
import Synchronization
import SystemdSupport
import Trust

/// A snapshot of the access rules for the admin server's pages.
struct AdminAccess: Sendable {
    /// The admin pages that the setting `admin.open` can exempt from authentication.
    static let openable = ["livez", "readyz", "metrics"]
    /// The path to which Alertmanager posts alerts, which controllers log.
    static let alerts = "alerts"
    /// The path to which Alertmanager posts its heartbeat. That only clears a notice, so it has the same access rules as
    /// the metrics.
    private static let heartbeat = "alerts/heartbeat"
    /// The path prefix of Prometheus's service discovery pages, which have the same access rules as the metrics.
    private static let targets = "targets/"

    var state = SecurityState()
    /// Whether the operator has declared the cluster open to anonymous peers on other hosts.
    var isOpenToOtherHosts = false
    /// The CAs whose certificates are accepted.
    var issuers = Issuers()
    /// The pages of `openable` that need no authentication.
    var open: Set<String> = []
    /// The bearer token (`admin.token`) that grants access to the pages in `openable`, and allows posting alerts.
    var token: Bytes?

    /// Returns the 401 or 403 response for a request that is not authorized, or nil if it is allowed. `/debug` and
    /// posted alerts need no authentication where an anonymous peer has access to the cluster. `shown` is the path whose content would
    /// be served, if it differs from the requested one. `now` is in seconds since 1970.
    func refusal(of request: AdminRequest, showing shown: String? = nil, now: UInt64)
        -> AdminResponse?
    {
        let path = String((shown ?? request.path).dropFirst())
        let page = path.hasPrefix(Self.targets) || path == Self.heartbeat ? "metrics" : path
        let isOfDebug = page == "debug" || page.hasPrefix("debug/")
        let isOptional = state.mode != .require
        let admitsAnonymous = isOptional && (request.isLocal || isOpenToOtherHosts)
        guard
            isOfDebug || page == Self.alerts
                ? !admitsAnonymous : Self.openable.contains(page) && !open.contains(page)
        else { return nil }
        let field = request.field("Authorization") ?? ""
        if !isOfDebug, let token,
            SecureBytes.areEqual(Bytes(field.utf8), Bytes("Bearer ".utf8) + token)
        {
            return nil
        }
        // HEAD is GET without the page.
        let isAction = request.method == "POST"
        let wanted = isAction ? OperatorRole.operator : .viewer
        guard field.hasPrefix("Rangekeeper ") else {
            let reason =
                isOptional && (isOfDebug || page == Self.alerts)
                ? DatabaseError.closedToOtherHosts("this daemon").message
                : "this page requires the role \(wanted.name): use kvctl debug page"
            return .text(reason + "\n", status: 401)
        }
        do throws(DatabaseError) {
            let identity = try SignedAuthorization.read(
                field, isAction ? "POST" : "GET", request.path, state, issuers: issuers, now: now)
            guard let role = state.role(of: identity), role >= wanted else {
                return .text("\(identity) does not have the role \(wanted.name)\n", status: 403)
            }
            return nil
        } catch {
            return .text("\(error.message)\n", status: 401)
        }
    }
}

extension DaemonContext {
    /// Gives the admin server this daemon's credentials and the cluster's users. Any thread may
    /// call it, and the first call must precede `startAdmin`.
    public func setCredentials(_ credentials: Credentials) {
        let content = credentials.content
        let certificate = content.key.flatMap { key in
            content.hostChain.isEmpty
                ? nil : AdminCertificate(key: key.pem, chain: content.hostChain.flatMap(\.pem))
        }
        state.withLock {
            $0.security = credentials.state
            $0.isOpenToOtherHosts = credentials.settings.isOpen
            $0.issuers = credentials.issuers
            $0.origins = OriginPolicy(hosts: credentials.settings.hosts)
            $0.adminCertificate = certificate ?? $0.adminCertificate
        }
        installAdminCertificate()
    }

    /// Keeps the admin server's credentials up to date with each change of the keyring, on the
    /// keyring's thread.
    public func follow(_ keyring: Keyring) {
        setCredentials(keyring.credentials)
        keyring.onChange { [self, unowned keyring] in setCredentials(keyring.credentials) }
    }

    /// Installs the admin server's certificate, if that server uses TLS.
    func installAdminCertificate() {
        let (server, certificate) = state.withLock { ($0.adminServer, $0.adminCertificate) }
        guard let server, server.isSecure,
            !server.setCertificate(certificate ?? Self.provisionalCertificate)
        else { return }
        log.component("daemon").error("the admin HTTP server cannot use the new certificate")
    }

    /// A temporary, untrusted certificate for the admin server, used until the daemon has a real one. A client that
    /// skips verification can then still connect, and learn why the real one is missing.
    private static let provisionalCertificate: AdminCertificate = {
        let (key, now) = (PrivateKey(), Int64(EventLoop.wallClockNanoseconds() / 1_000_000_000))
        let certificate = Signer(rootSecret: RootSecret.generate(), number: 0).sign(
            hosts: ["not-admitted.invalid"], publicKey: key.publicKey, serial: 1,
            validity: now - 86_400...now + 365 * 86_400)
        return AdminCertificate(key: key.pem, chain: certificate.pem)
    }()

    /// Wraps a page in the access check.
    func guarded(_ page: @escaping AdminServer.Handler) -> AdminServer.Handler {
        { [self] request in originRefusal(of: request) ?? refusal(of: request) ?? page(request) }
    }

    /// Returns the refusal for a browser request from a foreign origin or to an unknown host name, or nil. The host
    /// name is not checked for programs, for health probes, some of which pose as browsers, or for runbook links.
    private func originRefusal(of request: AdminRequest) -> AdminResponse? {
        let allowsAnyHost =
            ["/livez", "/readyz"].contains(request.path) || request.path.hasPrefix("/runbooks/")
        return state.withLock(\.origins)
            .refusal(of: request, checksHost: request.mayBeFromBrowser && !allowsAnyHost)
            .map { .text($0.reason + "\n", status: $0.status) }
    }

    /// Checks a request against the current access rules. Returns the error response, or nil if the request is allowed.
    /// `shown` is the path whose content would be served, if it differs from the requested one.
    func refusal(of request: AdminRequest, showing shown: String? = nil) -> AdminResponse? {
        let (security, isOpen, issuers, settings) = state.withLock {
            ($0.security, $0.isOpenToOtherHosts, $0.issuers, $0.settings)
        }
        let access = AdminAccess(
            state: security, isOpenToOtherHosts: isOpen, issuers: issuers,
            open: Set(settings.list("admin.open")),
            token: settings.optionalString("admin.token").map { Bytes($0.utf8) })
        let now = EventLoop.wallClockNanoseconds() / 1_000_000_000
        return access.refusal(of: request, showing: shown, now: now)
    }
}
