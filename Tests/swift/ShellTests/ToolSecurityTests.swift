import Cryptography
import EventLoop
import Glibc
import KVBase
import OperatorClient
import RPC
import SecurityCore
import SecurityFiles
import TestKit
import Testing
import WireProtocol

/// A controller of a test: answers verbs by their speaker, and admits everybody.
private final class Controller: RPCConnectionDelegate {
    let signer: Signer
    init(_ signer: Signer) { self.signer = signer }

    func connectionDidOpen(_ connection: RPCConnection) {}

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        var reader = ByteReader(body)
        if kind == .admission {
            let request = try AdmissionRequest(from: &reader)
            guard let key = SigningRequest.publicKey(request.signingRequest) else {
                throw DatabaseError(.malformed, "no request")
            }
            connection.send(.admitted) { writer in
                guard request.proof == .password([1]) else {
                    return writer.write(DatabaseError(.unauthenticated, "wrong password"))
                }
                writer.write(nil as DatabaseError?)
                let certificate = signer.sign(
                    request.identity, publicKey: key, serial: 7, validity: 0...4_000_000_000)
                Admission(certificate: certificate.der, state: SecurityState(number: 3))
                    .encode(into: &writer)
            }
        } else {
            let token = try reader.readUInt32()
            connection.send(.adminResponse) { writer in
                writer.write(token)
                writer.writeRaw(
                    Bytes("{\"ok\":true,\"result\":\"\(connection.speaker)\"}".utf8))
            }
        }
    }

    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {}
}

@Suite struct ToolSecurityTests {
    private let authority = TestAuthority()
    private let directory = TemporaryDirectory()
    private let deadline = Deadline(seconds: 20)

    /// Runs `body` beside a controller; `plain`: one that knows nothing of certificates.
    private func withController(
        plain: Bool = false, as identity: Identity = Identity(.controller, "c1"),
        _ body: (_ address: String) throws -> Void
    ) throws {
        let authority = authority
        let (thread, address) = try LoopThread.start(name: "controller") {
            (loop) throws(DatabaseError) in
            let security = plain ? nil : try SideSecurity(authority, identity)
            let transport = RPCTransport(loop: loop)
            transport.security = security
            let controller = Controller(authority.signer)
            let server = try RPCServer(
                transport: transport, address: .loopback,
                hello: { Hello(role: .controller, cluster: 1, name: "c1") },
                accept: { _ in
                    withExtendedLifetime(security) {}
                    return controller
                })
            return server.localAddress
        }
        defer {
            thread.stop()
            thread.join()
        }
        try body("\(address)")
    }

    /// Makes the directory that `kvctl user login` would, or a controller.
    private func write(
        _ identity: Identity, authority: TestAuthority? = nil, ended: Bool = false,
        rootSecret: Bytes? = nil
    ) throws {
        let signer = (authority ?? self.authority).signer
        let now = Int64(time(nil))
        var content = SecurityDirectory.Content()
        let key = PrivateKey()
        content.key = key
        content.chain = [
            signer.sign(
                identity, publicKey: key.publicKey, serial: 1,
                validity: now - 7_200...now + (ended ? -3_600 : 3_600)), signer.certificate,
        ]
        content.state = SecurityState(
            number: 1, mode: .require,
            authorities: [
                CertificateAuthority(number: 1, .signing, certificate: signer.certificate.der)
            ])
        content.rootSecret = rootSecret
        try SecurityDirectory([directory.path]).write(
            content, Set(SecurityDirectory.File.allCases))
    }

    private func ask(_ address: String, as identity: ClientIdentity?) throws -> String? {
        try ControllerClient(addresses: [address], identity: identity)
            .call("status", deadline: deadline).string
    }

    @Test func aToolIsWhoItsDirectoryProves() throws {
        try write(Identity(.user, "anna"))
        let identity = try ClientIdentity(directory: directory.path)
        #expect(identity.identity == Identity(.user, "anna"))
        try withController { address in
            let speaker = try ask(address, as: identity)
            #expect(speaker == "\(RemotePeer.member(Identity(.user, "anna")))")
        }
    }

    @Test func whoProvesNothingReadsWhatToDo() throws {
        try withController { address in
            #expect {
                try ask(address, as: nil)
            } throws: { "\($0)".contains("kvctl user login") }
        }
    }

    /// A directory that names no authority.
    @Test func whoKnowsNoAuthoritySaysNothingToAnybody() throws {
        let (key, now) = (PrivateKey(), Int64(time(nil)))
        var content = SecurityDirectory.Content()
        content.key = key
        content.chain = [
            authority.signer.sign(
                Identity(.user, "anna"), publicKey: key.publicKey, serial: 1,
                validity: now - 60...now + 3_600)
        ]
        try SecurityDirectory([directory.path]).write(content, [.key, .certificate])
        let identity = try ClientIdentity(directory: directory.path)
        try withController { address in
            #expect {
                try ask(address, as: identity)
            } throws: { "\($0)".contains("peer's certificate is not accepted") }
        }
    }

    @Test func aClusterWithoutTLSIsNamed() throws {
        try write(Identity(.user, "anna"))
        let identity = try ClientIdentity(directory: directory.path)
        try withController(plain: true) { address in
            let speaker = try ask(address, as: nil)
            #expect(speaker == "\(RemotePeer.anonymous)")
            #expect {
                try ask(address, as: identity)
            } throws: { "\($0)".contains("speaks plain text") }
        }
    }

    /// Each side hears why.
    @Test func anotherClusterIsRefused() throws {
        try write(Identity(.user, "anna"), authority: TestAuthority(seed: 2))
        let identity = try ClientIdentity(directory: directory.path)
        try withController { address in
            #expect {
                try ask(address, as: identity)
            } throws: { "\($0)".contains("peer's certificate is not accepted") }
        }
    }

    @Test func aNodeIsNoController() throws {
        try write(Identity(.user, "anna"))
        let identity = try ClientIdentity(directory: directory.path)
        try withController(as: Identity(.node, "n1")) { address in
            #expect {
                try ask(address, as: identity)
            } throws: { "\($0)".contains("its certificate belongs to node n1") }
        }
    }

    @Test func whatHasEndedIsOfNoUseWithoutTheSeal() throws {
        try write(Identity(.user, "anna"), ended: true)
        #expect {
            try ClientIdentity(directory: directory.path)
        } throws: { "\($0)".contains("has expired") }
        try write(
            Identity(.controller, "c1"), ended: true, rootSecret: Bytes(repeating: 1, count: 32))
        let identity = try ClientIdentity(directory: directory.path)
        try withController { address in
            let speaker = try ask(address, as: identity)
            #expect(speaker == "\(RemotePeer.member(Identity(.controller, "c1")))")
        }
    }

    @Test func anEmptyDirectoryIsNobody() {
        #expect {
            try ClientIdentity(directory: directory.path)
        } throws: { "\($0)".contains("has no certificate") }
    }

    @Test func aPasswordBringsACertificate() throws {
        let key = PrivateKey()
        var request = AdmissionRequest(
            identity: Identity(.user, "anna"), signingRequest: key.signingRequest(),
            proof: .password([1]))
        let root = authority.signer.certificate
        try withController { address in
            let chain = try ControllerConnection.chain(shownBy: address, deadline: deadline)
            #expect(chain.last?.der == root.der)
            let fingerprint = SHA256.digest(root.publicKey)
            for trust in [ControllerTrust.authorities([root]), .fingerprint(fingerprint)] {
                let admission = try ControllerConnection.admit(
                    request, at: address, trusting: trust, deadline: deadline)
                #expect(Certificate(der: admission.certificate)?.publicKey == key.publicKey)
                #expect(admission.state.number == 3)
            }
            request.proof = .password([2])
            for trust in [
                ControllerTrust.authorities([root]), .fingerprint(SHA256.digest([])),
            ] {
                #expect {
                    try ControllerConnection.admit(
                        request, at: address, trusting: trust, deadline: deadline)
                } throws: { ($0 as? ClientError)?.kind == .answered(.unauthenticated) }
            }
        }
    }
}
