import KVBase
import Testing

@Suite struct TimestampTests {
    @Test func isTheTimeOfASequencerInMilliseconds() {
        let sequencer = Sequencer(time: 1_800_000_000_123_999_999, counter: 7, node: NodeID(1))
        #expect(Timestamp(sequencer) == Timestamp(milliseconds: 1_800_000_000_123))
    }

    @Test func noSumIsLaterThanNever() {
        #expect(Timestamp(milliseconds: 5) + 3 == Timestamp(milliseconds: 8))
        #expect(Timestamp(milliseconds: 5) + .max == .never)
        #expect(Timestamp.never + 1 == .never)
    }
}
