import AdminAPI
import ControllerCore
import Cryptography
import EventLoop
import KVBase
import MetadataCore
import RPC
import SecurityCore
import ShardCore
import SystemdSupport
import Trust
import WireProtocol

/// Distributes the security state to all daemons, and reports to the core how far each has adopted it.
final class SecurityMonitor {
    private struct Peer: Hashable {
        var name: String
        var host: String
    }

    private static let dialsMax = 32
    private static let unauthenticatedMax = 1_000
    private static let unauthenticatedMemoryMillis: UInt64 = 86_400_000

    private let core: CoreDriver
    private let sessions: SessionTable
    private let keyring: Keyring
    private let rootSecret: RootSecretExchange
    private let dials: DialThrottle
    private let metrics: SecurityMetrics
    private let log: ComponentLog
    /// The nodes that proved their identity to a TLS probe.
    private var verifiedNodes: Set<Identity> = []
    /// When each unauthenticated peer was last seen, in milliseconds since 1970.
    private var unauthenticated: [Peer: UInt64] = [:]
    /// The revision of the security state that was last read from this controller's copy of the metadata.
    private var revision = Revision.none

    init(
        core: CoreDriver, sessions: SessionTable, keyring: Keyring, rootSecret: RootSecretExchange,
        dials: DialThrottle, metrics: SecurityMetrics, log: ComponentLog
    ) {
        self.core = core
        self.sessions = sessions
        self.keyring = keyring
        self.rootSecret = rootSecret
        self.dials = dials
        self.metrics = metrics
        self.log = log
    }

    /// Adopts a newly stored security state, and sends it to the connected nodes and routers. Standbys find it in their
    /// copy of the metadata.
    func distribute(_ state: SecurityState) {
        keyring.learn(state)
        rootSecret.trim(to: state)
        for session in sessions.values { session.send(state) }
    }

    /// Reloads the security state and shares the CA root secret. The active controller also reports to the core how far
    /// each daemon has adopted the state, and probes nodes for TLS. Called twice a second.
    func check() {
        readState()
        rootSecret.exchange()
        guard core.isActive, let controller = core.controller else {
            (verifiedNodes, unauthenticated) = ([], [:])
            return
        }
        let state = controller.security.state
        offerInitialState()
        recordUnauthenticatedPeers()
        metrics.update(controller.security, clock: EventLoop.wallClockMillis())
        guard state.number > 0 else { return }
        let members = members(state)
        core.step(.securityMembers(members))
        for member in members where member.isUp && !member.takesTLS {
            dial(member.identity, state, controller)
        }
    }

    /// Offers the core this controller's own security state to store, as long as the metadata has none.
    private func offerInitialState() {
        guard core.controller?.security.state.number == 0, keyring.state.number > 0 else { return }
        core.step(.foundSecurity(keyring.state))
    }

    /// Loads the security state from this controller's copy of the metadata, which is how standbys learn it.
    private func readState() {
        guard let copy = core.backend.state else { return }
        guard let record = copy.get(Security.storeKey) else { return adoptOpenMode(copy) }
        guard record.modRevision != revision else { return }
        do throws(DatabaseError) {
            keyring.learn(try Security.state(in: record.value))
            revision = record.modRevision
        } catch {
            // A controller that tries to take over fails on the same record.
            log.error(
                "cannot read the cluster's security state", [LogField("reason", error.message)])
        }
    }

    /// Turns authentication off if this controller's settings require it but it has joined an existing cluster without
    /// a security state. `security.mode = require` applies to new clusters only. A copy below the lowest format version
    /// proves nothing, because its offline upgrade may store the state.
    private func adoptOpenMode(_ copy: RevisionedState) {
        guard keyring.state.number == 1, copy.formatMarker?.isBelowLowest == false,
            !copy.range(prefix: Security.nodePrefix).isEmpty
        else { return }
        log.warning(
            "this cluster was created without security.mode = require, and accepts unauthenticated connections: see "
                + "kvctl security status")
        keyring.learn(SecurityState(number: 2))
    }

    // MARK: Daemons

    private func members(_ state: SecurityState) -> [SecurityMember] {
        var connected: [Identity: [ControllerSession]] = [:]
        for session in sessions.values {
            guard let identity = session.connection.peer?.identity else { continue }
            connected[identity, default: []].append(session)
        }
        return (core.controller?.daemons ?? []).map { daemon in
            let identity = Identity(daemon.kind.identity, daemon.name)
            let known = connected[identity] ?? []
            var member = SecurityMember(
                identity: identity, isUp: daemon.isUp,
                taken: known.map(\.securityConfirmed).max() ?? 0,
                takesTLS: daemon.kind == .router || verifiedNodes.contains(identity),
                hasRootSecret: false,
                isPlain: known.contains { $0.connection.speaker == .anonymous })
            guard daemon.kind == .controller else {
                // A daemon that has a certificate accepts TLS.
                if !known.isEmpty, !member.isPlain { member.takesTLS = true }
                // A node whose registration is refused must not replace the key of the registered node of that name.
                let admitted = known.filter {
                    daemon.kind != .node || core.controller?.nodes.id(on: $0.id) != nil
                }
                member.shown =
                    admitted.lazy.compactMap(\.connection.certificate)
                    .compactMap { [self] in unrecordedHolder($0, of: identity, state) }.first
                return member
            }
            let view = rootSecret.status(ofController: daemon.name)
            member.adoptedState = view?.number ?? 0
            member.takesTLS = view != nil
            // The secret of a CA that is being retired may be lost.
            member.hasRootSecret = state.authorities.allSatisfy {
                $0.number == 0 || $0.phase == .leaving || view?.signs.contains($0.number) == true
            }
            return member
        }
    }

    /// Returns the record to store for a certificate that a daemon presented. Nil if the metadata needs no new record
    /// of it, or if no CA of this cluster issued it.
    private func unrecordedHolder(
        _ certificate: Certificate, of identity: Identity, _ state: SecurityState
    ) -> CertificateHolder? {
        let issuedAt = CertificateSerial.issuedAt(certificate.serial)
        let key = SHA256.digest(certificate.publicKey)
        guard
            core.controller?.security.isUnrecorded(identity, key: key, issuedAt: issuedAt) == true,
            let authority = state.clustersAuthority(of: certificate)
        else { return nil }
        return CertificateHolder(
            identity: identity, key: key, issuedAt: issuedAt,
            end: UInt64(max(0, certificate.validity.upperBound)) * 1_000,
            authority: authority.number)
    }

    /// Starts a TLS probe of the node, unless probes are throttled, and adds it to `verifiedNodes` on success. Daemons
    /// switch to TLS for outgoing connections only once all nodes accept it.
    private func dial(_ identity: Identity, _ state: SecurityState, _ controller: Controller) {
        guard identity.kind == .node, dials.count < Self.dialsMax,
            dials.mayDial(identity, now: core.loop.now),
            state.hasOperatorsAuthority || controller.security.certificate(of: identity) != nil,
            let node = controller.nodes.elements.first(where: { $0.record.name == identity.name }),
            let address = try? SocketAddress.parse(node.record.rpcAddress),
            let context = try? TLSContext(
                .dials, chain: [], key: nil, authorities: keyring.credentials.trusted)
        else { return }
        dials.begin(identity)
        TLSProbe.dial(address, context, loop: core.loop) { [weak self] shown in
            guard let self else { return }
            dials.end(identity, succeeded: shown == identity, now: core.loop.now)
            if shown == identity { verifiedNodes.insert(identity) }
        }
    }

    // MARK: Unauthenticated peers

    /// Records the connected peers that are unauthenticated, which requiring authentication would lock out, and forgets
    /// those not seen for a day.
    private func recordUnauthenticatedPeers() {
        let now = EventLoop.wallClockMillis()
        unauthenticated = unauthenticated.filter {
            now < $0.value + Self.unauthenticatedMemoryMillis
        }
        for session in sessions.values {
            guard let peer = session.connection.peer else { continue }
            let host = session.connection.remoteAddress.host
            if session.connection.speaker == .anonymous {
                record(peer, host, at: now)
            } else if peer.role.isDaemon {
                // The daemon connected unauthenticated before it had a certificate.
                unauthenticated[Peer(name: peer.name, host: host)] = nil
            }
        }
    }

    /// Records the peer of a new connection if it is unauthenticated. This catches tools such as kvctl, which
    /// disconnect before the next periodic `check`.
    func recordIfUnauthenticated(_ session: ControllerSession) {
        guard session.connection.speaker == .anonymous, let peer = session.connection.peer else {
            return
        }
        record(
            peer, session.connection.remoteAddress.host,
            at: EventLoop.wallClockMillis())
    }

    private func record(_ peer: Hello, _ host: String, at now: UInt64) {
        let key = Peer(name: peer.name, host: host)
        guard unauthenticated[key] != nil || unauthenticated.count < Self.unauthenticatedMax
        else { return }
        unauthenticated[key] = now
    }

    /// The name of a daemon that is connected from another host than this controller's, if there is one.
    func daemonOnAnotherHost() -> String? {
        sessions.values.map(\.connection)
            .filter { !$0.remoteAddress.isOnThisHost(connectedTo: $0.localAddress) }
            .compactMap(\.peer).filter(\.role.isDaemon).map(\.name).min()
    }

    func unauthenticatedPeers() -> [StrangerView] {
        unauthenticated.map {
            StrangerView(name: $0.key.name, host: $0.key.host, lastSeen: $0.value)
        }.sorted { ($0.name, $0.host) < ($1.name, $1.host) }
    }
}

extension FormatUpgrade.Daemon.Kind {
    fileprivate var identity: Identity.Kind {
        switch self {
        case .controller: .controller
        case .node: .node
        case .router: .router
        }
    }
}

/// Connects with TLS, reports the peer's identity, and disconnects.
private final class TLSProbe: TCPConnectionDelegate {
    private static let timeout = Nanoseconds.seconds(2)

    private var completion: ((Identity?) -> Void)?

    /// Connects to `address`, and calls `completion` once, on the loop, with the peer's identity or nil on failure.
    static func dial(
        _ address: SocketAddress, _ context: TLSContext, loop: EventLoop,
        _ completion: @escaping (Identity?) -> Void
    ) {
        let probe = TLSProbe()
        probe.completion = completion
        _ = TCPConnection.connect(
            loop: loop, to: address, timeout: timeout, security: context, delegate: probe)
    }

    private func end(_ identity: Identity?) {
        guard let completion else { return }
        self.completion = nil
        completion(identity)
    }

    func connectionDidConnect(_ connection: TCPConnection) {
        end(connection.peerCertificate?.identity)
        connection.close()
    }

    func connection(_ connection: TCPConnection, didReceive bytes: UnsafeRawBufferPointer) {}
    func connectionDidDrain(_ connection: TCPConnection) {}

    func connectionDidClose(_ connection: TCPConnection, reason: DatabaseError?) {
        end(nil)
    }
}
