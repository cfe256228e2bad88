// The way of operations that took long: who stood still is named, not who saved them.

import KVBase
import ShardCore
import Testing

@testable import RouterCore

@Suite struct SlowOperationTests {
    private static func fixture(connected: [UInt32] = [1, 2, 3]) -> RouterFixture {
        var tuning = RouterTuning()
        tuning.slowAfter = .milliseconds(100)
        return RouterFixture(tuning: tuning, connected: connected)
    }

    @Test func theNodeThatStoodStillIsNamed() throws {
        var fixture = Self.fixture()
        let slot = fixture.submit(.get, "a")
        #expect(fixture.flush().map(\.node) == [NodeID(1)])
        fixture.now = fixture.now + .milliseconds(900)
        fixture.setLeader(of: 1, node: 3, term: 2)
        let again = try #require(fixture.flush().first)
        #expect(again.node == NodeID(3))
        fixture.now = fixture.now + .milliseconds(5)
        fixture.answer(again)
        let destination = Destination(client: fixture.client, slot: slot, part: 0)
        let slow = try #require(fixture.router.slowOperation(of: destination))
        #expect(slow.stays.map(\.node) == [NodeID(1), NodeID(3)])
        #expect(slow.stays.map(\.took) == [.milliseconds(900), .milliseconds(5)])
        #expect(slow.stays.map(\.reason) == [.leaderChanged, nil])
        #expect(slow.table == TableID(1) && slow.group == GroupID(1) && slow.key == Bytes("a".utf8))
        fixture.router.forgetSlow()
        #expect(fixture.router.slowOperation(of: destination) == nil)
        #expect(fixture.router.trails.isEmpty)
    }

    @Test func waitingForANodeIsNobodysTime() throws {
        var fixture = Self.fixture(connected: [2, 3])
        let slot = fixture.submit(.put, "a", "1")
        fixture.wait(.milliseconds(300))
        #expect(fixture.flush().isEmpty)
        fixture.router.nodeDidOpen(NodeID(1), now: fixture.now, into: &fixture.effects)
        let sent = try #require(fixture.flush().first)
        fixture.now = fixture.now + .milliseconds(10)
        fixture.answer(sent)
        let slow = try #require(
            fixture.router.slowOperation(
                of: Destination(client: fixture.client, slot: slot, part: 0)))
        #expect(slow.stays.map(\.node) == [.none, NodeID(1)])
        #expect(slow.stays.map(\.took) == [.milliseconds(300), .milliseconds(10)])
    }

    @Test func whatIsQuickLeavesNoTrace() throws {
        var fixture = Self.fixture()
        let slot = fixture.submit(.get, "a")
        let sent = try #require(fixture.flush().first)
        fixture.now = fixture.now + .milliseconds(100)
        fixture.answer(sent)
        let destination = Destination(client: fixture.client, slot: slot, part: 0)
        #expect(fixture.router.slowOperation(of: destination) == nil)
    }

    /// One that nobody could answer is told as well.
    @Test func whatIsGivenUpIsTold() throws {
        var fixture = Self.fixture()
        let slot = fixture.submit(.get, "a")
        _ = fixture.flush()
        fixture.wait(.seconds(6))
        #expect(fixture.effects.failures.count == 1)
        let destination = Destination(client: fixture.client, slot: slot, part: 0)
        let slow = try #require(fixture.router.slowOperation(of: destination))
        #expect(slow.stays.map(\.node) == [NodeID(1)] && slow.stays[0].took == .seconds(6))
    }

    @Test func theRingKnowsTheTableOfEachCommand() {
        var ring = ReplyRing()
        let (first, second) = (ring.open(kind: 1, now: .origin), ring.open(kind: 1, now: .origin))
        ring.recordDestination(TableID(3), ShardID(7), in: first)
        ring.recordDestination(TableID(4), ShardID(8), in: second)
        let tables = [10, 5].map { ring.recordResponse($0, in: second) }
        #expect(tables == [TableID(4), TableID(4)])
        #expect(ring[second].answeredBytes == 15 && ring[first].answeredBytes == 0)
        #expect(ring[first].table == TableID(3) && ring[first].shard == ShardID(7))
    }
}
