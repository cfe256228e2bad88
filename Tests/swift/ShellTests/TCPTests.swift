import EventLoop
import Glibc
import KVBase
import Testing

@Suite struct TCPTests {
    @Test func echoesSmallAndLargeWrites() throws {
        let loop = try EventLoop()
        loop.stopInTime()
        let server = ConnectionRecorder()
        server.onReceive = { connection, bytes in connection.write(Array(bytes)) }
        let listener = try TCPListener(loop: loop, address: .loopback) { $0.delegate = server }
        let client = ConnectionRecorder()
        let total = 5 << 20
        var random = SeededRandom(seed: 11)
        var sent: [UInt8] = []
        client.onConnect = { connection in
            #expect(connection.localAddress?.host == "127.0.0.1")
            while sent.count < total {
                let part = (0..<Int(random.below(100_000) + 1)).map { _ in
                    UInt8(truncatingIfNeeded: random.next())
                }
                sent += part
                connection.write(part)
            }
        }
        client.onReceive = { connection, _ in
            if client.received.count == sent.count { connection.close() }
        }
        client.onClose = { _ in listener.close() }
        server.onClose = { _ in loop.stop() }
        let connection = TCPConnection.connect(
            loop: loop, to: listener.localAddress, timeout: loopTimeMax, delegate: client)
        loop.run()
        #expect(client.connected == 1)
        // A failed `==` would have the difference of megabytes worked out, for minutes.
        #expect(client.received.elementsEqual(sent))
        #expect(client.closed == [nil])
        #expect(server.closed.count == 1)
        #expect(server.closed.first??.code == .unavailable)
        #expect(connection.pendingWriteBytes == 0)
    }

    /// The sender closes right after its last byte, so the end of the stream must not overtake a deferred read.
    @Test func aConnectionThatReadsOncePerTurnReceivesEverything() throws {
        let loop = try EventLoop()
        loop.stopInTime()
        let (server, client) = (ConnectionRecorder(), ConnectionRecorder())
        var reads: [(turn: UInt64, count: Int)] = []
        server.onReceive = { _, bytes in reads.append((loop.turns, bytes.count)) }
        server.onClose = { _ in loop.stop() }
        let listener = try TCPListener(loop: loop, address: .loopback) {
            ($0.delegate, $0.readsOncePerTurn) = (server, true)
        }
        let sent = (0..<16 << 20).map { UInt8(truncatingIfNeeded: $0 / 1_000) }
        client.onConnect = { connection in
            connection.write(sent)
            connection.closeAfterWrites()
        }
        _ = TCPConnection.connect(
            loop: loop, to: listener.localAddress, timeout: loopTimeMax, delegate: client)
        loop.run()
        #expect(server.received.elementsEqual(sent))
        #expect(reads.contains { $0.count == EventLoop.readBytesMax })
        #expect(Set(reads.map(\.turn)).count == reads.count)
    }

    /// The peer reads nothing until all is written: what waits must neither be overwritten nor hold spare memory.
    @Test func memoryIsReusedOnlyWhileTheKernelTakesAll() throws {
        let loop = try EventLoop()
        loop.stopInTime()
        let server = ConnectionRecorder()
        let listener = try TCPListener(loop: loop, address: .loopback) { $0.delegate = server }
        let client = ConnectionRecorder()
        var sent: [UInt8] = []
        var (reused, renewed) = (0, 0)
        client.onConnect = { connection in
            var buffer = connection.write([UInt8](repeating: 0, count: 9_000), reusingUpTo: 8_000)
            #expect(buffer.capacity == 0)
            sent = [UInt8](repeating: 0, count: 9_000)
            for number in 0..<20_000 where renewed < 10 {
                buffer += repeatElement(UInt8(truncatingIfNeeded: number), count: 4_000)
                sent += buffer
                buffer = connection.write(consume buffer, reusingUpTo: 8_000)
                #expect(buffer.isEmpty)
                #expect((buffer.capacity > 0) == (connection.pendingWriteBytes == 0))
                if buffer.capacity > 0 { reused += 1 } else { renewed += 1 }
            }
            connection.closeAfterWrites()
        }
        server.onClose = { _ in loop.stop() }
        _ = TCPConnection.connect(
            loop: loop, to: listener.localAddress, timeout: loopTimeMax, delegate: client)
        loop.run()
        #expect(reused > 0 && renewed == 10)
        #expect(server.received.elementsEqual(sent))
    }

    @Test func aDelegateIsKeptUntilItHasHeardOfTheClose() throws {
        let loop = try EventLoop()
        loop.stopInTime()
        let listener = try TCPListener(loop: loop, address: .loopback) { $0.close() }
        weak var kept: ConnectionRecorder?
        var closes = 0
        func dial() -> TCPConnection {
            let client = ConnectionRecorder()
            client.onClose = { _ in
                closes += 1
                loop.stop()
            }
            kept = client
            return TCPConnection.connect(
                loop: loop, to: listener.localAddress, timeout: loopTimeMax, delegate: client)
        }
        let connection = dial()
        #expect(kept != nil)
        loop.run()
        #expect(closes == 1 && kept == nil && !connection.isOpen)
    }

    @Test func backPressureDrains() throws {
        let loop = try EventLoop()
        loop.stopInTime()
        let server = ConnectionRecorder()
        var accepted: TCPConnection?
        let listener = try TCPListener(loop: loop, address: .loopback) {
            $0.delegate = server
            $0.pauseReading()
            accepted = $0
        }
        let client = ConnectionRecorder()
        let size = 32 << 20
        client.onConnect = { connection in
            connection.write(Array(repeating: 7, count: size))
            #expect(connection.pendingWriteBytes > connection.writeHighWaterBytes)
            loop.schedule(after: .milliseconds(1)) { accepted?.resumeReading() }
        }
        client.onDrain = { $0.closeAfterWrites() }
        server.onClose = { _ in loop.stop() }
        _ = TCPConnection.connect(
            loop: loop, to: listener.localAddress, timeout: loopTimeMax, delegate: client)
        loop.run()
        #expect(client.drained == 1)
        #expect(server.received.count == size)
        #expect(client.closed == [nil])
    }

    /// Bytes that the peer sends after the end do not make the kernel reset what it has not read yet.
    @Test func lingeringLosesNothingOfWhatWasWritten() throws {
        let loop = try EventLoop()
        loop.stopInTime()
        let server = ConnectionRecorder()
        let listener = try TCPListener(loop: loop, address: .loopback) { $0.delegate = server }
        let size = 1 << 20
        server.onReceive = { connection, _ in
            connection.write(Array(repeating: 7, count: size))
            connection.closeAfterWrites(linger: loopTimeMax)
        }
        let client = ConnectionRecorder()
        client.onConnect = { connection in
            connection.write([1])
            // Sent while the server ends its side; read after that.
            connection.pauseReading()
            loop.schedule(after: .milliseconds(50)) { connection.write([2]) }
            loop.schedule(after: .milliseconds(100)) { connection.resumeReading() }
        }
        server.onClose = { _ in loop.stop() }
        _ = TCPConnection.connect(
            loop: loop, to: listener.localAddress, timeout: loopTimeMax, delegate: client)
        loop.run()
        #expect(client.received.count == size)
        #expect(server.received == [1], "what comes after the end is dropped")
        #expect(server.closed == [nil])
    }

    /// As of a program that ends with bytes unread.
    @Test func whoResetsAConnectionIsKnownAfterwards() throws {
        let loop = try EventLoop()
        loop.stopInTime()
        let server = ConnectionRecorder()
        let listener = try TCPListener(loop: loop, address: .loopback) { $0.delegate = server }
        server.onReceive = { connection, _ in connection.write([2]) }
        let client = ConnectionRecorder()
        client.onConnect = { connection in
            connection.write([1])
            connection.pauseReading()
            loop.schedule(after: .milliseconds(50)) { connection.close() }
        }
        var host: String?
        server.onClose = { connection in
            host = connection.remoteAddress.host
            loop.stop()
        }
        _ = TCPConnection.connect(
            loop: loop, to: listener.localAddress, timeout: loopTimeMax, delegate: client)
        loop.run()
        #expect(host == "127.0.0.1")
    }

    @Test func lingeringEndsInTime() throws {
        let loop = try EventLoop()
        loop.stopInTime()
        let server = ConnectionRecorder()
        let listener = try TCPListener(loop: loop, address: .loopback) { $0.delegate = server }
        server.onReceive = { connection, _ in
            connection.closeAfterWrites(linger: .milliseconds(20))
        }
        let client = ConnectionRecorder()
        client.onConnect = { connection in
            connection.write([1])
            // Never sees the end.
            connection.pauseReading()
        }
        server.onClose = { _ in loop.stop() }
        _ = TCPConnection.connect(
            loop: loop, to: listener.localAddress, timeout: loopTimeMax, delegate: client)
        loop.run()
        #expect(server.closed == [nil])
    }

    /// As `nc -N` does: the question, and at once the end of the sending side.
    @Test func whoeverEndedItsSideReadsTheResponse() throws {
        let loop = try EventLoop()
        loop.stopInTime()
        let server = ConnectionRecorder()
        let size = 16 << 20
        let listener = try TCPListener(loop: loop, address: .loopback) { connection in
            connection.delegate = server
            connection.peerDidEnd = { [unowned connection] in
                #expect(server.received == [1])
                connection.write(Array(repeating: 7, count: size))
                connection.closeAfterWrites(linger: loopTimeMax)
            }
        }
        let client = ConnectionRecorder()
        client.onConnect = { connection in
            connection.write([1])
            shutdown(connection.descriptor!, Int32(SHUT_WR))
        }
        client.onClose = { _ in loop.stop() }
        _ = TCPConnection.connect(
            loop: loop, to: listener.localAddress, timeout: loopTimeMax, delegate: client)
        loop.run()
        #expect(server.closed == [nil], "nothing is left to wait for")
        #expect(client.received.count == size)
    }

    @Test func lastBytesWaitForNobodyForEver() throws {
        let loop = try EventLoop()
        loop.stopInTime()
        let server = ConnectionRecorder()
        let listener = try TCPListener(loop: loop, address: .loopback) {
            $0.delegate = server
            $0.pauseReading()
        }
        let client = ConnectionRecorder()
        client.onConnect = { connection in
            connection.write(Array(repeating: 7, count: 64 << 20))
            connection.closeAfterWrites()
            #expect(connection.silenceMax != nil)
            connection.silenceMax = .milliseconds(100)
        }
        client.onClose = { _ in loop.stop() }
        _ = TCPConnection.connect(
            loop: loop, to: listener.localAddress, timeout: loopTimeMax, delegate: client)
        loop.run()
        #expect(client.closed.first??.message.contains("timed out") == true)
    }

    @Test func writeBoundClosesTheConnection() throws {
        let loop = try EventLoop()
        loop.stopInTime()
        let server = ConnectionRecorder()
        let listener = try TCPListener(loop: loop, address: .loopback) {
            $0.delegate = server
            $0.pauseReading()
        }
        let client = ConnectionRecorder()
        client.onConnect = { connection in
            connection.writeBytesMax = 1 << 20
            connection.write(Array(repeating: 7, count: 64 << 20))
            connection.write([1])
        }
        client.onClose = { _ in loop.stop() }
        _ = TCPConnection.connect(
            loop: loop, to: listener.localAddress, timeout: loopTimeMax, delegate: client)
        loop.run()
        #expect(client.closed.first??.code == .overloaded)
    }

    @Test func refusedConnectionReportsOnce() throws {
        let loop = try EventLoop()
        loop.stopInTime()
        let listener = try TCPListener(loop: loop, address: .loopback) { _ in }
        let address = listener.localAddress
        listener.close()
        let client = ConnectionRecorder()
        client.onClose = { _ in loop.stop() }
        loop.schedule(after: .milliseconds(1)) {
            let connection = TCPConnection.connect(
                loop: loop, to: address, timeout: loopTimeMax, delegate: client)
            connection.write([1, 2, 3])
            #expect(client.closed.isEmpty)
        }
        loop.run()
        #expect(client.connected == 0)
        #expect(client.closed.count == 1)
        #expect(client.closed.first??.message.contains("refused") == true)
    }

    @Test func hostNamesAreLookedUp() throws {
        let loop = try EventLoop()
        loop.stopInTime()
        let server = ConnectionRecorder()
        let listener = try TCPListener(loop: loop, address: .loopback) { $0.delegate = server }
        let client = ConnectionRecorder()
        client.onConnect = { _ in loop.stop() }
        let failing = ConnectionRecorder()
        _ = TCPConnection.connect(
            loop: loop,
            to: SocketAddress(host: "localhost", port: listener.localAddress.port),
            timeout: loopTimeMax, delegate: client)
        let closedEarly = TCPConnection.connect(
            loop: loop, to: SocketAddress(host: "localhost", port: 1), timeout: loopTimeMax,
            delegate: failing)
        closedEarly.close()
        loop.run()
        #expect(client.connected == 1)
        #expect(failing.connected == 0)
        #expect(failing.closed == [nil])
    }

    @Test(arguments: ["127.0.0.1", "::1"])
    func everyInterfaceIsListenedOnInBothFamilies(host: String) throws {
        let loop = try EventLoop()
        loop.stopInTime()
        var peers: [SocketAddress] = []
        let listener = try TCPListener(loop: loop, address: SocketAddress.parse("*:0")) {
            peers.append($0.remoteAddress)
            loop.stop()
        }
        #expect(listener.localAddress.host == "::")
        _ = TCPConnection.connect(
            loop: loop, to: SocketAddress(host: host, port: listener.localAddress.port),
            timeout: loopTimeMax, delegate: nil)
        loop.run()
        #expect(peers.map(\.host) == [host], "an IPv4 client is shown as one")
    }

    @Test func whoResetsAConnectionKeepsItsAddress() throws {
        let loop = try EventLoop()
        loop.stopInTime()
        let server = ConnectionRecorder()
        var peers: [SocketAddress] = []
        server.onClose = {
            peers.append($0.remoteAddress)
            loop.stop()
        }
        let listener = try TCPListener(loop: loop, address: .loopback) {
            $0.delegate = server
            $0.write([1])
        }
        let client = ConnectionRecorder()
        client.onReceive = { connection, _ in
            var reset = linger(l_onoff: 1, l_linger: 0)
            setsockopt(
                connection.descriptor!, SOL_SOCKET, SO_LINGER, &reset,
                socklen_t(MemoryLayout<linger>.size))
            connection.close()
        }
        _ = TCPConnection.connect(
            loop: loop, to: listener.localAddress, timeout: loopTimeMax, delegate: client)
        loop.run()
        #expect(peers.map(\.host) == ["127.0.0.1"])
    }

    /// "Every interface" as a target has two addresses, as `localhost` does.
    @Test func allAddressesAreTriedInTurn() throws {
        let loop = try EventLoop()
        loop.stopInTime()
        let server = ConnectionRecorder()
        server.onReceive = { connection, bytes in connection.write(Array(bytes)) }
        let listener = try TCPListener(loop: loop, address: SocketAddress(host: "::1", port: 0)) {
            $0.delegate = server
        }
        let port = listener.localAddress.port
        let refused = ConnectionRecorder()
        refused.onClose = { _ in loop.stop() }
        let client = ConnectionRecorder()
        client.onReceive = { connection, _ in connection.close() }
        client.onClose = { _ in
            listener.close()
            loop.schedule(after: .milliseconds(1)) {
                // Now neither answers.
                _ = TCPConnection.connect(
                    loop: loop, to: SocketAddress(host: "::", port: port), timeout: loopTimeMax,
                    delegate: refused)
            }
        }
        let connection = TCPConnection.connect(
            loop: loop, to: SocketAddress(host: "::", port: port), timeout: loopTimeMax,
            delegate: client)
        connection.write([1, 2, 3])
        loop.run()
        #expect(client.received == [1, 2, 3])
        #expect(refused.connected == 0)
        #expect(refused.closed.first??.message.contains("refused") == true)
    }

    @Test func anyConnectionMayBeClosedInAnyCallback() throws {
        let loop = try EventLoop()
        loop.stopInTime()
        let count = 200
        let servers = ConnectionRecorder()
        var accepted: [TCPConnection] = []
        let listener = try TCPListener(loop: loop, address: .loopback) {
            $0.delegate = servers
            accepted.append($0)
            // Every third is refused at the door.
            if accepted.count % 3 == 0 { $0.close() }
        }
        servers.onReceive = { connection, _ in
            // Closes itself and a neighbour.
            connection.write([9])
            connection.close()
            connection.write([9])
            accepted[accepted.count / 2].close()
        }
        let clients = ConnectionRecorder()
        clients.onConnect = { $0.write([1]) }
        clients.onClose = { _ in
            if clients.closed.count == count { loop.stop() }
        }
        for _ in 0..<count {
            _ = TCPConnection.connect(
                loop: loop, to: listener.localAddress, timeout: loopTimeMax, delegate: clients)
        }
        loop.run()
        #expect(clients.closed.count == count)
        #expect(servers.closed.count == accepted.count)
    }

    @Test func adoptsAListeningSocket() throws {
        let descriptor = socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_addr.s_addr = UInt32(0x7F00_0001).bigEndian
        let bound = withUnsafeBytes(of: address) { raw in
            bind(
                descriptor, raw.baseAddress!.assumingMemoryBound(to: sockaddr.self),
                socklen_t(raw.count))
        }
        try #require(bound == 0 && listen(descriptor, 8) == 0)
        let loop = try EventLoop()
        loop.stopInTime()
        var accepted = 0
        let listener = try TCPListener(loop: loop, adoptingFileDescriptor: descriptor) { _ in
            accepted += 1
            loop.stop()
        }
        #expect(listener.localAddress.port != 0)
        _ = TCPConnection.connect(
            loop: loop, to: listener.localAddress, timeout: loopTimeMax, delegate: nil)
        loop.run()
        #expect(accepted == 1)
    }

    @Test func takenAddressIsAnError() throws {
        let loop = try EventLoop()
        let listener = try TCPListener(loop: loop, address: .loopback) { _ in }
        #expect(throws: DatabaseError.self) {
            _ = try TCPListener(loop: loop, address: listener.localAddress) { _ in }
        }
        loop.close()
    }
}
