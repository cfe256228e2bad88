import KVBase
import Testing

@testable import Trust

@Suite struct RepeatedRefusalsTests {
    private func seconds(_ count: UInt64) -> Instant { Instant(nanoseconds: count * 1_000_000_000) }

    /// A daemon comes with its certificate and without one in turn.
    @Test func oneCauseIsToldOnceWithWhatHelps() {
        var refusals = RepeatedRefusals()
        for second in 1...2 as ClosedRange<UInt64> {
            refusals.record("h", "revoked", now: seconds(second))
            refusals.record("h", "revoked; ask for a token", now: seconds(second))
            refusals.record("other", "revoked", now: seconds(second))
        }
        let told = refusals.list(now: seconds(3))
        #expect(told.map(\.host) == ["h"])
        #expect(told.map(\.reason) == ["revoked; ask for a token"])
        #expect(refusals.list(now: seconds(13)).isEmpty)
    }
}
