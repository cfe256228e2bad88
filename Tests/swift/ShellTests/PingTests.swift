import EventLoop
import KVBase
import RPC
import Testing
import WireProtocol

/// Ends the loop when a ping gets its response.
private final class Pinging: RPCConnectionDelegate {
    let loop: EventLoop
    var trips: [RoundTrip] = []

    init(loop: EventLoop) { self.loop = loop }

    func connectionDidOpen(_ connection: RPCConnection) {
        connection.didMeasure = { [unowned self] trip in
            trips.append(trip)
            loop.stop()
        }
    }

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        Issue.record("\(kind) is the connection's own matter")
    }

    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {}
}

@Suite struct PingTests {
    @Test func aNewConnectionToANodeGivesTheClusterTime() throws {
        let loop = try EventLoop()
        let (transport, dialling) = (RPCTransport(loop: loop), RPCTransport(loop: loop))
        (transport.clock, dialling.clock) = (ClusterClock(), ClusterClock())
        transport.clock?.setVoters([("server", "127.0.0.1:1")], own: "server")
        dialling.clock?.setVoters([("server", "127.0.0.1:1")])
        #expect(dialling.clock?.establishedTime == nil)
        let accepted = Pinging(loop: loop)
        let server = try RPCServer(
            transport: transport, address: SocketAddress(host: "127.0.0.1", port: 0),
            hello: { Hello(role: .node, cluster: 0, name: "server") },
            accept: { _ in accepted })
        let dialled = Pinging(loop: loop)
        let before = EventLoop.wallClockNanoseconds()
        let client = RPCClient(
            transport: dialling, address: server.localAddress,
            hello: { Hello(role: .router, cluster: 0, name: "client") }, delegate: dialled)
        loop.run()
        let after = EventLoop.wallClockNanoseconds()
        withExtendedLifetime((client, server)) {}
        let trip = try #require(dialled.trips.first)
        #expect(dialled.trips.count == 1 && accepted.trips.isEmpty)
        #expect((before...after).contains(trip.peerWallClock))
        #expect(trip.duration > .zero && trip.duration.count <= after - before + 1_000_000_000)
        #expect(trip.peerTime != nil && dialling.clock?.establishedTime != nil)
    }

    @Test(arguments: [nil, 7] as [UInt64?]) func theClusterTimeIsAnOptionalTail(time: UInt64?)
        throws
    {
        let pong = Pong(sentAt: .origin, wallClock: 5, clusterTime: time)
        var writer = ByteWriter()
        pong.encode(into: &writer)
        #expect(writer.count == (time == nil ? 16 : 24))
        let decoded = try ByteReader.decode(writer.take()) { (reader) throws(DatabaseError) in
            try Pong(from: &reader)
        }
        #expect(decoded == pong)
    }
}
