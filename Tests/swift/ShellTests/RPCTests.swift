import EventLoop
import KVBase
import RPC
import TestKit
import Testing
import WireProtocol

/// Hears of the connection under test, and ends the loop as soon as `isEnd` says so.
private final class Observer: RPCConnectionDelegate {
    let loop: EventLoop
    var opened = 0
    var reasons: [DatabaseError?] = []
    var isEnd: () -> Bool = { true }

    init(loop: EventLoop) { self.loop = loop }

    func connectionDidOpen(_ connection: RPCConnection) {
        opened += 1
        if isEnd() { loop.stop() }
    }
    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {}
    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {
        reasons.append(reason)
        if isEnd() { loop.stop() }
    }
}

private final class Silent: TCPConnectionDelegate {
    func connectionDidConnect(_ connection: TCPConnection) {}
    func connection(_ connection: TCPConnection, didReceive bytes: UnsafeRawBufferPointer) {}
    func connectionDidDrain(_ connection: TCPConnection) {}
    func connectionDidClose(_ connection: TCPConnection, reason: DatabaseError?) {}
}

@Suite struct RPCTests {
    private static func hello(
        _ name: String, role: Hello.Role = .node, cluster: UInt64 = 0,
        formatVersions: FormatVersionRange = .supported()
    ) -> Hello {
        Hello(role: role, cluster: cluster, name: name, formatVersions: formatVersions)
    }

    @Test func aConnectionWithoutHelloIsClosed() throws {
        let loop = try EventLoop()
        let transport = RPCTransport(loop: loop)
        transport.helloTimeout = .milliseconds(20)
        let observer = Observer(loop: loop)
        let server = try RPCServer(
            transport: transport, address: SocketAddress(host: "127.0.0.1", port: 0),
            hello: { Self.hello("server") }, accept: { _ in observer })
        let silent = Silent()
        let client = TCPConnection.connect(
            loop: loop, to: server.localAddress, timeout: .seconds(5), delegate: silent)
        loop.run()
        withExtendedLifetime((client, silent, server)) {}
        #expect(observer.opened == 0)
        #expect(observer.reasons.map { $0?.code } == [.malformed])
    }

    /// Nobody fills the memory of a daemon that does not know him.
    @Test func aFirstFrameIsShort() throws {
        let loop = try EventLoop()
        loop.stopInTime()
        let transport = RPCTransport(loop: loop)
        transport.helloTimeout = .seconds(60)
        let observer = Observer(loop: loop)
        let server = try RPCServer(
            transport: transport, address: .loopback, hello: { Self.hello("server") },
            accept: { _ in observer })
        var frame = ByteWriter()
        Frame.append(.hello, to: &frame) { $0.writeRaw(Bytes(repeating: 0, count: 1 << 20)) }
        let beginning = Bytes(frame.take().prefix(100))
        let stranger = ConnectionRecorder()
        stranger.onConnect = { $0.write(beginning) }
        let client = TCPConnection.connect(
            loop: loop, to: server.localAddress, timeout: loopTimeMax, delegate: stranger)
        loop.run()
        withExtendedLifetime((client, server, stranger)) {}
        #expect(Golden.mismatch(observer.reasons.first??.message, "missing hello") == nil)
    }

    /// One that took over an address, and lets itself be taken for the node that was there.
    @Test func anotherNodeThanTheOneThatIsMeantIsRefused() throws {
        let loop = try EventLoop()
        loop.stopInTime()
        var greeting = ByteWriter()
        Hello(role: .node, cluster: 0, node: NodeID(9), name: "node-9").append(to: &greeting)
        let response = greeting.take()
        let impostor = ConnectionRecorder()
        impostor.onReceive = { connection, _ in connection.write(response) }
        let listener = try TCPListener(loop: loop, address: .loopback) { $0.delegate = impostor }
        let observer = Observer(loop: loop)
        let client = RPCClient(
            transport: RPCTransport(loop: loop), address: listener.localAddress,
            hello: { Hello(role: .router, cluster: 0, expects: NodeID(7), name: "router-1") },
            delegate: observer)
        loop.run()
        withExtendedLifetime(client) {}
        #expect(observer.opened == 0)
        #expect(Golden.mismatch(observer.reasons.first??.message, "wrong node") == nil)
    }

    /// Who hears of what when `client` dials `server`.
    private func meet(_ server: Hello, _ client: Hello) throws -> (
        accepted: Observer, dialled: Observer
    ) {
        let loop = try EventLoop()
        let transport = RPCTransport(loop: loop)
        let accepted = Observer(loop: loop)
        let dialled = Observer(loop: loop)
        let isEnd = { [unowned accepted, unowned dialled] in
            accepted.opened + dialled.opened == 2 || !dialled.reasons.isEmpty
        }
        accepted.isEnd = isEnd
        dialled.isEnd = isEnd
        let listener = try RPCServer(
            transport: transport, address: SocketAddress(host: "127.0.0.1", port: 0),
            hello: { server }, accept: { _ in accepted })
        let dialler = RPCClient(
            transport: transport, address: listener.localAddress, hello: { client },
            delegate: dialled)
        loop.run()
        withExtendedLifetime((dialler, listener)) {}
        return (accepted, dialled)
    }

    /// Who is refused gets no hello, so that it dials again after growing pauses.
    @Test func anotherClusterIsRefusedByName() throws {
        let (accepted, dialled) = try meet(
            Self.hello("server", cluster: 1), Self.hello("client", cluster: 2))
        #expect(accepted.opened + dialled.opened == 0)
        #expect(dialled.reasons.map { $0?.code } == [.refused])
    }

    @Test func levelsThatShareNothingAreRefusedByName() throws {
        let new = Self.hello("node-2", formatVersions: FormatVersionRange(lowest: 3, highest: 4))
        let old = Self.hello("node-1", formatVersions: FormatVersionRange(lowest: 1, highest: 2))
        for (server, client) in [(new, old), (old, new)] {
            let (accepted, dialled) = try meet(server, client)
            #expect(accepted.opened + dialled.opened == 0)
            #expect(
                Golden.mismatch(
                    dialled.reasons.map { $0?.message ?? "no error" }, "incompatible versions")
                    == nil
            )
        }
    }

    @Test func levelsThatMeetAndToolsAreTaken() throws {
        let server = Self.hello("node-2", formatVersions: FormatVersionRange(lowest: 2, highest: 4))
        let range = FormatVersionRange(lowest: 1, highest: 2)
        for client in [
            Self.hello("node-1", formatVersions: range),
            Self.hello(
                "someone", role: .operatorTool,
                formatVersions: FormatVersionRange(lowest: 1, highest: 1)),
        ] {
            let (accepted, dialled) = try meet(server, client)
            #expect(accepted.opened == 1 && dialled.opened == 1)
        }
    }
}
