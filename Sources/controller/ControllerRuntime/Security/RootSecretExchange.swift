import AdminAPI
import Cryptography
import EventLoop
import KVBase
import RPC
import SecurityCore
import SystemdSupport
import Trust
import WireProtocol

/// Holds the signing keys of the CAs, and distributes the root secret from which they derive. Controllers only push the
/// secret to their peers' registered addresses: nobody can request it, even with a certificate forged from a stolen
/// secret.
final class RootSecretExchange {
    /// Caches the signing keys, which are derived again when the secret or the CAs change.
    private struct DerivedKeys {
        var secret: Bytes = []
        var authorities: [CertificateAuthority] = []
        var signers: [UInt32: Signer] = [:]
    }

    private static let requestTimeout = Nanoseconds.seconds(2)
    /// How often the root secret is sent again to a controller that has it, in case it has lost its disk.
    private static let refreshInterval = Nanoseconds.seconds(30)

    private let core: CoreDriver
    private let keyring: Keyring
    private let peers: ControllerPeers
    private let dials: DialThrottle
    private let log: ComponentLog
    private lazy var client = RootSecretClient(keyring, loop: core.loop)
    private var keys = DerivedKeys()
    /// The latest response of each other controller, by name.
    private var responses: [String: (view: RootSecretView, at: Instant)] = [:]

    init(
        core: CoreDriver, keyring: Keyring, peers: ControllerPeers, dials: DialThrottle,
        log: ComponentLog
    ) {
        self.core = core
        self.keyring = keyring
        self.peers = peers
        self.dials = dials
        self.log = log
    }

    /// The keys of the CAs that this controller can sign for, by CA number.
    var signers: [UInt32: Signer] {
        let (secret, authorities) = (keyring.rootSecret ?? [], keyring.state.authorities)
        if keys.secret != secret || keys.authorities != authorities {
            keys = DerivedKeys(secret: secret, authorities: authorities)
            for authority in authorities {
                keys.signers[authority.number] = RootSecret.signer(
                    for: authority, rootSecret: secret)
            }
        }
        return keys.signers
    }

    /// The signing key of the CA that currently issues certificates. Nil if there is no such CA, or this controller
    /// lacks its root secret.
    var signer: Signer? { keyring.state.signing.flatMap { signers[$0.number] } }

    /// Returns which CAs the named controller can sign for and which security state it has, or nil if it has not
    /// responded over TLS.
    func status(ofController name: String) -> RootSecretView? {
        name == core.name ? ownStatus() : responses[name]?.view
    }

    private func ownStatus() -> RootSecretView {
        RootSecretView(name: core.name, number: keyring.state.number, signs: signers.keys.sorted())
    }

    /// Sends the root secret to each reachable controller that lags behind this one or is due for a refresh, and
    /// records which CAs it can then sign for. Standbys do so too, since the active controller may lack the secret.
    func exchange() {
        guard keyring.state.signing != nil, keyring.secureDialling != nil else { return }
        let own = ownStatus()
        for view in peers.reachable() {
            let identity = Identity(.controller, view.name)
            if let (known, at) = responses[view.name], core.loop.now < at + Self.refreshInterval,
                known.number >= own.number, own.signs.allSatisfy(known.signs.contains)
            {
                continue
            }
            guard dials.mayDial(identity, now: core.loop.now) else { continue }
            dials.begin(identity)
            peers.send(
                API.ShareRootSecret(secret: HexText.encode(keyring.rootSecret ?? [])), to: view.rpc,
                timeout: Self.requestTimeout, over: client.transport
            ) { [weak self] (result: Result<RootSecretView, DatabaseError>) in
                guard let self else { return }
                let response = (try? result.get()).flatMap { $0.name == identity.name ? $0 : nil }
                dials.end(identity, succeeded: response != nil, now: core.loop.now)
                if let response { responses[identity.name] = (response, core.loop.now) }
            }
        }
    }

    /// Removes the secrets of retired CAs from the stored root secret, once only one CA remains.
    func trim(to state: SecurityState) {
        guard let rootSecret = keyring.rootSecret, rootSecret.count > RootSecret.secretByteCount,
            state.authorities.count == 1
        else { return }
        let needed = RootSecret.trimmed(rootSecret, to: state.authorities)
        if needed != rootSecret { store(needed) }
    }

    private func store(_ rootSecret: Bytes) {
        do throws(DatabaseError) { try keyring.store(rootSecret: rootSecret) } catch {
            log.warning("cannot store the CA root secret", [LogField("reason", error.message)])
        }
    }

    /// Merges the root secret that another controller sent into this controller's own, and responds with the CAs that
    /// it can now sign for. Refuses any caller but an authenticated controller.
    func receive(_ call: APICall<API.ShareRootSecret>) throws(DatabaseError) {
        guard case .peer(.member(let identity)) = call.caller.principal,
            identity.kind == .controller
        else {
            throw DatabaseError(
                .refused,
                "only a controller, authenticated by mTLS, may call security.keep to store "
                    + "the CA root secret")
        }
        let offered = try HexText.decode(call.request.secret)
        let own = keyring.rootSecret ?? []
        let rootSecret = RootSecret.joined(own, with: offered, for: keyring.state.authorities)
        if rootSecret != own { try keyring.store(rootSecret: rootSecret) }
        call.succeed(ownStatus())
    }
}

/// The RPC transport that sends the root secret. It connects only to controllers, authenticates as this controller, and
/// uses TLS in every security mode.
private final class RootSecretClient: ConnectionSecurity {
    let transport: RPCTransport
    private let keyring: Keyring

    init(_ keyring: Keyring, loop: EventLoop) {
        self.keyring = keyring
        transport = RPCTransport(loop: loop)
        transport.security = self
    }

    var dialling: TLSContext? { keyring.secureDialling }
    var accepting: TLSContext? { nil }
    var acceptsPlaintext: Bool { false }

    func refusal(of hello: Hello, _ certificate: Certificate?) -> DatabaseError? {
        guard hello.role == .controller, let certificate,
            certificate.identity == Identity(.controller, hello.name)
        else {
            return DatabaseError(
                .unauthenticated, "\(hello.name) did not present a controller certificate")
        }
        return nil
    }
}
