import EventLoop
import KVBase
import SimulatedHosts
import Testing

private final class Peer: TCPConnectionDelegate {
    var connection: TCPConnection!
    var reads: [Bytes] = []
    var drains = 0
    var closes: [ErrorCode?] = []
    var received: Bytes { Bytes(reads.joined()) }

    func connectionDidConnect(_ connection: TCPConnection) {}
    func connection(_ connection: TCPConnection, didReceive bytes: UnsafeRawBufferPointer) {
        reads.append(Bytes(bytes))
    }
    func connectionDidDrain(_ connection: TCPConnection) { drains += 1 }
    func connectionDidClose(_ connection: TCPConnection, reason: DatabaseError?) {
        closes.append(reason?.code)
    }
}

/// Two processes with an open connection.
private final class Pair {
    let world: World
    let client: SimulatedProcess
    let server: SimulatedProcess
    let dialled = Peer()
    let accepted = Peer()

    init(seed: UInt64 = 1) throws {
        world = World(seed: seed)
        (client, server) = (world.addProcess(name: "client"), world.addProcess(name: "server"))
        try server.start { [accepted] loop in
            try TCPListener(loop: loop, address: server.address(port: 1)) {
                ($0.delegate, accepted.connection) = (accepted, $0)
            }
        }
        client.start { _ in }
        dial(dialled, port: 1)
    }

    deinit { world.shutDown() }

    func dial(_ peer: Peer, port: UInt16) {
        peer.connection = TCPConnection.connect(
            loop: client.loop, to: server.address(port: port), timeout: .milliseconds(1_500),
            delegate: peer)
        wait()
    }

    func wait() { world.run(for: .seconds(1)) }
}

@Suite struct NetworkTests {
    private let bytes = (0..<5_000).map { UInt8($0 % 251) }

    @Test func streamsArriveInOrderAndRepeatBySeed() throws {
        func digest(seed: UInt64) throws -> UInt64 {
            let pair = try Pair(seed: seed)
            pair.world.network.conditions.fragmentsPerThousand = 1_000
            pair.world.network.conditions.spikesPerThousand = 300
            pair.world.network.conditions.windowBytes = 500
            pair.dialled.connection.closeAfterWrites(bytes)
            pair.world.run(for: .seconds(60))
            #expect(pair.accepted.received == bytes && pair.accepted.reads.count > 10)
            #expect(pair.accepted.closes == [.unavailable] && pair.dialled.closes == [nil])
            return pair.world.digest
        }
        #expect(try digest(seed: 1) == digest(seed: 1))
        #expect(try digest(seed: 1) != digest(seed: 2))
    }

    @Test func aSlowReaderCausesBackpressure() throws {
        let pair = try Pair()
        pair.world.network.conditions.windowBytes = 1_000
        pair.accepted.connection.pauseReading()
        pair.dialled.connection.writeHighWaterBytes = 2_000
        pair.dialled.connection.write(bytes)
        pair.wait()
        #expect(pair.dialled.connection.writtenBytes == 1_000 && pair.dialled.drains == 0)
        pair.accepted.connection.resumeReading()
        pair.wait()
        #expect(pair.accepted.received == bytes && pair.dialled.drains == 1)
    }

    @Test func aTapCanHoldOneDirection() throws {
        let pair = try Pair()
        let network = pair.world.network
        network.tap = { if $2 == [1] { network.block(from: $0, to: $1) } }
        pair.dialled.connection.write([1])
        pair.accepted.connection.write([2])
        pair.wait()
        #expect(pair.accepted.received == [] && pair.dialled.received == [2])
        network.heal()
        pair.wait()
        #expect(pair.accepted.received == [1])
    }

    @Test func aBlackHoleTimesConnectionsOut() throws {
        let (pair, late) = (try Pair(), Peer())
        pair.world.network.isolate(pair.server)
        pair.dialled.connection.silenceMax = .milliseconds(1_500)
        pair.dialled.connection.write([1])
        pair.dial(late, port: 1)
        #expect(pair.dialled.closes.isEmpty && late.closes.isEmpty)
        pair.wait()
        #expect(pair.dialled.closes == [.unavailable] && late.closes == [.unavailable])
        #expect(pair.accepted.closes.isEmpty)
        pair.world.network.heal()
        pair.wait()
        #expect(pair.accepted.closes == [.unavailable] && pair.accepted.received == [])
    }

    @Test func aResetLeavesNoGapInTheStream() throws {
        let pair = try Pair()
        pair.dialled.connection.write([1])
        pair.world.network.resetConnections(of: pair.server)
        pair.dialled.connection.write([2])
        pair.wait()
        #expect(pair.accepted.received == [])
        #expect(pair.accepted.closes == [.unavailable] && pair.dialled.closes == [.unavailable])
    }

    @Test func portsAreRefusedOrTaken() throws {
        let (pair, refused) = (try Pair(), Peer())
        pair.dial(refused, port: 2)
        #expect(refused.closes == [.unavailable])
        #expect(throws: DatabaseError.self) {
            try TCPListener(loop: pair.server.loop, address: pair.server.address(port: 1)) { _ in }
        }
    }

    @Test func nothingLeavesAfterACrashWithinAnEvent() throws {
        let pair = try Pair()
        pair.client.loop.schedule(after: .zero) {
            pair.dialled.connection.write([1])
            pair.client.crash()
            pair.dialled.connection.write([2])
        }
        pair.wait()
        #expect(pair.accepted.received == [1] && pair.accepted.closes == [.unavailable])
        #expect(pair.dialled.closes.isEmpty && pair.dialled.connection.delegate == nil)
    }

    @Test func aStopFinishesItsTurnAndTellsDelegates() throws {
        let pair = try Pair()
        var exits: [SimulatedProcess.Exit] = []
        pair.client.onExit { exits.append($0) }
        pair.client.loop.onTurnEnd { pair.dialled.connection.write([1]) }
        pair.client.loop.stop()
        pair.wait()
        #expect(exits == [.stopped] && !pair.client.isRunning)
        #expect(pair.accepted.received == [1] && pair.dialled.closes == [.unavailable])
    }

    @Test func aWorldIsFreedAfterShutdown() throws {
        weak var world: World?
        do {
            let pair = try Pair()
            pair.dialled.connection.write(bytes)
            world = pair.world
        }
        #expect(world == nil)
    }
}
