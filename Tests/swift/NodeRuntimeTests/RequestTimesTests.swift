import KVBase
import NodeCore
import Testing

@testable import NodeRuntime

@Suite struct RequestTimesTests {
    private var times = RequestTimes(slowAfter: .zero)

    private mutating func answer(
        _ count: Int, _ kind: RequestKind = .get, received: UInt32, _ result: RequestResult = .ok
    ) {
        let waiter = Waiter(slot: 0, generation: 1, token: 0, received: received, kind: kind)
        for _ in 0..<count { times.record(waiter, result) }
    }

    @Test mutating func answersThatAreAlikeAreCountedTogether() {
        answer(3, received: 1)
        answer(1, received: 2)
        answer(2, .put, received: 2)
        answer(1, .put, received: 2, .notLeader)
        #expect(times.runs == [0..<3, 3..<4, 4..<6, 6..<7])
        times.forgetTurn()
        answer(1, .put, received: 2, .notLeader)
        #expect(times.runs == [0..<1])
    }

    @Test mutating func answersAndAppliedWritesAreCountedOnce() {
        answer(3, received: 0)
        times.recordClientWork()
        times.endTurn(at: .origin + .seconds(1), busyNanoseconds: 0)
        let counts = [times.takeClientWork(), times.takeClientWork()]
        #expect(counts == [4, 0])
    }
}
