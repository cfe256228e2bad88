import Cryptography
import EventLoop
import Glibc
import KVBase
import RPC
import ReplicatedLog
import SecurityCore
import SecurityFiles
import Synchronization
import SystemdSupport
import TestKit
import Testing
import WireProtocol

@testable import Trust

/// A disk that is full for a moment.
private final class FullAtFirst: Sendable {
    private let isFull = Atomic(true)

    var operations: FileOperations {
        let real = SecurityDirectory.privateFiles
        var operations = real
        operations.create = { path in
            self.isFull.exchange(false, ordering: .relaxed) ? -ENOSPC : real.create(path)
        }
        return operations
    }
}

/// A daemon that joins, is renewed and is sent away, with a controller beside it.
@Suite struct KeyringTests {
    private let directory = TemporaryDirectory()
    private let authorities = Authorities()
    private let loop: EventLoop

    init() throws {
        loop = try EventLoop()
        // A test that waits for what does not come ends all the same.
        loop.schedule(after: .seconds(20)) { [loop] in loop.stop() }
    }

    private func keyring(
        _ settings: KeyringSettings? = nil, ahead: Int64 = 0,
        operations: FileOperations = SecurityDirectory.privateFiles
    ) throws -> Keyring {
        Keyring(
            try Credentials(settings ?? directory.settings()), loop: loop, log: quietLog,
            operations: operations,
            clock: { UInt64(Int64(wallClock()) + ahead) })
    }

    /// Runs the loop until `condition` holds.
    private func run(until condition: @escaping () -> Bool) {
        loop.schedule(after: .milliseconds(1), repeating: .milliseconds(1)) { [loop] in
            if condition() { loop.stop() }
        }
        loop.run()
    }

    @Test func aTokenIsEnoughAndIsNeededOnce() throws {
        let controller = try AdmittingController(authorities, loop: loop) { [authorities] in
            .success(try authorities.admission($0, at: wallClock()))
        }
        let keyring = try keyring(directory.settings(token: authorities.token()))
        var wasReady = false
        #expect(!keyring.isReady && keyring.dialling != nil && keyring.accepting == nil)
        keyring.whenReady { wasReady = true }
        keyring.start { [controller.address] }
        run { wasReady }
        keyring.close()
        #expect(controller.requests.count == 1)
        #expect(controller.requests.first?.identity == Identity(.node, "node-1"))
        #expect(keyring.problem == nil && keyring.accepting != nil)

        // A restart needs neither the token nor a controller.
        let anew = try Credentials(directory.settings())
        #expect(anew.certificate?.der == keyring.certificate?.der)
        #expect(anew.state.mode == .require)
        #expect(anew.step(at: wallClock()) == .rest)
    }

    @Test func aNewControllerIgnoresARefusalFromBeforeItsCertificate() throws {
        let controller = try AdmittingController(authorities, loop: loop) { [authorities] in
            .success(try authorities.admission($0, at: wallClock()))
        }
        let keyring = try keyring(
            directory.settings(Identity(.controller, "controller-2"), token: authorities.token()))
        let transport = RPCTransport(loop: loop)
        keyring.secure(transport)
        keyring.start { [controller.address] }
        run { keyring.certificate != nil }
        transport.wasRefused(controller.address, DatabaseError(.unauthenticated, "unknown CA"))
        #expect(keyring.certificate != nil && !keyring.credentials.isRejected)
        keyring.close()
    }

    @Test func whoeverDiesMeanwhileTheSameKeyAsksAgain() throws {
        let controller = try AdmittingController(authorities, loop: loop) { _ in nil }
        controller.response = { [authorities, unowned controller] request in
            controller.requests.count < 3
                ? nil : .success(try authorities.admission(request, at: wallClock()))
        }
        let keyring = try keyring(directory.settings(token: authorities.token()))
        keyring.start { [controller.address] }
        run { keyring.isReady }
        let keys = controller.requests.compactMap { SigningRequest.publicKey($0.signingRequest) }
        #expect(keys.count == 3 && Set(keys).count == 1)
        keyring.close()
    }

    @Test func aRefusalIsToldAsItIs() throws {
        let controller = try AdmittingController(authorities, loop: loop) { _ in
            .failure(DatabaseError(.refused, "the token ended 12 min ago"))
        }
        let keyring = try keyring(directory.settings(token: authorities.token()))
        keyring.start { [controller.address] }
        run { keyring.problem != nil }
        #expect(keyring.problem == "the token ended 12 min ago")
        #expect(!keyring.isReady)
        keyring.close()
    }

    /// The token is not even used up.
    @Test(arguments: [Int64(-3), 3])
    func aWrongClockIsToldBeforeAnythingIsAsked(_ hours: Int64) throws {
        let controller = try AdmittingController(authorities, loop: loop) { _ in nil }
        let keyring = try keyring(
            directory.settings(token: authorities.token()), ahead: hours * 3_600_000)
        keyring.start { [controller.address] }
        run { keyring.problem != nil }
        #expect(keyring.problem?.contains("clock") == true)
        #expect(controller.requests.isEmpty)
        keyring.close()
    }

    /// Nothing of its own changes then: its certificate counts again.
    @Test func whoseClockIsRightAgainIsReady() throws {
        try member("node-1", in: directory).close()
        var ahead = UInt64.days(60)
        let keyring = Keyring(
            try Credentials(directory.settings()), loop: loop, log: quietLog,
            clock: { wallClock() + ahead })
        var wasReady = false
        keyring.whenReady { wasReady = true }
        #expect(!wasReady)
        ahead = 0
        keyring.start { [] }
        run { wasReady }
        #expect(wasReady)
        keyring.close()
    }

    @Test func noSecretLeavesForAnotherCluster() throws {
        let other = Authorities(rootSecret: Bytes(repeating: 2, count: RootSecret.secretByteCount))
        let controller = try AdmittingController(other, loop: loop) { _ in nil }
        let keyring = try keyring(directory.settings(token: authorities.token()))
        keyring.start { [controller.address] }
        run { keyring.problem != nil }
        #expect(keyring.problem?.contains("another cluster") == true)
        #expect(controller.requests.isEmpty)
        keyring.close()
    }

    @Test func aClusterThatTurnsToCertificatesAsksForNothing() throws {
        let controller = try AdmittingController(authorities, loop: loop) { [authorities] in
            .success(
                try authorities.admission($0, at: wallClock(), state: authorities.state(2, .accept))
            )
        }
        let keyring = try keyring()
        #expect(keyring.dialling == nil && keyring.acceptsPlaintext && keyring.isReady)
        keyring.start { [controller.address] }
        loop.schedule(after: .zero) { [authorities] in
            keyring.learn(authorities.state(1, .accept))
        }
        run { keyring.certificate != nil }
        #expect(controller.requests.map(\.proof) == [.membership])
        #expect(keyring.dialling != nil && keyring.acceptsPlaintext)
        keyring.close()
    }

    /// The key could not be written with what was on its way to the disk just then.
    @Test func aDiskThatWasFullHoldsUpNobodyForGood() throws {
        let controller = try AdmittingController(authorities, loop: loop) { [authorities] in
            .success(
                try authorities.admission($0, at: wallClock(), state: authorities.state(2, .accept))
            )
        }
        let keyring = try keyring(operations: FullAtFirst().operations)
        keyring.start { [controller.address] }
        loop.schedule(after: .zero) { [authorities] in
            keyring.learn(authorities.state(1, .accept))
        }
        run { keyring.certificate != nil }
        #expect(keyring.certificate != nil)
        keyring.close()
    }

    /// TLS may have begun while it was still trusted, and the hello come later.
    @Test func anAuthorityThatWentIsNotForgotten() throws {
        let keyring = try member("node-1", in: directory)
        let now = Int64(wallClock() / 1_000)
        let certificate = authorities.signer.sign(
            Identity(.node, "node-2"), publicKey: PrivateKey().publicKey, serial: 1,
            validity: now - 60...now + 60)
        let hello = Hello(role: .node, cluster: 1, name: "node-2")
        #expect(keyring.refusal(of: hello, certificate) == nil)
        loop.schedule(after: .zero) { [loop] in
            keyring.learn(Authorities(number: 2).state(2))
            loop.schedule(after: .milliseconds(5)) { loop.stop() }
        }
        loop.run()
        keyring.close()
        let refusal = keyring.refusal(of: hello, certificate)
        #expect(refusal?.message.contains("no longer trusted") == true)
    }

    // MARK: Connections

    private final class Peer: RPCConnectionDelegate {
        var didOpen: () -> Void = {}
        private(set) var reason: DatabaseError?
        func connectionDidOpen(_ connection: RPCConnection) { didOpen() }
        func connection(
            _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
        ) throws(DatabaseError) {}
        func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {
            self.reason = self.reason ?? reason
        }
    }

    /// A member as it is after its admission.
    private func member(
        _ name: String, in place: TemporaryDirectory, log: ComponentLog = quietLog
    ) throws -> Keyring {
        let settings = place.settings(Identity(.node, name), token: authorities.token())
        var credentials = try Credentials(settings)
        _ = credentials.prepareKey()
        let claim = Credentials.Claim.token(authorities.token())
        try credentials.adopt(
            try authorities.admission(credentials.request(claim), at: wallClock()), claim)
        try SecurityDirectory(settings.directories).write(
            credentials.content, Set(SecurityDirectory.File.allCases))
        return Keyring(credentials, loop: loop, log: log)
    }

    @Test func whoIsRevokedIsOutAtOnceAndStaysOut() throws {
        let places = [TemporaryDirectory(), TemporaryDirectory()]
        let (one, other) = (
            try member("node-1", in: places[0]), try member("node-2", in: places[1])
        )
        let transports = [RPCTransport(loop: loop), RPCTransport(loop: loop)]
        one.secure(transports[0])
        other.secure(transports[1])
        let (accepted, dialled) = (Peer(), Peer())
        let server = try RPCServer(
            transport: transports[0], address: SocketAddress(host: "127.0.0.1", port: 0),
            hello: { Hello(role: .node, cluster: 1, name: "node-1") }, accept: { _ in accepted })
        let client = RPCClient(
            transport: transports[1], address: server.localAddress,
            hello: { Hello(role: .node, cluster: 1, name: "node-2") }, delegate: dialled)
        let revocation = Revocation(identity: Identity(.node, "node-2"), through: wallClock() + 1)
        accepted.didOpen = { [authorities] in
            one.learn(authorities.state(2, revocations: [revocation]))
        }
        run { dialled.reason != nil }
        #expect(Golden.mismatch(dialled.reason?.message, "revoked") == nil)
        one.close()
        other.close()
        withExtendedLifetime((client, transports)) {}

        // After a restart, and without controllers.
        let anew = try Credentials(places[0].settings(Identity(.node, "node-1")))
        #expect(anew.state.isRevoked(other.certificate!))
    }

    @Test func whoWasSentAwayHearsWhyAndGoesByItsTokenWithAnotherKey() throws {
        let controller = try AdmittingController(authorities, loop: loop) { request in
            if case .token = request.proof { return .failure(DatabaseError(.refused, "used")) }
            return .failure(DatabaseError(.refused, "revoked"))
        }
        controller.objection = DatabaseError(.unauthenticated, "was revoked")
        let keyring = try member("node-1", in: directory)
        let transport = RPCTransport(loop: loop)
        keyring.secure(transport)
        #expect(keyring.isReady)
        keyring.start { [controller.address] }
        let peer = Peer()
        let client = RPCClient(
            transport: transport, address: controller.address,
            hello: { Hello(role: .node, cluster: 1, name: "node-1") }, delegate: peer)
        var problems: [String] = []
        run {
            if let problem = keyring.problem, problems.last != problem { problems.append(problem) }
            return problems.count == 2
        }
        #expect(problems == ["revoked", "used"])
        #expect(!keyring.isReady)
        let keys = controller.requests.compactMap { SigningRequest.publicKey($0.signingRequest) }
        #expect(keys.count == 2 && Set(keys).count == 2)
        keyring.close()
        withExtendedLifetime((client, transport)) {}
    }

    /// Whoever has a wrong clock comes each second, from another port each time.
    @Test func whoIsRefusedAgainAndAgainFillsNoLog() throws {
        let descriptor = open(directory.path + "/log", O_CREAT | O_WRONLY | O_CLOEXEC, 0o600)
        defer { close(descriptor) }
        let log = Log(program: "test", format: .text, descriptor: descriptor).component("test")
        let keyring = try member("node-1", in: directory, log: log)
        let transport = RPCTransport(loop: loop)
        keyring.secure(transport)
        let error = DatabaseError(.unauthenticated, "its certificate has expired")
        for port in UInt16(1)...50 {
            transport.didRefuse(SocketAddress(host: "10.0.0.1", port: port), error)
        }
        transport.didRefuse(SocketAddress(host: "10.0.0.2", port: 1), error)
        let lines = String(decoding: directory.read("log"), as: UTF8.self).split(separator: "\n")
        #expect(lines.count == 2)
        #expect(lines.allSatisfy { $0.contains("connection refused") })
        loop.close()
    }

    @Test func aCertificateNamesNoNumberOfANode() throws {
        let place = TemporaryDirectory()
        let keyring = try member("node-1", in: place)
        keyring.knowsNode = { $0 == NodeID(7) && $1 == "node-7" }
        let key = PrivateKey()
        let (name, now) = (Identity(.node, "node-7"), Int64(wallClock() / 1_000))
        let certificate = authorities.signer.sign(
            name, publicKey: key.publicKey, serial: 1, validity: now - 60...now + 60)
        func refusal(_ role: Hello.Role, _ name: String, _ id: UInt32) -> DatabaseError? {
            keyring.refusal(
                of: Hello(role: role, cluster: 1, node: NodeID(id), name: name), certificate)
        }
        #expect(refusal(.node, "node-7", 7) == nil)
        #expect(refusal(.node, "node-7", 0) == nil)
        #expect(refusal(.node, "node-7", 8)?.code == .unauthenticated)
        #expect(refusal(.node, "node-8", 7)?.code == .unauthenticated)
        #expect(refusal(.controller, "node-7", 0)?.code == .unauthenticated)
        loop.close()
    }
}

@Suite struct RefusalLogTests {
    @Test func theSameIsToldOnceAMinute() {
        var notes = RefusalLog()
        var now = Instant.origin + .seconds(1)
        #expect(notes.record("clock", from: "a", at: now) == 1)
        for _ in 1...59 {
            now = now + .seconds(1)
            #expect(notes.record("clock", from: "a", at: now) == nil)
        }
        #expect(notes.record("clock", from: "b", at: now) == 1)
        #expect(notes.record("revoked", from: "a", at: now) == 1)
        now = now + .seconds(1)
        #expect(notes.record("clock", from: "a", at: now) == 60)
    }

    @Test func whoVariesDoesNotPushOthersOut() {
        var notes = RefusalLog()
        var now = Instant.origin
        #expect(notes.record("clock", from: "a", at: now) == 1)
        for number in 0..<2 * RefusalLog.entriesMax {
            #expect(notes.record("\(number)", from: "b", at: now) == 1)
        }
        #expect(notes.record("clock", from: "a", at: now) == nil)
        // A minute later there is room again.
        now = now + RefusalLog.interval
        #expect(notes.record("new", from: "b", at: now) == 1)
        #expect(notes.record("new", from: "b", at: now) == nil)
    }
}
