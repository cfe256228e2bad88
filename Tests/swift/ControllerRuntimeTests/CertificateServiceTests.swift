import ControllerCore
import Cryptography
import EventLoop
import KVBase
import Metrics
import RPC
import SecurityCore
import TestKit
import Testing
import Trust
import WireProtocol

@testable import ControllerRuntime

@Suite struct CertificateServiceTests {
    private static func readAdmission(_ reader: inout ByteReader) throws(DatabaseError)
        -> Result<Admission, DatabaseError>
    {
        if let error = try reader.readError() { return .failure(error) }
        return .success(try Admission(from: &reader))
    }

    @Test func onlyAValidJoinTokenAndSigningRequestGetACertificate() throws {
        let directory = TemporaryDirectory()
        var settings = KeyringSettings(
            identity: Identity(.controller, "c1"), directories: [directory.path + "/security"])
        settings.bootstrapsWithAuthentication = true
        let credentials = try Credentials(settings)
        let controller = try SingleController { NewCluster(security: credentials.state) }
        let (core, log) = (controller.core, controller.log)
        let keyring = Keyring(credentials, loop: core.loop, log: log)
        let link = try LoopbackLink<Result<Admission, DatabaseError>>(
            to: controller, as: Hello(role: .operatorTool, cluster: 0, name: "n1"),
            responseKind: .admitted, decode: Self.readAdmission)
        let (sessions, audit, requests) = (link.sessions, link.audit, link.requests)
        let metrics = SecurityMetrics(controller.registry)
        let rootSecret = RootSecretExchange(
            core: core, keyring: keyring,
            peers: ControllerPeers(
                core: core, transport: link.transport, adminAddress: "", adminScheme: "http"),
            dials: DialThrottle(), log: log)
        let logins = LoginService(
            core: core, audit: audit, failedLogins: metrics.failedLogins, log: log)
        let service = CertificateService(
            core: core, sessions: sessions, requests: requests, rootSecret: rootSecret,
            logins: logins, audit: audit, metrics: metrics)
        controller.perform = {
            guard case .securityResponse(let id, let result) = $0, id != RequestID(99) else {
                return
            }
            requests.respond(to: id, grant: result)
        }
        defer {
            link.close()
            logins.close()
            keyring.close()
            withExtendedLifetime(directory) {}
        }
        let (node, key) = (Identity(.node, "n1"), PrivateKey())
        let secret = Bytes(repeating: 7, count: 16)
        func request(_ signingRequest: Bytes, _ secret: Bytes) {
            let request = AdmissionRequest(
                identity: node, signingRequest: signingRequest,
                proof: .token(number: 1, secret: secret))
            if let session = link.session { service.receive(request, of: session) }
        }
        try controller.run([
            { core.isActive && link.session != nil },
            {
                let grant = JoinGrant(
                    number: 1, secretHash: SHA256.digest(secret), kind: .node, name: nil,
                    end: EventLoop.wallClockMillis() + 600_000)
                core.step(.securityRequest(RequestID(99), .issue(grant)))
                request([1, 2, 3], secret)
                request(key.signingRequest(), Bytes(repeating: 8, count: 16))
                request(key.signingRequest(), secret)
                return true
            },
            { link.responses.count == 3 },
        ])
        try #require(link.responses.count == 3)
        let malformed = #expect(throws: DatabaseError.self) { try link.responses[0].get() }
        #expect(malformed?.code == .invalidRequest)
        #expect(throws: DatabaseError.self) { try link.responses[1].get() }
        let admission = try link.responses[2].get()
        let certificate = try #require(Certificate(der: admission.certificate))
        #expect(certificate.identity == node && certificate.publicKey == key.publicKey)
        #expect(certificate.isSigned(by: try #require(rootSecret.signer).certificate))
        #expect(admission.state.mode == .require)
    }
}
