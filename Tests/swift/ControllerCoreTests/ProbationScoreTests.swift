import KVBase
import Testing

@testable import ControllerCore

@Suite struct ProbationScoreTests {
    /// Each interruption is counted before the links report it, and long after the previous fault has ended.
    @Test(arguments: [(180, 0), (400, 20)] as [(UInt64, UInt64)])
    func interruptionsSoonAfterANetworkFaultScoreNothing(pause: UInt64, score: UInt64) {
        var probation = Probation()
        var now = Instant.origin + .seconds(1_000)
        for _ in 0..<10 {
            _ = probation.recordNetworkFault(now: now)
            now = now + .seconds(pause)
            probation.recordFailure(now: now)
            now = now + .seconds(3)
            _ = probation.advance(now: now, isDegraded: false) { 0 }
        }
        #expect(probation.score == score && probation.isReplacementDue == (score > 0))
    }
}
