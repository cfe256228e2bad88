import HealthCore
import Testing

@Suite struct RecoveryPointTests {
    private func point(
        lag: UInt64 = 100, inspected: UInt64? = nil, gaps: [UInt64] = [], isLost: Bool = false
    ) -> UInt64 {
        RecoveryPoint.latest(
            now: 1_000, lagMillis: lag, lastGoodInspection: inspected, gapStarts: gaps,
            hasLostChanges: isLost)
    }

    @Test func theEarliestBoundCounts() {
        #expect(point() == 900)
        #expect(point(lag: 5_000) == 0)
        #expect(point(inspected: 800) == 800)
        #expect(point(inspected: 800, gaps: [700, 600]) == 600)
    }

    @Test func aGapThatIsNotLocatedLeavesNoRecoveryPoint() {
        #expect(point(isLost: true) == 0)
        #expect(point(gaps: [700], isLost: true) == 700)
    }
}
