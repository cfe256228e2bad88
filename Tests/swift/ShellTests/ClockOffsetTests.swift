import EventLoop
import KVBase
import Testing
import WireProtocol

@testable import RPC

@Suite struct ClockOffsetTests {
    private static let wall: UInt64 = 1_700_000_000_000_000_000

    private func at(_ seconds: UInt64) -> Instant { Instant.origin + .seconds(seconds) }

    private func trip(_ duration: Nanoseconds, there: UInt64) -> RoundTrip {
        RoundTrip(duration: duration, peerWallClock: there)
    }

    @Test func halfARoundTripIsAddedToWhatTheOtherSideSaid() {
        let clock = ClockOffset()
        #expect(clock.value(at: at(1)) == nil)
        // The other side looked at its clock when half of the time was over.
        clock.record(
            trip(.milliseconds(10), there: Self.wall), from: "c", now: at(1),
            wallClock: Self.wall + 5_000_000 + 700)
        #expect(clock.value(at: at(1)) == 700)
        let behind = ClockOffset()
        behind.record(
            trip(.milliseconds(10), there: Self.wall), from: "c", now: at(1),
            wallClock: Self.wall - 2_000_000_000)
        #expect(behind.value(at: at(1)) == -2_005_000_000)
    }

    @Test func theShortestRoundTripOfTheWindowCounts() {
        let clock = ClockOffset()
        let tripMillis: [UInt64] = [9, 3, 40, 8, 7, 7, 7, 7]
        for (index, millis) in tripMillis.enumerated() {
            let there = Self.wall + at(UInt64(index)).nanoseconds
            clock.record(
                trip(.milliseconds(millis), there: there), from: "c", now: at(UInt64(index)),
                wallClock: there + millis * 500_000 + UInt64(index))
        }
        #expect(clock.value(at: at(8)) == 1)
        // Two more, and the shortest is out of the window.
        for index in 8..<10 as Range<UInt64> {
            let there = Self.wall + at(index).nanoseconds
            clock.record(
                trip(.milliseconds(20), there: there), from: "c", now: at(index),
                wallClock: there + 10_000_000 + index)
        }
        #expect(clock.value(at: at(10)) == 4)
    }

    @Test func anotherControllersClockBeginsAnew() {
        let clock = ClockOffset()
        clock.record(
            trip(.milliseconds(1), there: Self.wall), from: "one", now: at(1),
            wallClock: Self.wall + 500_000)
        clock.record(
            trip(.milliseconds(8), there: Self.wall), from: "two", now: at(2),
            wallClock: Self.wall + 4_000_000 + 33)
        #expect(clock.value(at: at(2)) == 33)
        clock.becomeReference(now: at(3))
        #expect(clock.value(at: at(3)) == 0)
    }

    /// The clocks are equal, and all of the round trip was its way back.
    @Test func aSlowResponseMakesNoRightClockWrong() {
        let clock = ClockOffset()
        let time = Self.wall + 10_000_000
        clock.record(
            trip(.milliseconds(10), there: Self.wall), from: "c", now: at(1), wallClock: time)
        #expect(clock.reference(time, at: at(1)) == time)
        #expect(clock.reference(time + 20_000_000, at: at(1)) == time - 5_000_000)
    }

    @Test func recordsAreDatedALittleAheadAtMost() {
        let clock = ClockOffset()
        #expect(clock.bounded(Self.wall, at: at(1)) == Self.wall)
        let hours = 2 * 3_600 * 1_000_000_000 as UInt64
        clock.record(
            trip(.zero, there: Self.wall), from: "c", now: at(1), wallClock: Self.wall + hours)
        #expect(clock.reference(Self.wall + hours, at: at(1)) == Self.wall)
        #expect(
            clock.bounded(Self.wall + hours, at: at(1)) == Self.wall
                + ClockOffset.warningBound.count)
        // A clock that is behind, or ahead within the bound, counts as it is.
        for offset in [-5_000_000_000, 200_000_000] as [Int64] {
            let there = Self.wall &- UInt64(bitPattern: offset)
            clock.record(
                trip(.zero, there: there), from: "\(offset)", now: at(2), wallClock: Self.wall)
            #expect(clock.reference(Self.wall, at: at(2)) == there)
            #expect(clock.bounded(Self.wall, at: at(2)) == Self.wall)
        }
    }

    @Test func aClockThatIsSetWhileItRunsDatesNothingAhead() {
        let clock = ClockOffset()
        let (second, day) = (1_000_000_000 as UInt64, 86_400_000_000_000 as UInt64)
        let bound = ClockOffset.warningBound.count
        clock.record(trip(.zero, there: Self.wall), from: "c", now: at(0), wallClock: Self.wall)
        var time = Self.wall + second
        #expect(clock.bounded(time + day, at: at(1)) == time + bound)
        // The sample from before has the shorter round trip, and counts no more.
        clock.record(
            trip(.milliseconds(2), there: time - 1_000_000), from: "c", now: at(1),
            wallClock: time + day)
        #expect(clock.value(at: at(1)) == Int64(day))
        time += second
        #expect(clock.bounded(time + day, at: at(2)) == time + bound)
        // Set right again.
        #expect(clock.reference(time, at: at(2)) == time)
        #expect(clock.bounded(time, at: at(2)) == time)
    }

    /// The monotonic clock has stood still for an hour.
    @Test func aPausedMachineCatchesUpWithTheNextResponseOrWithout() {
        let clock = ClockOffset()
        clock.record(trip(.zero, there: Self.wall), from: "c", now: at(0), wallClock: Self.wall)
        let time = Self.wall + at(3_600).nanoseconds
        #expect(clock.bounded(time, at: at(30)) == time)
        clock.record(trip(.milliseconds(2), there: time), from: "c", now: at(1), wallClock: time)
        #expect(clock.bounded(time, at: at(1)) == time)
    }

    @Test func anAbsurdClockOfAControllerEndsNobody() {
        let clock = ClockOffset()
        clock.record(trip(.zero, there: .max), from: "c", now: at(1), wallClock: Self.wall)
        #expect(clock.reference(Self.wall, at: at(1)) == .max)
        #expect(clock.bounded(Self.wall, at: at(1)) == Self.wall)
    }

    /// A controller without a clock of its own says 1970; then the own clock is set back.
    @Test func absurdClocksOverflowNothing() {
        let clock = ClockOffset()
        clock.record(trip(.zero, there: 0), from: "c", now: at(1), wallClock: Self.wall)
        #expect(clock.bounded(Self.wall - 1, at: at(1)) == ClockOffset.warningBound.count)
    }

    @Test func whatIsOldIsNotKnown() {
        let clock = ClockOffset()
        clock.becomeReference(now: at(1))
        #expect(clock.value(at: at(30)) == 0)
        #expect(clock.value(at: at(31)) == nil)
    }
}

/// Pings when the connection opens, and ends the loop with the answer.
private final class Pinging: RPCConnectionDelegate {
    let loop: EventLoop
    let offset: Int64?
    var trips: [RoundTrip] = []
    var other: RPCConnection?

    init(loop: EventLoop, offset: Int64?) {
        self.loop = loop
        self.offset = offset
    }

    func connectionDidOpen(_ connection: RPCConnection) {
        other = connection
        connection.didMeasure = { [unowned self] trip in
            trips.append(trip)
            loop.stop()
        }
        if let offset { connection.ping(clockOffset: offset) }
    }

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        Issue.record("\(kind) is the connection's own matter")
    }

    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {}
}

@Suite struct PingTests {
    @Test func aPingIsAnsweredByTheConnection() throws {
        let loop = try EventLoop()
        let transport = RPCTransport(loop: loop)
        let accepted = Pinging(loop: loop, offset: nil)
        let server = try RPCServer(
            transport: transport, address: SocketAddress(host: "127.0.0.1", port: 0),
            hello: { Hello(role: .controller, cluster: 0, name: "server") },
            accept: { _ in accepted })
        let dialled = Pinging(loop: loop, offset: -42)
        let before = EventLoop.wallClockNanoseconds()
        let client = RPCClient(
            transport: transport, address: server.localAddress,
            hello: { Hello(role: .node, cluster: 0, name: "client") }, delegate: dialled)
        loop.run()
        let after = EventLoop.wallClockNanoseconds()
        withExtendedLifetime((client, server)) {}
        let trip = try #require(dialled.trips.first)
        #expect(dialled.trips.count == 1 && accepted.trips.isEmpty)
        #expect((before...after).contains(trip.peerWallClock))
        #expect(trip.duration > .zero && trip.duration.count <= after - before + 1_000_000_000)
        #expect(accepted.other?.peerClockOffset == -42)
        #expect(dialled.other?.peerClockOffset == nil)
    }
}
