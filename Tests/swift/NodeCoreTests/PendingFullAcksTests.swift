import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import Testing

@Suite struct PendingFullAcksTests {
    @Test func eachAnswerLeavesOnceAllHaveItsEntryOrItsTimeIsOver() {
        var answers = PendingFullAcks()
        let start = Instant(nanoseconds: 1_000_000_000)
        for number in 1...4 as ClosedRange<UInt64> {
            let answer = PendingFullAcks.Answer(
                waiter: Waiter(slot: 0, generation: 1, token: number, acks: .all), found: false,
                sequencer: .zero, payload: [])
            answers.hold(answer, until: LogIndex(number), at: start + .seconds(number))
        }
        #expect(answers.release(through: LogIndex(0)).isEmpty)
        #expect(answers.release(through: LogIndex(2)).map(\.waiter.token) == [1, 2])
        #expect(answers.takeOverdue(at: start + .seconds(13)).isEmpty && !answers.isBlocked)
        #expect(
            answers.takeOverdue(at: start + .seconds(13) + Nanoseconds(1)).map(\.waiter.token) == [
                3
            ])
        #expect(!answers.isEmpty && answers.isBlocked)
        answers.noteAllVotersPresent()
        #expect(answers.takeAll().map(\.waiter.token) == [4])
        #expect(answers.isEmpty && !answers.isBlocked)
    }
}
