import KVBase
import ShardCore
import Testing

@testable import RouterCore

/// Reads that any replica may answer, and writes that a majority does not decide about.
@Suite struct RequestLevelTests {
    /// Group 1 has a replica on each of three nodes, each in a zone of its own; node 1 leads.
    private func fixture(zone: String = "") -> RouterFixture {
        var fixture = RouterFixture()
        fixture.router.numberWrites(as: 7)
        var changes = (1...3 as ClosedRange<UInt32>).map { node in
            MapChange.node(
                Node(
                    id: NodeID(node), name: "node-\(node)", rpcAddress: "host:\(node)",
                    adminAddress: "", zone: "z\(node)", isSpare: false, diskCount: 1))
        }
        changes.append(
            .group(
                Group(
                    id: GroupID(1), engine: .lsm,
                    placements: (1...3 as ClosedRange<UInt32>).map {
                        Placement(replica: ReplicaID($0), node: NodeID($0), disk: 0)
                    }, state: .active)))
        let isTaken = fixture.router.apply(
            MapUpdate(isFull: false, from: Revision(1), to: Revision(2), changes: changes),
            now: fixture.now, into: &fixture.effects)
        #expect(isTaken)
        fixture.router.setZone(zone)
        return fixture
    }

    @Test func readsOfReplicasGoToTheNearestZone() {
        var fixture = fixture(zone: "z3")
        for _ in 0..<4 {
            fixture.submit(.get, "a", "", .stale)
            let seen = fixture.flush()
            #expect(seen.map(\.node) == [NodeID(3)])
            fixture.answer(seen[0])
        }
        #expect(fixture.router.counters.staleReads == 4)
        fixture.submit(.get, "a")
        #expect(fixture.flush().map(\.node) == [NodeID(1)])
    }

    @Test func withoutAZoneAllReplicasTakeTurns() {
        var fixture = fixture()
        var nodes: Set<NodeID> = []
        for _ in 0..<3 {
            fixture.submit(.get, "a", "", .stale)
            let seen = fixture.flush()
            nodes.formUnion(seen.map(\.node))
            fixture.answer(seen[0])
        }
        #expect(nodes.count == 3)
    }

    @Test func whenTheNearestReplicaIsBehindTheLeaderIsAskedAndThenTheOther() {
        var fixture = fixture(zone: "z3")
        let slot = fixture.submit(.get, "a", "", .stale)
        var asked: [NodeID] = []
        for _ in 0..<3 {
            let seen = fixture.flush()
            asked += seen.map(\.node)
            guard let first = seen.first, asked.count < 3 else { break }
            #expect(fixture.answer(first, .notLeader, hint: (Term(1), NodeID(1))) == .held)
            fixture.wait(.zero)
        }
        #expect(
            asked == [NodeID(3), NodeID(1), NodeID(2)]
                || asked == [NodeID(3), NodeID(1), NodeID(3)])
        fixture.wait(.seconds(6))
        #expect(fixture.takeFailures() == [slot: .deadlineExceeded])
    }

    @Test func aFrozenReplicaIsLeftForAnotherOne() {
        var fixture = fixture(zone: "z3")
        let slot = fixture.submit(.get, "a", "", .stale)
        let frozen = fixture.flush()[0]
        fixture.wait(.milliseconds(99))
        #expect(fixture.flush().isEmpty)
        fixture.wait(.milliseconds(1))
        let seen = fixture.flush()
        #expect(seen.map(\.node) == [NodeID(1)])
        #expect(fixture.answer(seen[0]).slot == slot)
        // Nobody waits for it again, before it has answered.
        fixture.submit(.get, "a", "", .stale)
        let next = fixture.flush()
        #expect(next.count == 1 && next[0].node != NodeID(3))
        fixture.answer(next[0])
        #expect(fixture.answer(frozen) == .dropped)
        fixture.submit(.get, "a", "", .stale)
        let last = fixture.flush()
        #expect(last.map(\.node) == [NodeID(3)])
        fixture.answer(last[0])
        #expect(fixture.router.pendingOperations == 0)
    }

    @Test func slowReplicasAreNotAskedAgainAndAgain() {
        var fixture = fixture()
        let slot = fixture.submit(.get, "a", "", .stale)
        var seen = fixture.flush()
        for _ in 0..<49 {
            fixture.wait(.milliseconds(100))
            seen += fixture.flush()
        }
        #expect(Set(seen.map(\.node)).count > 1 && seen.count <= 8)
        fixture.wait(.seconds(1))
        #expect(fixture.takeFailures() == [slot: .deadlineExceeded])
        for operation in seen { #expect(fixture.answer(operation) == .dropped) }
        #expect(fixture.router.pendingOperations == 0)
    }

    /// It was refused by one, and is with the next one for a moment only.
    @Test func aReplicaHasItsOwnTimeToAnswer() {
        var fixture = fixture(zone: "z3")
        fixture.submit(.get, "a", "", .stale)
        let first = fixture.flush()[0]
        fixture.wait(.milliseconds(90))
        #expect(fixture.answer(first, .notLeader, hint: (Term(1), NodeID(1))) == .held)
        fixture.wait(.zero)
        let second = fixture.flush()
        #expect(second.map(\.node) == [NodeID(1)])
        fixture.wait(.milliseconds(99))
        #expect(fixture.flush().isEmpty)
        fixture.wait(.milliseconds(1))
        #expect(fixture.flush().count == 1)
    }

    @Test func aReadOfAReplicaWaitsForNoWriteOfItsClient() {
        var fixture = fixture(zone: "z3")
        fixture.setLeader(of: 1, node: 0, term: 2)
        fixture.submit(.put, "a", "1")
        let read = fixture.submit(.get, "a", "", .stale)
        let seen = fixture.flush()
        #expect(seen.map(\.node) == [NodeID(3)])
        #expect(fixture.answer(seen[0]).slot == read)
    }

    @Test func aTableSaysWhoHasToHaveItsWrites() {
        var fixture = fixture()
        let slot = fixture.submit(.put, "a", "1", acks: .leader)
        let write = fixture.flush()[0]
        #expect(fixture.answer(write, holders: .leader).slot == slot)
        #expect(fixture.router.isIdle(fixture.client))
        // Its place is free once a majority has the write.
        #expect(fixture.router.pendingOperations == 1)
        #expect(fixture.answer(write) == .dropped)
        #expect(fixture.router.pendingOperations == 0)
        #expect(fixture.router.counters.lateResponses == 0)
        #expect(fixture.router.counters.writesUnconfirmed == 0)
    }

    @Test func writesThatMayBeLostWithTheirLeaderAreCounted() {
        var fixture = fixture()
        fixture.submit(.put, "a", "1", acks: .leader)
        fixture.answer(fixture.flush()[0], holders: .leader)
        fixture.router.nodeDidClose(NodeID(1), now: fixture.now, into: &fixture.effects)
        #expect(fixture.router.counters.writesUnconfirmed == 1)
        #expect(fixture.router.pendingOperations == 0)
        #expect(fixture.takeFailures() == [:])
        // It is not sent again: others may have written meanwhile what it would cover.
        fixture.announce(1, node: 2, term: 2)
        #expect(fixture.takeInquiries().isEmpty && fixture.flush().isEmpty)
    }

    /// Whoever asks the next leader names a write that the group had answered. One that only the leader had may be lost.
    @Test func whatTheLeaderAloneHadIsNoMarkForOthers() throws {
        var fixture = fixture()
        fixture.submit(.put, "b", "1")
        fixture.answer(fixture.flush()[0])
        fixture.submit(.put, "b", "2", acks: .leader)
        fixture.answer(fixture.flush()[0], holders: .leader)
        fixture.submit(.put, "a", "3")
        _ = fixture.flush()
        fixture.router.nodeDidClose(NodeID(1), now: fixture.now, into: &fixture.effects)
        fixture.announce(1, node: 2, term: 2)
        let inquiry = try #require(fixture.takeInquiries().first).inquiry
        #expect(inquiry.writes.map(\.after) == [1])
    }

    /// After a leader transfer, the successor's report may overtake the former leader's response.
    @Test(arguments: [true, false])
    func theFormerLeaderHasTimeToConfirmAcksAll(responds: Bool) throws {
        var fixture = fixture()
        let write = fixture.submit(.put, "a", "1", acks: .all)
        let sent = fixture.flush()[0]
        fixture.announce(1, node: 2, term: 2)
        let (node, inquiry) = try #require(fixture.takeInquiries().first)
        #expect(fixture.answer(inquiry, from: node, [nil]).map(\.write) == [.dropped])
        #expect(fixture.takeFailures() == [:])
        if responds {
            #expect(fixture.answer(sent, holders: .all).slot == write)
        } else {
            fixture.wait(.milliseconds(500))
            fixture.announce(1, node: 2, term: 2)
            let (_, again) = try #require(fixture.takeInquiries().first)
            _ = fixture.answer(again, from: node, [nil])
            #expect(fixture.takeFailures() == [write: .unknownOutcome])
            #expect(fixture.answer(sent, holders: .all) == .dropped)
        }
        #expect(fixture.router.pendingOperations == 0)
    }

    @Test func whenNotAllAreKnownToHaveAWriteItsOutcomeIsUnknown() throws {
        var fixture = fixture()
        let whole = fixture.submit(.put, "a", "1", acks: .all)
        #expect(fixture.answer(fixture.flush()[0], holders: .all).slot == whole)
        let partial = fixture.submit(.put, "a", "2", acks: .all)
        #expect(fixture.answer(fixture.flush()[0]) == .dropped)
        #expect(fixture.takeFailures() == [partial: .unknownOutcome])
        #expect(fixture.router.pendingOperations == 0)
        // Nor can the next leader tell who has it.
        let inherited = fixture.submit(.put, "a", "3", acks: .all)
        _ = fixture.flush()
        fixture.router.nodeDidClose(NodeID(1), now: fixture.now, into: &fixture.effects)
        fixture.announce(1, node: 2, term: 2)
        let (node, inquiry) = try #require(fixture.takeInquiries().first)
        #expect(fixture.answer(inquiry, from: node, [nil]).map(\.write) == [.dropped])
        #expect(fixture.takeFailures() == [inherited: .unknownOutcome])
        #expect(fixture.router.pendingOperations == 0)
    }
}
