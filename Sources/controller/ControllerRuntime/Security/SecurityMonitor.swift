// Distributes the security state to all daemons and tracks their progress.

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

/// What the active controller knows of other daemons' security beyond the stored metadata.
struct ObservedSecurity {
    /// Nodes that showed who they are when they were dialled by TLS.
    var securely: Set<Identity> = []
    /// What other controllers said last, by name: by TLS too.
    var controllers: [String: (view: SealView, at: Instant)] = [:]
    /// Nodes and controllers that are being dialled, and when those that did not answer so are dialled again.
    var dialling: Set<Identity> = []
    var dialledAgain: [Identity: Instant] = [:]
    /// When each unauthenticated peer was last seen, by name and host.
    var unproven: [Stranger: UInt64] = [:]
    /// Of the state that this controller has read last in its copy of the metadata.
    var revision = Revision.none

    struct Stranger: Hashable {
        var name: String
        var host: String
    }

    func mayDial(_ identity: Identity, now: Instant) -> Bool {
        !dialling.contains(identity) && dialledAgain[identity].map { now >= $0 } ?? true
    }

    mutating func dialled(_ identity: Identity, answers: Bool, now: Instant) {
        dialling.remove(identity)
        dialledAgain[identity] = answers ? nil : now + Self.dialInterval
    }

    private static let dialInterval = Nanoseconds.seconds(3)
    static let strangersMax = 1_000
    /// In milliseconds.
    static let strangerMemory: UInt64 = 86_400_000
}

/// Keys derived from this controller's root secret. Rebuilt when the secret or the CAs change.
struct RootSecretKeys {
    var seal: Bytes = []
    var authorities: [CertificateAuthority] = []
    var signers: [UInt32: Signer] = [:]
}

extension ControllerServer {
    private static let dialsMax = 32

    /// The authorities that this controller can sign for, by number, with their keys.
    var signers: [UInt32: Signer] {
        let (seal, authorities) = (keyring.seal ?? [], keyring.state.authorities)
        if ownSeal.seal != seal || ownSeal.authorities != authorities {
            ownSeal = RootSecretKeys(seal: seal, authorities: authorities)
            for authority in authorities {
                ownSeal.signers[authority.number] = RootSecret.signer(for: authority, seal: seal)
            }
        }
        return ownSeal.signers
    }

    /// The signing CA. Nil if there is none or this controller lacks its root secret.
    var signer: Signer? { keyring.state.signing.flatMap { signers[$0.number] } }

    // MARK: Telling

    /// What counts is stored: all daemons hear of it at once. Controllers find it in their copy of the metadata.
    func tell(_ state: SecurityState) {
        keyring.learn(state)
        trimRootSecret(to: state)
        for session in sessions.values { session.tell(state) }
    }

    /// Twice a second.
    func lookAtSecurity() {
        readSecurity()
        exchangeRootSecrets()
        guard isActing, let controller else {
            (look.securely, look.unproven) = ([], [:])
            return
        }
        let state = controller.security.state
        offerSecurity()
        noteStrangers()
        securityMetrics.update(
            controller.security, clock: EventLoop.wallClockNanoseconds() / 1_000_000)
        guard state.number > 0 else { return }
        let members = members(state)
        step(.securityMembers(members))
        for member in members where member.isUp && !member.takesTLS {
            dial(member.identity, state, controller)
        }
    }

    /// Gives the core what this controller goes by, while the metadata have nothing.
    func offerSecurity() {
        guard controller?.security.state.number == 0, keyring.state.number > 0 else { return }
        step(.foundSecurity(keyring.state))
    }

    /// Controllers that stand by go by their copy.
    private func readSecurity() {
        guard let copy = home.state else { return }
        guard let record = copy.get(Security.storeKey) else { return leaveFounding(copy) }
        guard record.modRevision != look.revision else { return }
        do throws(DatabaseError) {
            keyring.learn(try Security.state(in: record.value))
            look.revision = record.modRevision
        } catch {
            // Whoever comes to act ends with it.
            log.error(
                "cannot read the cluster's security state", [LogField("reason", error.message)])
        }
    }

    /// `security.mode` applies to new clusters only. A controller that joins a cluster without
    /// authentication adopts that cluster's mode.
    private func leaveFounding(_ copy: RevisionedState) {
        guard keyring.state.number == 1, !rise.isFounding,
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
        return (controller?.daemons ?? []).map { daemon in
            let identity = Identity(daemon.kind.identity, daemon.name)
            let known = connected[identity] ?? []
            var member = SecurityMember(
                identity: identity, isUp: daemon.isUp,
                taken: known.map(\.securityTaken).max() ?? 0,
                takesTLS: daemon.kind == .router || look.securely.contains(identity),
                hasSeal: false, isPlain: known.contains { $0.connection.speaker == .nobody })
            guard daemon.kind == .controller else {
                // Who has a certificate takes TLS.
                if !known.isEmpty, !member.isPlain { member.takesTLS = true }
                // A node that is refused must not replace the key of the one that has the name.
                let admitted = known.filter {
                    daemon.kind != .node || controller?.nodes.id(on: $0.id) != nil
                }
                member.shown =
                    admitted.lazy.compactMap(\.connection.certificate)
                    .compactMap { [self] in news($0, of: identity, state) }.first
                return member
            }
            let isOwn = daemon.name == settings.core.name
            let view = isOwn ? sealView() : look.controllers[daemon.name]?.view
            member.taken = view?.number ?? 0
            member.takesTLS = view != nil
            // The secret of one that leaves may be lost.
            member.hasSeal = state.authorities.allSatisfy {
                $0.number == 0 || $0.phase == .leaving || view?.signs.contains($0.number) == true
            }
            return member
        }
    }

    /// What a daemon has proven itself with, unless the metadata have it.
    private func news(
        _ certificate: Certificate, of identity: Identity, _ state: SecurityState
    ) -> CertificateHolder? {
        let issuedAt = CertificateSerial.issuedAt(certificate.serial)
        let key = SHA256.digest(certificate.publicKey)
        guard controller?.security.isNews(identity, key: key, issuedAt: issuedAt) == true,
            let authority = state.clustersAuthority(of: certificate)
        else { return nil }
        return CertificateHolder(
            identity: identity, key: key, issuedAt: issuedAt,
            end: UInt64(max(0, certificate.validity.upperBound)) * 1_000,
            authority: authority.number)
    }

    /// Sees whether who dials this node by TLS meets it: only then do all dial so.
    private func dial(_ identity: Identity, _ state: SecurityState, _ controller: Controller) {
        guard identity.kind == .node, look.dialling.count < Self.dialsMax,
            look.mayDial(identity, now: loop.now),
            state.hasOperatorsAuthority || controller.security.certificate(of: identity) != nil,
            let node = controller.nodes.elements.first(where: { $0.record.name == identity.name }),
            let address = try? SocketAddress.parse(node.record.rpcAddress),
            let context = try? TLSContext(
                .dials, chain: [], key: nil, authorities: keyring.credentials.trusted)
        else { return }
        look.dialling.insert(identity)
        TLSProbe.dial(address, context, loop: loop) { [weak self] shown in
            guard let self else { return }
            look.dialled(identity, answers: shown == identity, now: loop.now)
            if shown == identity { look.securely.insert(identity) }
        }
    }

    // MARK: Strangers

    /// Records the peers that requiring authentication would lock out.
    private func noteStrangers() {
        let now = EventLoop.wallClockNanoseconds() / 1_000_000
        look.unproven = look.unproven.filter { now < $0.value + ObservedSecurity.strangerMemory }
        for session in sessions.values {
            guard let peer = session.connection.peer else { continue }
            let host = session.connection.remoteAddress.host
            if session.connection.speaker == .nobody {
                note(peer, host, at: now)
            } else if peer.role.isDaemon {
                // It came without proof before it had a certificate.
                look.unproven[ObservedSecurity.Stranger(name: peer.name, host: host)] = nil
            }
        }
    }

    /// Tools are gone before anybody looks.
    func noteStranger(on session: ControllerSession) {
        guard session.connection.speaker == .nobody, let peer = session.connection.peer else {
            return
        }
        note(
            peer, session.connection.remoteAddress.host,
            at: EventLoop.wallClockNanoseconds() / 1_000_000)
    }

    private func note(_ peer: Hello, _ host: String, at now: UInt64) {
        let stranger = ObservedSecurity.Stranger(name: peer.name, host: host)
        guard look.unproven[stranger] != nil || look.unproven.count < ObservedSecurity.strangersMax
        else { return }
        look.unproven[stranger] = now
    }
}

extension ControllerSession {
    /// Of nodes and routers that know its level.
    func tell(_ state: SecurityState) {
        guard let peer = connection.peer, peer.role == .node || peer.role == .router,
            peer.levels.highest >= FormatVersion.authentication.rawValue, state.number > 0
        else { return }
        let told = peer.role == .router ? state : state.withoutPasswords
        connection.send(.security) { told.encode(into: &$0) }
        // Who answers what was sent behind it has taken it.
        securityTold.append(state.number)
        connection.didMeasure = { [weak self] _ in
            guard let self, !securityTold.isEmpty else { return }
            securityTaken = securityTold.removeFirst()
        }
        connection.ping()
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

/// Dials by TLS, looks at who answers, and hangs up.
private final class TLSProbe: TCPConnectionDelegate {
    private static let timeout = Nanoseconds.seconds(2)

    private var completion: ((Identity?) -> Void)?

    /// `completion` is called once, from the loop.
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
