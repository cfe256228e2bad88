import Cryptography
import EventLoop
import KVBase
import Metrics
import RPC
import ReplicatedLog
import SecurityCore
import SecurityFiles
import Synchronization
import SystemdSupport
import WireProtocol

/// Obtains, renews and stores a daemon's certificates, on the loop's thread. A temporary thread
/// writes the files, so that a hanging disk blocks nothing.
public final class Keyring {
    public private(set) var credentials: Credentials
    /// Why this daemon lacks a valid certificate that it wants, or nil.
    public private(set) var problem: String?
    /// Returns whether the node with this ID has this name. The check is needed because a certificate has only the
    /// name. By default it accepts all nodes; controllers make the check when a node registers.
    public var knowsNode: (_ id: NodeID, _ name: String) -> Bool = { _, _ in true }
    /// Returns the addresses of controllers that may admit this daemon.
    private var controllers: () -> [SocketAddress] = { [] }
    /// The transport whose connections this keyring secures.
    private weak var transport: RPCTransport?

    private let loop: EventLoop
    private let log: ComponentLog
    private let clock: () -> UInt64
    private let directory: SecurityDirectory
    private let jobs: BackgroundJobs
    private let enroller: CertificateEnroller
    private let shared = SharedState()
    private var refusals = RefusalLog()
    private var repeated = RepeatedRefusals()
    private var contexts = Contexts()
    private var observers: [() -> Void] = []
    private var whenReady: [() -> Void] = []
    private var isReviewDue = false

    /// The files that are being written.
    private var saving: Set<SecurityDirectory.File> = []
    private var savers: [(DatabaseError?) -> Void] = []
    private var isApplying = false
    /// The earliest time at which a controller's refusal may trigger another renewal. The limit is needed because one
    /// controller, for example with a wrong clock, may keep refusing.
    private var nextForcedRenewal = Instant.origin
    /// When `step` next checks the certificate, unless an event brings that forward.
    private var nextStep = Instant.origin
    private var isClosed = false

    /// The TLS contexts, which are rebuilt when the credentials or the state change.
    private struct Contexts {
        var dialling: TLSContext?
        var accepting: TLSContext?
        var clients: TLSContext?
    }

    /// Values that the admin server's thread reads.
    private final class SharedState: Sendable {
        /// When this daemon's certificate, or a CA in its chain, expires, in seconds since 1970; 0 without a
        /// certificate.
        let end = Atomic<Int64>(0)
        /// The incoming connections that this daemon refused, by error code.
        let refusals = Mutex<[ErrorCode: UInt64]>([:])

        static let reasons: [ErrorCode] = [
            .unavailable, .overloaded, .fenced, .refused, .malformed, .unauthenticated,
        ]
    }

    private static let tickInterval = Nanoseconds.seconds(1)
    /// The time between checks when all is well, and after a refusal.
    private static let idleInterval = Nanoseconds.seconds(60)
    private static let forcedRenewalInterval = Nanoseconds.seconds(600)
    /// The time until a retry if no controller could be reached.
    private static let retryInterval = Nanoseconds.seconds(5)
    /// The period over which daemons spread their renewals after the signing CA has changed.
    private static let exchangeTime = Nanoseconds.seconds(20)

    /// Creates the keyring and its TLS contexts. A controller that has the root secret and needs a certificate signs it
    /// at once. `clock` returns the time in milliseconds since 1970.
    public init(
        _ credentials: Credentials, loop: EventLoop, log: ComponentLog,
        operations: FileOperations = SecurityDirectory.privateFiles,
        clock: @escaping () -> UInt64 = { EventLoop.wallClockNanoseconds() / 1_000_000 }
    ) {
        self.credentials = credentials
        self.loop = loop
        self.log = log
        self.clock = clock
        directory = SecurityDirectory(credentials.settings.directories, operations: operations)
        jobs = BackgroundJobs(loop)
        enroller = CertificateEnroller(loop: loop, clock: clock)
        for remark in credentials.warnings { log.warning(remark) }
        makeContexts()
        // A controller signs its own certificate before any peer connects.
        if credentials.step(at: clock()) == .sign { step() }
    }

    /// Starts obtaining and renewing the certificate. `controllers` returns where to ask.
    public func start(_ controllers: @escaping () -> [SocketAddress]) {
        self.controllers = controllers
        step()
        loop.schedule(after: Self.tickInterval, repeating: Self.tickInterval) { [weak self] in
            guard let self, loop.now >= nextStep else { return }
            step()
        }
    }

    /// Makes this keyring authenticate all connections of `transport`. Established connections are checked again
    /// whenever the credentials change, and periodically for expired certificates.
    public func secure(_ transport: RPCTransport) {
        transport.security = self
        self.transport = transport
        transport.didRefuse = { [weak self] in self?.record($1, from: $0) }
        transport.wasRefused = { [weak self] address, _ in self?.wasRefused(by: address) }
    }

    /// Schedules a certificate renewal if `address`, which has refused this daemon, is a controller; at most once per
    /// `forcedRenewalInterval`. The renewal's result shows whether the certificate was revoked, which a revoked daemon
    /// cannot learn from the security state.
    private func wasRefused(by address: SocketAddress) {
        guard !credentials.isRejected, certificate != nil, loop.now >= nextForcedRenewal,
            controllers().contains(address)
        else { return }
        credentials.isRejected = true
        nextForcedRenewal = loop.now + Self.forcedRenewalInterval
        nextStep = loop.now
    }

    /// The hosts that were refused repeatedly in the recent past, and why.
    public var persistentRefusals: [(host: String, reason: String)] {
        repeated.list(now: loop.now)
    }

    private func record(_ error: DatabaseError, from address: SocketAddress) {
        if error.code == .unauthenticated {
            repeated.record(address.host, error.message, now: loop.now)
        }
        let reason = SharedState.reasons.contains(error.code) ? error.code : .refused
        shared.refusals.withLock { $0[reason, default: 0] += 1 }
        // Without any authentication, other refusals are not a misconfiguration.
        guard state.number > 0 || error.code == .unauthenticated,
            let times = refusals.record(error.message, from: address.host, at: loop.now)
        else { return }
        log.warning(
            "connection refused",
            [LogField("address", address), LogField("reason", error.message)]
                + (times > 1 ? [LogField("times", times)] : []))
    }

    public func register(in metrics: MetricsRegistry) {
        let shared = shared
        metrics.collector(
            "kv_connections_refused_total", .counter,
            "Connections from other daemons and tools that this daemon rejected, by reason."
        ) {
            let counts = shared.refusals.withLock { $0 }
            return SharedState.reasons.map {
                MetricSample(
                    labels: [MetricLabel("reason", "\($0)")], value: Double(counts[$0] ?? 0))
            }
        }
        metrics.collector(
            "kv_security_certificate_expiry_timestamp_seconds", .gauge,
            "When this daemon's certificate, or a CA in its chain, expires, in seconds since 1970."
        ) {
            let end = shared.end.load(ordering: .relaxed)
            return end == 0 ? [] : [MetricSample(labels: [], value: Double(end))]
        }
    }

    public var identity: Identity { credentials.identity }
    public var state: SecurityState { credentials.state }
    public var certificate: Certificate? { credentials.certificate }
    /// When `certificate` or a CA in its chain expires, in seconds since 1970.
    public var chainExpiry: Int64 { shared.end.load(ordering: .relaxed) }
    public var rootSecret: Bytes? { credentials.content.rootSecret }

    /// The TLS context for a router's Redis clients, whose certificates are optional. Nil while the router has no
    /// certificate.
    public var clients: TLSContext? { contexts.clients }

    /// The TLS context for outgoing connections that must use TLS whatever the cluster's security mode. Nil while this
    /// daemon has no certificate.
    public var secureDialling: TLSContext? { certificate == nil ? nil : contexts.dialling }

    /// Whether this daemon meets its cluster's security requirements.
    public var isReady: Bool { state.mode != .require || credentials.isGood(at: clock()) }

    /// Whether a caller without credentials has access. `isLocal` is whether it is on this daemon's host.
    public func admitsAnonymous(isLocal: Bool) -> Bool {
        acceptsPlaintext && (isLocal || isOpenToOtherHosts)
    }

    /// Runs `body` at once if `isReady`, or else as soon as the daemon becomes ready.
    public func whenReady(_ body: @escaping () -> Void) {
        if isReady { body() } else { whenReady.append(body) }
    }

    /// Registers `body` to run after every change of the state or the certificates.
    public func onChange(_ body: @escaping () -> Void) { observers.append(body) }

    /// Stops the keyring's background work, and writes the unsaved files, ignoring errors. Call it after the event loop
    /// has ended.
    public func close() {
        isClosed = true
        jobs.close()
        let left = credentials.unsaved.union(saving)
        guard !left.isEmpty else { return }
        try? directory.write(credentials.content, left)
    }

    // MARK: News

    /// Adopts a controller's security state if its number is higher than the current one. The state takes effect at
    /// once, and is written to disk shortly after. In any case it records that a controller has accepted this daemon.
    public func learn(_ new: SecurityState) {
        if credentials.isRejected { nextStep = loop.now }
        credentials.recordAcceptance()
        let before = credentials
        guard credentials.learn(new) else { return }
        credentials.unsaved.insert(.state)
        if before.certificate != nil, before.signingKey != credentials.signingKey {
            let time = UInt64.random(in: 0..<Self.exchangeTime.count)
            nextStep = loop.now + Nanoseconds(time)
        } else {
            nextStep = loop.now
        }
        didChange()
        if loop.now >= nextStep { step() }
    }

    /// On a controller, durably stores a root secret that was generated or received.
    public func store(rootSecret: Bytes) throws(DatabaseError) {
        var content = credentials.content
        content.rootSecret = rootSecret
        try directory.write(content, [.seal])
        credentials.content.rootSecret = rootSecret
        step()
    }

    private func didChange() {
        credentials.recordIssuers()
        makeContexts()
        save()
        reviewSoon()
        for observer in observers { observer() }
        beginIfReady()
    }

    /// Runs the callbacks of `whenReady`, if the daemon is ready.
    private func beginIfReady() {
        guard isReady else { return }
        let waiting = whenReady
        whenReady = []
        for body in waiting { body() }
    }

    /// Schedules checking all open connections against the current credentials. It runs after pending output, so that a
    /// client whose own request ends its access still gets the response.
    private func reviewSoon() {
        guard !isReviewDue else { return }
        isReviewDue = true
        loop.schedule(after: .zero) { [weak self] in
            guard let self else { return }
            isReviewDue = false
            transport?.review()
        }
    }

    private func makeContexts() {
        let content = credentials.content
        let trusted = credentials.trusted
        func context(
            _ side: TLSContext.Side, _ chain: [Certificate], _ version: TLSContext.Version = .tls13
        ) -> TLSContext? {
            do throws(DatabaseError) {
                return try TLSContext(
                    side, chain: chain, key: content.key, authorities: trusted,
                    cluster: credentials.clusterBinding, minimumVersion: version)
            } catch {
                log.error("cannot set up TLS", [LogField("reason", error.message)])
                return nil
            }
        }
        contexts.dialling = context(.dials, content.chain)
        contexts.accepting =
            content.chain.isEmpty ? nil : context(.accepts(asks: true), content.chain)
        contexts.clients =
            content.hostChain.isEmpty
            ? nil
            : context(
                .accepts(asks: true), content.hostChain, credentials.settings.clientTLSVersion)
        shared.end.store(certificate.map(credentials.issuers.end) ?? 0, ordering: .relaxed)
    }

    // MARK: Files

    /// Writes the unsaved files, and calls `then` once they are durable or the write has failed.
    private func save(_ then: ((DatabaseError?) -> Void)? = nil) {
        if let then { savers.append(then) }
        guard saving.isEmpty else { return }
        let files = credentials.unsaved
        let waiting = savers
        savers = []
        guard !files.isEmpty, !directory.paths.isEmpty else {
            for saver in waiting { saver(nil) }
            return
        }
        credentials.unsaved = []
        saving = files
        let (directory, content) = (directory, credentials.content)
        jobs.run("keyring") { () throws(DatabaseError) in
            try directory.write(content, files)
        } _: { [weak self] result in
            guard let self else { return }
            saving = []
            var error: DatabaseError?
            if case .failure(let failure) = result {
                error = failure
                // The next `step` writes them again.
                credentials.unsaved.formUnion(files)
                log.warning("cannot save certificates", [LogField("reason", failure.message)])
            }
            for saver in waiting { saver(error) }
            // Callers that arrived meanwhile get the result of another attempt.
            if !savers.isEmpty || (error == nil && !credentials.unsaved.isEmpty) { save() }
        }
    }

    // MARK: Certificates

    /// Checks whether this daemon's certificates need any action, and takes it.
    private func step() {
        guard !isClosed, !isApplying else { return }
        nextStep = loop.now + Self.idleInterval
        if !credentials.unsaved.isEmpty { save() }
        let now = clock()
        switch credentials.step(at: now) {
        case .rest:
            if credentials.settings.files != nil { readFiles() } else { problem = nil }
            checkLocalController()
        case .sign:
            credentials.sign(at: now)
            credentials.unsaved.formUnion([.key, .certificate, .host])
            problem = nil
            didChange()
        case .stuck(let why):
            wait(for: why, Self.retryInterval)
            readToken()
            checkLocalController()
        case .ask(let claim): ask(claim)
        }
        // A corrected clock may have made the certificate valid.
        beginIfReady()
        // Peers' certificates may have expired.
        reviewSoon()
    }

    private func wait(for why: String, _ time: Nanoseconds) {
        nextStep = loop.now + time
        guard problem != why, credentials.settings.files != nil || credentials.isInNeed(at: clock())
        else { return }
        problem = why
        let isAdmitted = credentials.isGood(at: clock())
        log.warning(
            isAdmitted ? "this daemon cannot renew its certificate" : "waiting to join the cluster",
            [LogField("reason", why)], event: isAdmitted ? nil : .admissionWaits)
    }

    /// Requests a certificate. The key is made durable first, so that a retry comes from the same identity.
    private func ask(_ claim: Credentials.Claim) {
        let addresses = controllers()
        guard !addresses.isEmpty else {
            return wait(for: "no controller address is known", Self.retryInterval)
        }
        isApplying = true
        if credentials.prepareKey() { credentials.unsaved.insert(.key) }
        save { [weak self] error in
            guard let self else { return }
            if let error { return didApply(.unanswered(error), claim) }
            apply(claim, addresses)
        }
    }

    private func apply(_ claim: Credentials.Claim, _ addresses: [SocketAddress]) {
        do throws(DatabaseError) {
            let application = CertificateEnroller.Application(
                request: credentials.request(claim), context: try credentials.context(claim),
                controllers: addresses,
                namesOwnAddress: credentials.settings.namesOwnAddress)
            enroller.apply(application) { [weak self] in self?.didApply($0, claim) }
        } catch {
            didApply(.refused(error), claim)
        }
    }

    private func didApply(_ outcome: CertificateEnroller.Outcome, _ claim: Credentials.Claim) {
        isApplying = false
        switch outcome {
        case .admitted(let admission):
            let before = credentials
            do throws(DatabaseError) {
                try credentials.adopt(admission, claim)
            } catch {
                return wait(for: error.message, Self.idleInterval)
            }
            credentials.unsaved.formUnion([.state, .host, .certificate])
            // Connections that began without the certificate may still fail. A renewal would then be
            // refused, since a new controller is not a member yet, and it would discard its key.
            if before.certificate == nil, identity.kind == .controller, let transport {
                nextForcedRenewal = loop.now + transport.helloTimeout
            }
            problem = nil
            log.notice(
                before.certificate == nil
                    ? "this daemon now has a certificate" : "this daemon has a new certificate",
                [LogField("identity", identity)], event: .certificateRenewed)
            didChange()
            nextStep = loop.now + Self.idleInterval
        case .refused(let error):
            let goesOn = credentials.failed(claim, error, isAnswered: true)
            wait(for: error.message, goesOn ? .zero : Self.idleInterval)
            readToken()
        case .unanswered(let error):
            let goesOn = credentials.failed(claim, error, isAnswered: false)
            wait(for: error.message, goesOn ? .zero : Self.retryInterval)
        }
    }

    /// Rereads the token file, which an operator may have replaced.
    private func readToken() {
        guard let path = credentials.settings.token else { return }
        jobs.run("join token") { () throws(DatabaseError) in
            Credentials.token(in: path)
        } _: { [weak self] result in
            guard let self, case .success(let token) = result, token != credentials.token else {
                return
            }
            credentials.token = token
            step()
        }
    }

    /// If this daemon has no certificate, rereads the local controller's files in the background, and signs a
    /// certificate with the root secret in them if it can. The controller may have appeared, or got its root secret,
    /// since the last check.
    private func checkLocalController() {
        let settings = credentials.settings
        guard settings.controller != nil, certificate == nil else { return }
        nextStep = loop.now + Self.retryInterval
        jobs.run("controller") { () throws(DatabaseError) in
            Credentials.neighbour(settings)
        } _: { [weak self] result in
            guard let self, case .success(let neighbour?) = result else { return }
            guard credentials.join(neighbour, at: clock()) else { return }
            problem = nil
            log.notice(
                "this daemon now has a certificate", [LogField("identity", identity)],
                event: .certificateRenewed)
            didChange()
        }
    }

    /// Rereads the files of an operator's own CA, which the operator replaces before they expire.
    private func readFiles() {
        guard let files = credentials.settings.files else { return }
        let identity = identity
        jobs.run("certificates") { () throws(DatabaseError) in
            try Credentials.read(files, for: identity)
        } _: { [weak self] result in
            guard let self else { return }
            switch result {
            case .failure(let error): wait(for: error.message, Self.idleInterval)
            case .success(let read):
                let (shown, objection) = credentials.usable(of: read)
                if let objection {
                    wait(
                        for: "\(files.certificate) would be refused: \(objection)",
                        Self.idleInterval)
                } else {
                    problem = nil
                }
                guard credentials.adopt(shown) else { return }
                log.notice("this daemon has a new certificate", event: .certificateRenewed)
                didChange()
            }
        }
    }
}

extension Keyring: ConnectionSecurity {
    /// The TLS context for outgoing connections; nil means plain text. Unless the cluster requires TLS, it is nil until
    /// `state.dialsSecurely` is set and this daemon has a valid certificate.
    public var dialling: TLSContext? {
        switch state.mode {
        case .require: contexts.dialling
        case .open, .accept:
            state.dialsSecurely && credentials.isGood(at: clock()) ? contexts.dialling : nil
        }
    }

    public var accepting: TLSContext? { contexts.accepting }
    public var acceptsPlaintext: Bool { state.mode != .require }
    public var isOpenToOtherHosts: Bool { credentials.settings.isOpen }

    public var own: (chain: [Certificate], key: PrivateKey)? {
        let content = credentials.content
        guard let key = content.key, !content.chain.isEmpty else { return nil }
        return (content.chain, key)
    }

    public func refusal(of hello: Hello, _ certificate: Certificate?) -> DatabaseError? {
        guard let certificate else {
            // The connection decides whether plaintext is allowed, but a revoked daemon may not use
            // it.
            guard state.dialsSecurely, let claimed = hello.claimed,
                state.revocations.contains(where: { $0.identity == claimed })
            else { return nil }
            return DatabaseError(
                .unauthenticated,
                "the certificate of \(claimed) was revoked; to let it rejoin, run: kvctl"
                    + " join-token create --role \(claimed.kind.rawValue) --name"
                    + " \(Shell.quote(claimed.name))")
        }
        guard let identity = certificate.identity else {
            return DatabaseError(
                .unauthenticated,
                "the certificate of \(hello.name) has no identity that is valid in this cluster")
        }
        func refuse(_ why: String) -> DatabaseError {
            DatabaseError(.unauthenticated, "the certificate of \(identity) \(why)")
        }
        guard !state.isRevoked(certificate) else {
            return refuse("was revoked")
        }
        guard certificate.validity.contains(Int64(clock() / 1_000)) else {
            return refuse("has expired or is not valid yet, by the clock of \(self.identity)")
        }
        // This also covers handshakes that were under way when the CA was dropped.
        guard !credentials.issuers.former.contains(where: certificate.isSigned) else {
            return refuse("was issued by a CA that is no longer trusted")
        }
        guard hello.isProven(by: identity) else {
            return refuse("is not valid for \(hello.role) \(hello.name)")
        }
        guard hello.role != .node || hello.node == .none || knowsNode(hello.node, hello.name) else {
            return refuse("is not valid for node \(hello.node), which is a different node")
        }
        return nil
    }
}

extension Hello {
    fileprivate var claimed: Identity? {
        switch role {
        case .node: Identity(.node, name)
        case .router: Identity(.router, name)
        case .controller: Identity(.controller, name)
        case .operatorTool, .joiner: nil
        }
    }
}
