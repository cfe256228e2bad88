import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import Testing

@Suite struct PendingFullAcksTests {
    @Test func eachAnswerLeavesOnceAllHaveItsEntryOrItsTimeIsOver() {
        var responses = PendingFullAcks()
        let start = Instant(nanoseconds: 1_000_000_000)
        for number in 1...4 as ClosedRange<UInt64> {
            let response = PendingFullAcks.Outcome(
                waiter: Waiter(slot: 0, generation: 1, token: number, acks: .all), found: false,
                sequencer: .zero, payload: [])
            responses.hold(response, until: LogIndex(number), at: start + .seconds(number))
        }
        #expect(responses.release(through: LogIndex(0)).isEmpty)
        #expect(responses.release(through: LogIndex(2)).map(\.waiter.token) == [1, 2])
        #expect(responses.takeOverdue(at: start + .seconds(13)).isEmpty && !responses.isBlocked)
        #expect(
            responses.takeOverdue(at: start + .seconds(13) + Nanoseconds(1)).map(\.waiter.token)
                == [
                    3
                ])
        #expect(!responses.isEmpty && responses.isBlocked)
        responses.recordAllVotersPresent()
        #expect(responses.takeAll().map(\.waiter.token) == [4])
        #expect(responses.isEmpty && !responses.isBlocked)
    }
}
