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

    /// One in a thousand is slow, which a p99 does not show; ten more are too many.
    @Test(arguments: [1, 11]) mutating func eachAnswerCountsForTheStrain(slow: Int) {
        let now = Instant.origin + .seconds(1)
        answer(slow, received: 0)
        answer(1_000 - slow, received: now.microseconds - 100)
        times.endTurn(at: now, busyNanoseconds: 0)
        times.recordDisturbance(at: now)
        times.advance(to: now)
        #expect(times.strain > 0 && (times.strain > 100) == (slow > 10))
    }
}
