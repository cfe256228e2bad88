// Distributes the CA root secret. Controllers push it to their peers' registered addresses. It
// cannot be requested, even with a certificate forged from a stolen secret.

import AdminAPI
import ControllerCore
import Cryptography
import EventLoop
import KVBase
import RPC
import SecurityCore
import SystemdSupport
import Trust
import WireProtocol

/// Connects only to controllers, as this controller, and uses TLS in every security mode.
final class RootSecretClient: ConnectionSecurity {
    let transport: RPCTransport
    private unowned let server: ControllerServer

    init(_ server: ControllerServer) {
        self.server = server
        transport = RPCTransport(loop: server.loop)
        transport.security = self
    }

    var dialling: TLSContext? { server.keyring.secureDialling }
    var accepting: TLSContext? { nil }
    var takesPlainText: Bool { false }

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

extension ControllerServer {
    private static let askTimeout = Nanoseconds.seconds(2)
    /// One that nothing is to be brought to may have lost its disk since.
    private static let askInterval = Nanoseconds.seconds(30)

    /// What this controller has.
    func sealView() -> SealView {
        SealView(
            name: settings.core.name, number: keyring.state.number, signs: signers.keys.sorted())
    }

    /// Sends the root secret to controllers that cannot sign for all CAs that this one can, and
    /// learns their progress. Standbys do so too, since the active controller may lack the secret.
    func exchangeRootSecrets() {
        guard keyring.state.signing != nil, keyring.secureDialling != nil else { return }
        let own = sealView()
        for view in controllerViews() where view.name != settings.core.name && view.reachable {
            let identity = Identity(.controller, view.name)
            if let (known, at) = look.controllers[view.name], loop.now < at + Self.askInterval,
                known.number >= own.number, own.signs.allSatisfy(known.signs.contains)
            {
                continue
            }
            guard look.mayDial(identity, now: loop.now) else { continue }
            look.dialling.insert(identity)
            PeerRequest.send(
                API.ShareRootSecret(secret: HexText.encode(keyring.seal ?? [])), to: view.rpc,
                transport: courier.transport,
                hello: Hello(role: .operatorTool, cluster: home.cluster, name: settings.core.name),
                timeout: Self.askTimeout
            ) { [weak self] (result: Result<SealView, DatabaseError>) in
                guard let self else { return }
                let answer = (try? result.get()).flatMap { $0.name == identity.name ? $0 : nil }
                look.dialled(identity, answers: answer != nil, now: loop.now)
                if let answer { look.controllers[identity.name] = (answer, loop.now) }
            }
        }
    }

    /// Discards the secrets of retired CAs.
    func trimRootSecret(to state: SecurityState) {
        guard let seal = keyring.seal, seal.count > RootSecret.secretByteCount,
            state.authorities.count == 1
        else { return }
        let needed = RootSecret.trimmed(seal, to: state.authorities)
        if needed != seal { keep(needed) }
    }

    private func keep(_ seal: Bytes) {
        do throws(DatabaseError) { try keyring.store(seal: seal) } catch {
            log.warning("cannot store the CA root secret", [LogField("reason", error.message)])
        }
    }

    /// Stores a root secret sent by another controller.
    func storeRootSecret(_ call: APICall<API.ShareRootSecret>) throws(DatabaseError) {
        guard case .peer(.member(let identity)) = call.caller.principal,
            identity.kind == .controller
        else {
            throw DatabaseError(
                .refused,
                "only a controller, authenticated by mTLS, may call security.keep to store "
                    + "the CA root secret")
        }
        let offered = try HexText.decode(call.request.secret)
        let own = keyring.seal ?? []
        let seal = RootSecret.joined(own, with: offered, for: keyring.state.authorities)
        if seal != own { try keyring.store(seal: seal) }
        call.succeed(sealView())
    }
}
