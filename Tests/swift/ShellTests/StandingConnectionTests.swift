import Cryptography
import EventLoop
import Glibc
import KVBase
import RPC
import SecurityCore
import Testing
import WireProtocol

/// What one side goes by, and may go by another time.
private final class ChangingSecurity: ConnectionSecurity {
    var dialling: TLSContext?
    var accepting: TLSContext?
    var acceptsPlaintext = true
    private(set) var own: (chain: [Certificate], key: PrivateKey)?
    /// Of the certificates that were proven here.
    private(set) var serials: [UInt64] = []

    func refusal(of hello: Hello, _ certificate: Certificate?) -> DatabaseError? {
        if let certificate, serials.last != certificate.serial {
            serials.append(certificate.serial)
        }
        return nil
    }

    /// Has a new certificate, and a new key.
    func take(_ identity: Identity, serial: UInt64, of signer: Signer) throws {
        let (now, key) = (Int64(time(nil)), PrivateKey())
        let certificate = signer.sign(
            identity, publicKey: key.publicKey, serial: serial, validity: now - 60...now + 3_600)
        let chain = [certificate, signer.certificate]
        own = (chain, key)
        accepting = try TLSContext(
            .accepts(asks: true), chain: chain, key: key, authorities: [signer.certificate])
    }

    func dial(of signer: Signer) throws {
        dialling = try TLSContext(
            .dials, chain: own?.chain ?? [], key: own?.key, authorities: [signer.certificate])
    }
}

/// Keeps the numbers that came, in their order.
private final class Receiver: RPCConnectionDelegate {
    private(set) var connection: RPCConnection?
    private(set) var numbers: [UInt32] = []
    private(set) var reasons: [DatabaseError?] = []
    var onChange: () -> Void = {}

    func connectionDidOpen(_ connection: RPCConnection) {
        self.connection = connection
        onChange()
    }
    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        var reader = ByteReader(body)
        numbers.append(try reader.readUInt32())
        onChange()
    }
    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {
        reasons.append(reason)
        onChange()
    }
}

/// Connections that change while they are used.
@Suite struct StandingConnectionTests {
    private let signer = TestAuthority().signer
    private let loop: EventLoop
    private let router = ChangingSecurity()
    private let node = ChangingSecurity()
    private let asking = Receiver()
    private let asked = Receiver()
    private let transports: (router: RPCTransport, node: RPCTransport)
    private let listener: RPCServer
    private let dialler: RPCClient

    init() throws {
        let loop = try EventLoop()
        loop.stopInTime()
        self.loop = loop
        transports = (RPCTransport(loop: loop), RPCTransport(loop: loop))
        transports.router.security = router
        transports.node.security = node
        listener = try RPCServer(
            transport: transports.node, address: .loopback,
            hello: { Hello(role: .node, cluster: 1, name: "node") },
            accept: { [asked] _ in asked })
        try router.take(Identity(.router, "router"), serial: 1, of: signer)
        try node.take(Identity(.node, "node"), serial: 1, of: signer)
        dialler = RPCClient(
            transport: transports.router, address: listener.localAddress,
            hello: { Hello(role: .router, cluster: 1, name: "router") }, delegate: asking)
    }

    private static let count: UInt32 = 300

    /// Sends numbers both ways without a pause; `change` runs in the middle.
    private func talk(_ change: @escaping () throws -> Void) throws {
        var next: UInt32 = 0
        var failure: (any Error)?
        let timer = loop.schedule(after: .zero, repeating: .milliseconds(1)) {
            guard let up = asking.connection, let down = asked.connection, next < Self.count else {
                return
            }
            if next == Self.count / 2 { do { try change() } catch { failure = error } }
            for _ in 0..<3 {
                // Some are too long to be copied.
                let padding = Bytes(repeating: 7, count: next % 50 == 0 ? 300_000 : 10)
                for (connection, kind) in [(up, FrameKind.requests), (down, .responses)] {
                    var frames = ByteWriter()
                    Frame.append(kind, to: &frames) {
                        $0.write(next)
                        $0.writeRaw(padding)
                    }
                    connection.sendFrames(frames.take())
                }
                next += 1
            }
        }
        var isWhole = false
        let stopWhenDone = { [loop, asking, asked, transports] in
            guard asking.reasons.isEmpty, asked.reasons.isEmpty else { return loop.stop() }
            guard asking.numbers.count + asked.numbers.count == 2 * Int(Self.count) else { return }
            isWhole = true
            transports.router.review()
            transports.node.review()
            loop.stop()
        }
        (asking.onChange, asked.onChange) = (stopWhenDone, stopWhenDone)
        loop.run()
        timer.cancel()
        if let failure { throw failure }
        #expect(isWhole, "no connection ended: \(asking.reasons), \(asked.reasons)")
        #expect(asking.numbers == Array(0..<Self.count))
        #expect(asked.numbers == Array(0..<Self.count))
    }

    @Test func aPlainOneGoesOverToTLSAndLosesNothing() throws {
        try talk {
            #expect(asked.connection?.speaker == .anonymous)
            try router.dial(of: signer)
            transports.router.review()
        }
        #expect(asked.connection?.speaker == .member(Identity(.router, "router")))
        #expect(asking.connection?.speaker == .member(Identity(.node, "node")))
    }

    @Test func whereTheOtherSideHasNoCertificateItStaysPlain() throws {
        node.accepting = nil
        try talk {
            try router.dial(of: signer)
            transports.router.review()
        }
        #expect(asked.connection?.speaker == .anonymous)
    }

    @Test func whereOnlyTLSWillDoAPlainOneEnds() throws {
        node.accepting = nil
        try router.dial(of: signer)
        asking.onChange = { [loop, asking, router] in
            // Asks for TLS as soon as both have said hello.
            router.acceptsPlaintext = false
            if !asking.reasons.isEmpty { loop.stop() }
        }
        loop.run()
        #expect(asking.reasons.first??.code == .unauthenticated)
    }

    @Test func whoseCertificateDoesNotCountIsHeardWithoutOneWhereThatIsTaken() throws {
        try router.take(Identity(.router, "router"), serial: 2, of: TestAuthority(seed: 2).signer)
        try router.dial(of: signer)
        // Those that stand end with the loop.
        var reasons: [DatabaseError?] = []
        let stopWhenOpen = { [loop, asking, asked] in
            let connections = [asking.connection, asked.connection]
            guard !asking.reasons.isEmpty, connections.allSatisfy({ $0?.isOpen == true }) else {
                return
            }
            reasons = asking.reasons
            loop.stop()
        }
        (asking.onChange, asked.onChange) = (stopWhenOpen, stopWhenOpen)
        loop.run()
        #expect(reasons.map { $0?.code } == [.unauthenticated])
        #expect(asked.connection?.speaker == .anonymous)
    }

    /// The other side had no certificate for a moment, and takes no plain text by now.
    @Test func whoIsHeardByNeitherFormTriesBoth() throws {
        let accepting = node.accepting
        (node.accepting, node.acceptsPlaintext) = (nil, false)
        try router.dial(of: signer)
        asking.onChange = { [loop, asking, node] in
            // Plain text first: it was dialled before there was another way.
            if asking.reasons.count == 2 { node.accepting = accepting }
            if asking.connection != nil { loop.stop() }
        }
        loop.run()
        // The one that stands ends with the loop.
        #expect(
            asking.reasons.dropLast().map { $0?.code }
                == Array(repeating: .unauthenticated, count: 3))
        #expect(asked.connection?.speaker == .member(Identity(.router, "router")))
    }

    @Test func aNewCertificateIsShownWhereTheOldOneWas() throws {
        try router.dial(of: signer)
        try talk {
            try router.take(Identity(.router, "router"), serial: 2, of: signer)
            try node.take(Identity(.node, "node"), serial: 3, of: signer)
            transports.router.review()
            transports.node.review()
        }
        #expect(node.serials == [1, 2])
        #expect(router.serials == [1, 3])
    }

    @Test func aCertificateOfAnotherAuthorityChangesNothing() throws {
        try router.dial(of: signer)
        try talk {
            try router.take(
                Identity(.router, "router"), serial: 2, of: TestAuthority(seed: 2).signer)
            transports.router.review()
        }
        #expect(node.serials == [1])
    }
}
