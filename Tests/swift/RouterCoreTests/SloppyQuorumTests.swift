// Hint nodes count towards a sloppy quorum only in place of owners that are unavailable.

import KVBase
import QuorumCore
import RedisCommands
import ShardCore
import Testing

@testable import RouterCore

@Suite struct SloppyQuorumTests {
    /// All owners have the key `a`. Nodes 4 and 5 store hints, and respond first.
    private func fixture() -> QuorumFixture {
        var fixture = QuorumFixture(QuorumPolicy(isSloppy: true))
        fixture.place(fixture.placement.withHintReplicas([ReplicaID(4), ReplicaID(5)]))
        fixture.follow()
        _ = fixture.write("a", "1")
        fixture.fast = [NodeID(4), NodeID(5)]
        return fixture
    }

    private func isFound(_ result: QuorumEffects.Result?) -> Bool {
        if case .found(.some) = result { true } else { false }
    }

    private func isWritten(_ result: QuorumEffects.Result?) -> Bool {
        if case .written = result { true } else { false }
    }

    @Test(arguments: [[], [4, 5]] as [[UInt32]])
    func requestsWaitForOwnersToLearnANewPlacement(early: [UInt32]) {
        var fixture = fixture()
        fixture.place(fixture.placement.following(), on: early)
        fixture.follow()
        let read = fixture.submit(.read, "a")
        let write = fixture.submit(.write([2]), "b")
        fixture.settle()
        #expect(fixture.answers[read] == nil && fixture.answers[write] == nil)
        fixture.place(fixture.placement)
        fixture.wait(.milliseconds(100))
        #expect(isFound(fixture.answers[read]) && isWritten(fixture.answers[write]))
    }

    @Test func ownersThatStayInAnotherEpochAreUnavailable() {
        var fixture = fixture()
        fixture.place(fixture.placement.following(), on: [4, 5])
        fixture.follow()
        let write = fixture.submit(.write([2]), "b")
        fixture.settle()
        for _ in 0..<5 { fixture.wait(.milliseconds(100)) }
        #expect(isWritten(fixture.answers[write]))
    }

    @Test(arguments: 1...3 as ClosedRange<UInt32>)
    func theOutageOfOneOwnerHidesNothing(frozen: UInt32) {
        var fixture = fixture()
        fixture.frozen = [NodeID(frozen)]
        let read = fixture.submit(.read, "a")
        fixture.settle()
        fixture.wait(.milliseconds(100))
        #expect(isFound(fixture.answers[read]))
    }

    @Test func aListIncludesTheOwnerThatIsLeft() {
        var fixture = fixture()
        fixture.close(1)
        fixture.close(2)
        #expect(fixture.list(ListWalk.Query(table: Bytes("t".utf8))).records.count == 1)
    }

    @Test func disconnectedOwnersCauseNoDelay() {
        var fixture = fixture()
        fixture.close(1)
        fixture.close(2)
        #expect(fixture.read("a") == "1")
        #expect(isWritten(fixture.write("a", "2")))
        #expect(fixture.read("a") == "2")
    }

    @Test(arguments: [[1, 2], [1, 3], [2, 3], [1, 2, 3]] as [[UInt32]])
    func hintNodesReplaceOwnersThatTimeOut(frozen: [UInt32]) {
        var fixture = fixture()
        fixture.frozen = Set(frozen.map { NodeID($0) })
        let write = fixture.submit(.write([2]), "b")
        fixture.settle()
        for _ in 0..<3 { fixture.wait(.milliseconds(100)) }
        #expect(isWritten(fixture.answers[write]))
    }
}
