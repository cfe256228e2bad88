import Checksum
import Cryptography
import EventLoop
import Glibc
import KVBase
import RPC
import SecurityCore
import SystemdSupport
import TestKit
import Testing
import WireProtocol

@testable import Trust

let rootSecret = Bytes(repeating: 1, count: RootSecret.secretByteCount)
let quietLog = Log(program: "test", format: .json, level: .error, descriptor: -1).component("test")

/// Milliseconds since 1970, as all in this module has them.
func wallClock() -> UInt64 { UInt64(time(nil)) * 1_000 }

extension UInt64 {
    static func days(_ count: UInt64) -> UInt64 { count * 86_400_000 }
    static func hours(_ count: UInt64) -> UInt64 { count * 3_600_000 }
}

/// A cluster's authority, and what its controllers say.
struct Authorities {
    var rootSecret = TrustTests.rootSecret
    var number: UInt32 = 1

    var signer: Signer { Signer(rootSecret: rootSecret, number: number) }

    func state(
        _ number: UInt64 = 1, _ mode: SecurityMode = .require, revocations: [Revocation] = []
    ) -> SecurityState {
        SecurityState(
            number: number, mode: mode, dialsSecurely: mode != .open,
            authorities: [
                CertificateAuthority(
                    number: self.number, .signing, certificate: signer.certificate.der)
            ], revocations: revocations)
    }

    func token(_ number: UInt64 = 1) -> JoinToken {
        JoinToken(
            fingerprint: SHA256.digest(signer.certificate.publicKey), number: number,
            secret: Bytes(repeating: 9, count: JoinToken.secretByteCount))
    }

    /// As a controller signs it at that time.
    func admission(
        _ request: AdmissionRequest, at now: UInt64, state: SecurityState? = nil, drawn: UInt64 = 5
    ) throws -> Admission {
        let key = try #require(SigningRequest.publicKey(request.signingRequest))
        let seconds = Int64(now / 1_000)
        let certificate = signer.sign(
            request.identity, publicKey: key,
            serial: CertificateSerial.make(at: now, drawn: drawn),
            validity: seconds - 3_600...seconds + 30 * 86_400)
        return Admission(
            certificate: certificate.der, state: state ?? self.state())
    }
}

extension TemporaryDirectory {
    /// The file with a token.
    func put(_ token: JoinToken) -> String {
        write("token", Bytes((token.text { crc32c($0) } + "\n").utf8))
        return path + "/token"
    }

    func settings(
        _ identity: Identity = Identity(.node, "node-1"), token: JoinToken? = nil
    ) -> KeyringSettings {
        var settings = KeyringSettings(identity: identity, directories: [path + "/security"])
        settings.token = token.map { put($0) }
        return settings
    }
}

/// A controller that answers who asks for a certificate.
final class AdmittingController: ConnectionSecurity, RPCConnectionDelegate {
    let dialling: TLSContext? = nil
    let accepting: TLSContext?
    let acceptsPlaintext = false
    private(set) var requests: [AdmissionRequest] = []
    /// What everybody hears who does not ask for a certificate.
    var objection: DatabaseError?
    /// Nil: hangs up before it answers.
    var response: (AdmissionRequest) throws -> Result<Admission, DatabaseError>?
    private let transport: RPCTransport
    private var server: RPCServer?

    init(
        _ authorities: Authorities, loop: EventLoop,
        _ response: @escaping (AdmissionRequest) throws -> Result<Admission, DatabaseError>?
    ) throws {
        self.response = response
        let (key, now) = (PrivateKey(), Int64(time(nil)))
        let certificate = authorities.signer.sign(
            Identity(.controller, "controller-1"), publicKey: key.publicKey, serial: 1,
            validity: now - 3_600...now + 3_600)
        accepting = try TLSContext(
            .accepts(asks: true), chain: [certificate, authorities.signer.certificate], key: key,
            authorities: [authorities.signer.certificate])
        transport = RPCTransport(loop: loop)
        transport.security = self
        server = try RPCServer(
            transport: transport, address: SocketAddress(host: "127.0.0.1", port: 0),
            hello: { Hello(role: .controller, cluster: 1, name: "controller-1") },
            accept: { [unowned self] _ in self })
    }

    var address: SocketAddress { server!.localAddress }

    func refusal(of hello: Hello, _ certificate: Certificate?) -> DatabaseError? {
        hello.role == .joiner ? nil : objection
    }
    func connectionDidOpen(_ connection: RPCConnection) {}
    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {}

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        var reader = ByteReader(body)
        let request = try AdmissionRequest(from: &reader)
        requests.append(request)
        let answered: Result<Admission, DatabaseError>?
        do { answered = try response(request) } catch {
            throw DatabaseError(.malformed, "\(error)")
        }
        guard let answered else { return connection.close() }
        connection.send(.admitted) { writer in
            switch answered {
            case .failure(let error): writer.write(error)
            case .success(let admission):
                writer.write(DatabaseError?.none)
                admission.encode(into: &writer)
            }
        }
    }
}
