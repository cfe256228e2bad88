import EventLoop
import KVBase
import Testing

@testable import RPC

/// Nodes that ping each other once a second. Offsets and errors are in seconds.
private struct Nodes {
    private static let epoch: Int64 = 1_800_000_000
    private let voters: [(name: String, host: String)]
    var clocks: [MajorityClock]
    var offsets: [Int64]
    /// The time that each monotonic clock has missed.
    var pauses: [Int64]
    var down: Set<Int> = []
    private var elapsed: Int64 = 1_000

    init(_ offsets: [Int64] = [0, 0, 0], hosts: [String] = ["a", "b", "c"]) {
        voters = hosts.enumerated().map { (name: "\($0.offset)", host: $0.element) }
        self.offsets = offsets
        (clocks, pauses) = (hosts.map { _ in MajorityClock() }, hosts.map { _ in 0 })
        for node in hosts.indices { restart(node) }
        run(2)
    }

    func now(_ node: Int) -> Instant { .origin + .seconds(UInt64(elapsed - pauses[node])) }
    func wall(_ node: Int) -> UInt64 {
        UInt64(Self.epoch + elapsed + offsets[node]) * 1_000_000_000
    }

    var errors: [Int64] {
        clocks.indices.map { (node: Int) -> Int64 in
            let time = clocks[node].time(now: now(node), wallClock: wall(node))
            return Int64(time / 1_000_000_000) - Self.epoch - elapsed
        }
    }

    mutating func restart(_ node: Int, isAloneAtFirst: Bool = false) {
        clocks[node] = MajorityClock()
        if isAloneAtFirst {
            clocks[node].setVoters([voters[node]], own: "\(node)")
            clocks[node].update(now: now(node), wallClock: wall(node))
        }
        clocks[node].setVoters(voters, own: "\(node)")
    }

    /// The response is `delay` seconds old when it arrives.
    mutating func ping(_ peer: Int, from node: Int, delay: UInt64 = 0) {
        let (age, at, wallClock) = (Nanoseconds.seconds(delay), now(node), wall(node))
        let time = clocks[peer].establishedTime(now: now(peer))
        let trip = RoundTrip(
            duration: age, peerWallClock: wall(peer) - age.count,
            peerTime: time.map { $0 - age.count })
        clocks[node].record(trip, from: "\(peer)", now: at)
        clocks[node].update(now: at, wallClock: wallClock)
    }

    mutating func run(_ seconds: Int, delay: UInt64 = 0) {
        let up = clocks.indices.filter { !down.contains($0) }
        for _ in 0..<seconds {
            elapsed += 1
            for node in up {
                for peer in up where peer != node { ping(peer, from: node, delay: delay) }
            }
        }
    }
}

@Suite struct MajorityClockTests {
    @Test(arguments: [86_400, -86_400] as [Int64]) func oneWrongClockChangesNothing(offset: Int64) {
        var nodes = Nodes([offset, 0, 0])
        #expect(nodes.errors == [0, 0, 0])
        nodes.offsets[0] = -offset
        nodes.run(5)
        #expect(nodes.errors == [0, 0, 0] && nodes.clocks.allSatisfy { $0.dispute == nil })
        nodes.down = [2]
        nodes.run(4_000)
        #expect(nodes.errors == [0, 0, 0])
        // The first response after a restart is enough.
        nodes.restart(0)
        nodes.ping(1, from: 0)
        #expect(nodes.errors == [0, 0, 0])
        #expect(nodes.clocks[0].establishedTime(now: nodes.now(0)) == nil)
    }

    @Test func theNodesOfOneHostShareAVote() {
        let nodes = Nodes([60, 60, 60, 0, 0], hosts: ["a", "a", "a", "b", "c"])
        #expect(nodes.errors == [0, 0, 0, 0, 0])
    }

    /// Nodes that start one by one each establish their own clock first.
    @Test(arguments: 3...8, 0..<20 as Range<UInt64>)
    func scatteredClocksGiveOneTime(count: Int, seed: UInt64) {
        var random = SeededRandom(seed: seed)
        let offsets = (0..<count).map { _ in Int64(random.below(10)) }
        var nodes = Nodes(offsets, hosts: (0..<count).map { "host-\($0)" })
        for node in 0..<count { nodes.restart(node, isAloneAtFirst: true) }
        nodes.run(30)
        #expect(Set(nodes.errors).count == 1)
    }

    @Test(arguments: [2, 4, 6], [86_400, -86_400] as [Int64])
    func theVoteThatBreaksTiesDecidesNothingAlone(count: Int, offset: Int64) {
        let right = Array(repeating: Int64(0), count: count)
        var nodes = Nodes(right, hosts: (0..<count).map { "host-\($0)" })
        nodes.offsets[0] = offset
        nodes.run(10)
        #expect(nodes.errors == right && nodes.clocks.allSatisfy { $0.dispute == nil })
        nodes.down = Set(max(2, count / 2)..<count)
        nodes.run(10)
        #expect(nodes.errors == right && nodes.clocks.allSatisfy { $0.dispute == nil })
    }

    @Test func aPausedMachineCatchesUp() {
        var nodes = Nodes()
        (nodes.pauses[0], nodes.offsets[0]) = (100, -100)
        nodes.run(1)
        #expect(nodes.errors == [0, 0, 0])
    }

    @Test func lateResponsesDoNoHarm() {
        var nodes = Nodes()
        nodes.run(60, delay: 10)
        #expect(nodes.errors == [0, 0, 0] && nodes.clocks.allSatisfy { $0.dispute == nil })
    }

    @Test(arguments: [20, -20, 86_400, -86_400] as [Int64])
    func aJumpOfMostClocksIsFollowedLate(jump: Int64) {
        var nodes = Nodes()
        nodes.offsets = [jump, jump, 0]
        nodes.run(5)
        nodes.restart(0)
        nodes.run(Int(min(abs(jump), 3_600)) - 6)
        #expect(
            nodes.errors == [0, 0, 0]
                && nodes.clocks.allSatisfy { $0.dispute?.jump == jump * 1_000_000_000 })
        var corrected = nodes
        corrected.offsets = [0, 0, 0]
        corrected.run(10)
        #expect(corrected.errors == [0, 0, 0] && corrected.clocks.allSatisfy { $0.dispute == nil })
        nodes.run(10)
        #expect(
            nodes.errors == [jump, jump, jump] && nodes.clocks.allSatisfy { $0.dispute == nil })
    }

    @Test func onlyAResponseThatDisagreesIsCountedAtOnce() throws {
        let (clock, began) = (ClusterClock(), EventLoop.monotonicNow())
        clock.setVoters([("a", "127.0.0.1:1")])
        // The least and the most that the clock may have been set to, in milliseconds since 1970.
        func respond(at milliseconds: UInt64) throws -> ClosedRange<UInt64> {
            let (time, before) = (milliseconds * 1_000_000, EventLoop.monotonicNow() - began)
            let trip = RoundTrip(duration: .zero, peerWallClock: time, peerTime: time)
            clock.record(trip, from: "a", now: began)
            let result = try #require(clock.establishedTime)
            let after = EventLoop.monotonicNow() - began
            return (result - after.count) / 1_000_000...(result - before.count) / 1_000_000
        }
        #expect(try respond(at: 100_000).contains(100_000))
        #expect(try respond(at: 100_090).contains(100_000))
        #expect(try respond(at: 100_200).contains(100_200))
    }
}
