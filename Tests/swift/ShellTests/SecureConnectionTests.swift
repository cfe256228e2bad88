import Cryptography
import EventLoop
import Glibc
import KVBase
import SecurityCore
import TestKit
import Testing

/// A peer that does TLS by itself on a plain connection, so that a test decides over each byte.
private final class PeerByHand: TCPConnectionDelegate {
    let session: TLSSession
    private(set) var received: Bytes = []
    private(set) var errors: [DatabaseError] = []
    private(set) var closed = 0
    /// Sends what the session has to say.
    var send: (TCPConnection, Bytes) -> Void = { $0.write($1) }
    var onOpen: (TCPConnection) -> Void = { _ in }
    var onReceive: (TCPConnection) -> Void = { _ in }
    var onClose: () -> Void = {}
    private let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: 1 << 16, alignment: 1)

    init(_ context: TLSContext) { session = TLSSession(context) }
    deinit { buffer.deallocate() }

    func say(_ bytes: Bytes, on connection: TCPConnection) throws(DatabaseError) {
        try bytes.withRawBytes { (bytes) throws(DatabaseError) in try session.send(bytes) }
        send(connection, session.output())
    }

    func connectionDidConnect(_ connection: TCPConnection) {
        do throws(DatabaseError) { try session.begin() } catch { errors.append(error) }
        send(connection, session.output())
    }

    func connection(_ connection: TCPConnection, didReceive bytes: UnsafeRawBufferPointer) {
        let wasOpen = session.isEstablished
        do throws(DatabaseError) {
            try session.receive(bytes, into: buffer) {
                received += $0
                return true
            }
        } catch { errors.append(error) }
        send(connection, session.output())
        if !wasOpen, session.isEstablished { onOpen(connection) }
        onReceive(connection)
    }

    func connectionDidDrain(_ connection: TCPConnection) {}
    func connectionDidClose(_ connection: TCPConnection, reason: DatabaseError?) {
        closed += 1
        onClose()
    }
}

@Suite struct SecureConnectionTests {
    private let authority = TestAuthority()
    private let loop: EventLoop
    private let server = ConnectionRecorder()
    private let client = ConnectionRecorder()

    init() throws {
        loop = try EventLoop()
        loop.stopInTime()
    }

    private func listen(
        plain: Bool = false, timeout: Nanoseconds = loopTimeMax,
        _ accept: @escaping (TCPConnection) -> Void = { _ in }
    ) throws -> TCPListener {
        let context = try authority.accepts(Identity(.node, "b"))
        let server = server
        return try TCPListener(loop: loop, address: .loopback) { connection in
            connection.delegate = server
            connection.handshakeTimeout = timeout
            connection.accept(context, plain: plain)
            accept(connection)
        }
    }

    private func dial(
        _ listener: TCPListener, as identity: Identity? = Identity(.node, "a"),
        trusting others: TestAuthority? = nil
    ) throws -> TCPConnection {
        let connection = TCPConnection.connect(
            loop: loop, to: listener.localAddress, timeout: loopTimeMax,
            security: try authority.context(.dials, identity, trusting: others), delegate: client)
        connection.handshakeTimeout = loopTimeMax
        return connection
    }

    private func dial(_ listener: TCPListener, _ peer: any TCPConnectionDelegate) -> TCPConnection {
        TCPConnection.connect(
            loop: loop, to: listener.localAddress, timeout: loopTimeMax, delegate: peer)
    }

    // MARK: What a plain connection does too

    @Test func echoesSmallAndLargeWrites() throws {
        server.onReceive = { connection, bytes in
            #expect(connection.peerCertificate?.identity == Identity(.node, "a"))
            connection.write(Array(bytes))
        }
        let listener = try listen()
        let total = 5 << 20
        var random = SeededRandom(seed: 11)
        var sent: [UInt8] = []
        client.onConnect = { connection in
            #expect(connection.isSecure && connection.isOpen)
            #expect(connection.peerCertificate?.identity == Identity(.node, "b"))
            while sent.count < total {
                let part = (0..<Int(random.below(100_000) + 1)).map { _ in
                    UInt8(truncatingIfNeeded: random.next())
                }
                sent += part
                connection.write(part)
            }
        }
        client.onReceive = { [client] connection, _ in
            if client.received.count == sent.count { connection.closeAfterWrites() }
        }
        server.onClose = { [loop] _ in loop.stop() }
        let connection = try dial(listener)
        #expect(!connection.isOpen)
        loop.run()
        #expect(client.connected == 1)
        // A failed `==` would have the difference of megabytes worked out, for minutes.
        #expect(client.received.elementsEqual(sent))
        #expect(client.closed == [nil])
        #expect(Golden.mismatch(server.closed.first??.message, "closed by peer") == nil)
        #expect(connection.pendingWriteBytes == 0)
    }

    @Test func whatIsWrittenBeforeItStandsArrives() throws {
        let listener = try listen()
        server.onClose = { [loop] _ in loop.stop() }
        let size = 3 << 20
        let connection = try dial(listener)
        connection.write([1, 2, 3])
        connection.write(Array(repeating: 7, count: size))
        #expect(connection.pendingWriteBytes == size + 3)
        connection.closeAfterWrites([4])
        loop.run()
        #expect(server.received.prefix(3) == [1, 2, 3])
        #expect(server.received.last == 4)
        #expect(server.received.count == size + 4)
        #expect(Golden.mismatch(server.closed.first??.message, "closed by peer") == nil)
    }

    @Test func backPressureDrains() throws {
        var accepted: TCPConnection?
        let listener = try listen { accepted = $0 }
        let size = 32 << 20
        server.onReceive = { [server, loop] connection, _ in
            guard server.received.count == 1 else { return }
            connection.pauseReading()
            loop.schedule(after: .milliseconds(20)) { accepted?.resumeReading() }
        }
        client.onConnect = { [loop] connection in
            connection.write([1])
            loop.schedule(after: .milliseconds(5)) {
                connection.write(Array(repeating: 7, count: size))
                #expect(connection.pendingWriteBytes > connection.writeHighWaterBytes)
            }
        }
        client.onDrain = { $0.closeAfterWrites() }
        server.onClose = { [loop] _ in loop.stop() }
        let connection = try dial(listener)
        loop.run()
        #expect(client.drained == 1)
        #expect(server.received.count == size + 1)
        #expect(connection.writtenBytes > size)
    }

    /// All that one reading brought comes in one call: owners drop what comes after they paused.
    @Test func nothingComesWhileReadingIsPaused() throws {
        let listener = try listen()
        let size = 8 << 20
        var isPaused = false
        server.onReceive = { [server, loop] connection, bytes in
            #expect(!isPaused)
            #expect(bytes.count <= EventLoop.readBytesMax)
            isPaused = true
            connection.pauseReading()
            loop.schedule(after: .zero) {
                isPaused = false
                connection.resumeReading()
                if server.received.count == size { loop.stop() }
            }
        }
        let sent = (0..<size).map { UInt8(truncatingIfNeeded: $0 / 1_000) }
        client.onConnect = { $0.write(sent) }
        let connection = try dial(listener)
        loop.run()
        withExtendedLifetime(connection) {}
        #expect(server.received.elementsEqual(sent))
    }

    @Test func writeBoundCountsWhatWaitsForTheHandshake() throws {
        let listener = try listen { $0.pauseReading() }
        client.onClose = { [loop] _ in loop.stop() }
        let connection = try dial(listener)
        connection.writeBytesMax = 1 << 20
        connection.write(Array(repeating: 7, count: 2 << 20))
        loop.run()
        #expect(client.connected == 0)
        #expect(client.closed.first??.code == .overloaded)
    }

    // MARK: Both forms on one port

    @Test func bothFormsShareAPort() throws {
        let listener = try listen(plain: true)
        server.onReceive = { connection, bytes in
            connection.write([connection.isSecure ? 1 : 0] + Array(bytes))
        }
        let plain = ConnectionRecorder()
        let isDone = { [client, loop] in
            if client.received.count == 3, plain.received.count == 3 { loop.stop() }
        }
        plain.onReceive = { _, _ in isDone() }
        client.onReceive = { _, _ in isDone() }
        let connections = [try dial(listener), dial(listener, plain)]
        for connection in connections { connection.write([8, 9]) }
        loop.run()
        #expect(client.received == [1, 8, 9])
        #expect(plain.received == [0, 8, 9])
    }

    /// A frame of 278 bytes begins with the first byte of TLS.
    @Test func oneByteDoesNotMakeTLS() throws {
        let listener = try listen(plain: true)
        let peer = ConnectionRecorder()
        let frame: Bytes = [22, 1, 0, 0, 5, 6]
        peer.onConnect = { [loop] connection in
            var rest = frame[...]
            loop.schedule(after: .zero, repeating: .milliseconds(1)) {
                if let byte = rest.popFirst() { connection.write([byte]) }
            }
        }
        server.onReceive = { [server, loop] connection, _ in
            #expect(!connection.isSecure)
            if server.received.count == frame.count { loop.stop() }
        }
        let connection = dial(listener, peer)
        loop.run()
        withExtendedLifetime(connection) {}
        #expect(server.received == frame)
    }

    /// As before there was TLS: whoever says nothing can be told why the connection ends.
    @Test func whoSaysNothingReadsPlainText() throws {
        let listener = try listen(plain: true) { $0.closeAfterWrites([1, 2]) }
        let peer = ConnectionRecorder()
        peer.onClose = { [loop] _ in loop.stop() }
        let connection = dial(listener, peer)
        loop.run()
        withExtendedLifetime(connection) {}
        #expect(peer.received == [1, 2])
        #expect(server.closed == [nil])
    }

    /// What was too much while nobody knew what the connection is has gone out by then.
    @Test func whoWroteBeforeTheFirstByteHearsThatItIsGone() throws {
        let listener = try listen(plain: true) {
            ($0.writeHighWaterBytes, $0.writeLowWaterBytes) = (10, 5)
            $0.write(Array(repeating: 7, count: 20))
        }
        let peer = ConnectionRecorder()
        peer.onConnect = { $0.write([1]) }
        server.onDrain = { [loop] _ in loop.stop() }
        let connection = dial(listener, peer)
        loop.run()
        withExtendedLifetime((connection, peer)) {}
        #expect(server.drained == 1)
    }

    /// A connection that stands goes over to TLS when both have agreed on it.
    @Test func plainTextGoesOverToTLS() throws {
        let context = try authority.accepts(Identity(.node, "b"))
        let listener = try TCPListener(loop: loop, address: .loopback) { [server] in
            $0.delegate = server
        }
        server.onReceive = { [server] connection, _ in
            guard !connection.isSecure else { return connection.write([3, 4]) }
            #expect(server.received == [1])
            connection.write([2])
            connection.accept(context, plain: false)
            connection.write([9])
        }
        let own = try authority.context(.dials, Identity(.node, "a"))
        client.onConnect = { [client] connection in
            connection.write([client.connected == 1 ? 1 : 5])
        }
        client.onReceive = { [client, loop] connection, _ in
            if client.received == [2] { connection.secure(own) }
            if client.received.count == 4 { loop.stop() }
        }
        let connection = TCPConnection.connect(
            loop: loop, to: listener.localAddress, timeout: loopTimeMax, delegate: client)
        loop.run()
        withExtendedLifetime(connection) {}
        #expect(client.connected == 2)
        #expect(client.received == [2, 9, 3, 4])
        #expect(server.received == [1, 5])
    }

    // MARK: Byte by byte

    @Test func bytesMayComeOneByOne() throws {
        let listener = try listen()
        let peer = PeerByHand(try authority.context(.dials, Identity(.node, "a")))
        var queue: Bytes = []
        var sent = 0
        peer.send = { _, bytes in queue += bytes }
        peer.onOpen = { try? peer.say([1, 2, 3], on: $0) }
        server.onReceive = { connection, _ in
            #expect(connection.peerCertificate?.identity == Identity(.node, "a"))
            connection.write([4, 5])
        }
        peer.onReceive = { [loop] _ in if peer.received.count >= 2 { loop.stop() } }
        let connection = dial(listener, peer)
        loop.onTurnEnd {
            // One a turn; the next turn comes as soon as it is read.
            guard sent < queue.count, connection.isOpen else { return }
            connection.write([queue[sent]])
            sent += 1
        }
        loop.run()
        #expect(server.received == [1, 2, 3])
        #expect(peer.received.prefix(2) == [4, 5])
        #expect(peer.errors == [])
    }

    /// As `nc -N` does, by the means of TLS: the question, then its end, while the socket stays.
    @Test func whoeverEndedItsSideReadsTheResponse() throws {
        let size = 16 << 20
        let listener = try listen { [server] connection in
            connection.peerDidEnd = { [unowned connection] in
                #expect(server.received == [1])
                connection.write(Array(repeating: 7, count: size))
                connection.closeAfterWrites(linger: loopTimeMax)
            }
        }
        let peer = PeerByHand(try authority.context(.dials, nil))
        peer.onOpen = { connection in
            try? peer.say([1], on: connection)
            peer.session.end()
            connection.write(peer.session.output())
        }
        peer.onClose = { [loop] in loop.stop() }
        let connection = dial(listener, peer)
        loop.run()
        withExtendedLifetime(connection) {}
        #expect(peer.received.count == size)
        #expect(peer.session.hasPeerEnded)
        #expect(server.closed == [nil])
    }

    @Test func anEndThatWasNotAnnouncedIsACut() throws {
        var hasEnded = false
        let listener = try listen { $0.peerDidEnd = { hasEnded = true } }
        let peer = PeerByHand(try authority.context(.dials, nil))
        peer.onOpen = { connection in
            try? peer.say([1], on: connection)
            connection.closeAfterWrites()
        }
        server.onClose = { [loop] _ in loop.stop() }
        let connection = dial(listener, peer)
        loop.run()
        withExtendedLifetime(connection) {}
        #expect(server.received == [1])
        #expect(!hasEnded)
        #expect(Golden.mismatch(server.closed.first??.message, "truncated") == nil)
    }

    // MARK: Bad input

    /// What a test's peer sends, and what it and the server hear.
    private func send(
        _ bytes: Bytes, plain: Bool = false, timeout: Nanoseconds = .seconds(10)
    ) throws -> (server: DatabaseError?, answer: Bytes) {
        let listener = try listen(plain: plain, timeout: timeout)
        let peer = ConnectionRecorder()
        peer.onConnect = { $0.write(bytes) }
        server.onClose = { [loop] _ in loop.stop() }
        let connection = dial(listener, peer)
        loop.run()
        withExtendedLifetime(connection) {}
        #expect(server.received == [])
        #expect(server.closed.count == 1)
        return (server.closed.first ?? nil, peer.received)
    }

    @Test func plainTextAtAPortForTLSIsRefused() throws {
        let heard = try send(Bytes("*1\r\n$4\r\nPING\r\n".utf8))
        #expect(heard.server?.code == .refused)
        #expect(Golden.mismatch(heard.server?.message, "TLS required") == nil)
        #expect(heard.answer == [])
    }

    @Test(arguments: [false, true])
    func noiseThatBeginsLikeTLSIsRefused(_ plain: Bool) throws {
        var random = SeededRandom(seed: 5)
        let noise = (0..<1_000).map { _ in UInt8(truncatingIfNeeded: random.next()) }
        let heard = try send([22, 3, 1, 2, 0, 99] + noise, plain: plain)
        #expect(heard.server?.code == .malformed)
        #expect(heard.answer.first == 21, "an alert")
    }

    @Test func noiseIsRefused() throws {
        var random = SeededRandom(seed: 6)
        let noise = (0..<1_000).map { _ in UInt8(truncatingIfNeeded: random.next()) }
        #expect(try send([0] + noise).server?.code == .refused)
    }

    /// Silence, and the first bytes of a handshake.
    @Test(arguments: [[], [22], [22, 3, 1, 2, 0, 1, 0]] as [Bytes])
    func whoStopsInTheMiddleIsClosed(_ bytes: Bytes) throws {
        let heard = try send(bytes, timeout: .milliseconds(30))
        #expect(Golden.mismatch(heard.server?.message, "handshake timeout") == nil)
    }

    @Test func whoDialsPlainTextHearsThat() throws {
        let listener = try TCPListener(loop: loop, address: .loopback) { [server] in
            $0.delegate = server
        }
        // As an older version answers what it does not know.
        server.onReceive = { connection, _ in connection.write([40, 0, 0, 0]) }
        client.onClose = { [loop] _ in loop.stop() }
        let connection = try dial(listener)
        loop.run()
        withExtendedLifetime(connection) {}
        #expect(client.connected == 0)
        #expect(client.closed.first??.message.contains("plain text") == true)
    }

    @Test func whoDialsSilenceHearsThat() throws {
        let listener = try TCPListener(loop: loop, address: .loopback) { [server] in
            $0.delegate = server
        }
        client.onClose = { [loop] _ in loop.stop() }
        let connection = try dial(listener)
        connection.handshakeTimeout = .milliseconds(30)
        loop.run()
        #expect(client.closed.first??.message.contains("does the peer use TLS") == true)
    }

    @Test func whoHasNoCertificateYetSaysSo() throws {
        let listener = try TCPListener(loop: loop, address: .loopback) { [server] in
            $0.delegate = server
            $0.accept(nil, plain: true)
        }
        client.onClose = { [loop] _ in loop.stop() }
        let connection = try dial(listener)
        loop.run()
        withExtendedLifetime(connection) {}
        #expect(client.closed.first??.message.contains("certificate unobtainable") == true)
        #expect(server.closed.first??.code == .refused)
    }

    /// Each side hears what is wrong, also the one whose handshake was done.
    @Test func strangersAreRefusedOnBothSides() throws {
        let listener = try listen()
        client.onClose = { [loop] _ in loop.stop() }
        let stranger = TestAuthority(seed: 2)
        let context = try stranger.context(.dials, Identity(.node, "a"), trusting: authority)
        let connection = TCPConnection.connect(
            loop: loop, to: listener.localAddress, timeout: loopTimeMax, security: context,
            delegate: client)
        connection.write([1])
        loop.run()
        #expect(server.received == [])
        #expect(client.closed.first??.code == .unauthenticated)
        #expect(client.closed.first??.message.contains("the peer sent a TLS alert") == true)
    }

    @Test func whoDialsAStrangerSaysNothing() throws {
        let listener = try listen()
        client.onClose = { [loop] _ in loop.stop() }
        let connection = try dial(listener, trusting: TestAuthority(seed: 2))
        connection.write([1])
        loop.run()
        #expect(client.connected == 0)
        #expect(client.closed.first??.code == .unauthenticated)
        #expect(server.received == [])
    }

    /// More than may be half done: the oldest give way, and who comes behind them is served.
    @Test func halfHandshakesCostOthersNothing() throws {
        let halfDone = 600
        var files = rlimit()
        getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &files)
        files.rlim_cur = max(files.rlim_cur, min(files.rlim_max, 8_192))
        setrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &files)
        let listener = try listen()
        let context = try authority.context(.dials, nil)
        let idle = ConnectionRecorder()
        // The first half of a handshake, and nothing more.
        idle.onConnect = { connection in
            let session = TLSSession(context)
            try? session.begin()
            connection.write(session.output())
        }
        client.onReceive = { [loop] _, _ in loop.stop() }
        server.onReceive = { connection, bytes in connection.write(Array(bytes)) }
        var answered = 0
        idle.onReceive = { [self] _, _ in
            answered += 1
            guard answered == halfDone else { return }
            try? dial(listener).write([1])
        }
        let connections = (0..<halfDone).map { _ in dial(listener, idle) }
        loop.run()
        withExtendedLifetime(connections) {}
        #expect(client.received == [1])
        #expect(server.closed.compactMap(\.self).contains { $0.code == .overloaded })
    }

    /// It has gone by the time that its turn comes, and those behind it wait for nothing.
    @Test func whoGaveUpCostsNoHandshake() throws {
        let count = 200
        let listener = try listen()
        let context = try authority.context(.dials, nil)
        let hasty = ConnectionRecorder()
        hasty.onConnect = { connection in
            let session = TLSSession(context)
            try? session.begin()
            connection.write(session.output())
            connection.close()
        }
        client.onReceive = { [loop] _, _ in loop.stop() }
        server.onReceive = { connection, bytes in connection.write(Array(bytes)) }
        let connections = (0..<count).map { _ in dial(listener, hasty) }
        let patient = try dial(listener)
        patient.write([1])
        loop.run()
        withExtendedLifetime((connections, hasty)) {}
        #expect(client.received == [1])
        let spared = server.closed.count {
            $0?.message == "connection closed by the peer before its TLS handshake"
        }
        #expect(spared > count / 2)
    }
}
