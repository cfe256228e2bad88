import KVBase
import Testing

@testable import NodeRuntime

@Suite struct CommitPaceTests {
    @Test(arguments: [(3, 3), (900, 20)] as [(UInt64, UInt64)])
    func aStepIsFollowedByARest(stepMilliseconds: UInt64, restMilliseconds: UInt64) {
        var pace = CommitPace()
        let end = Instant.origin + .milliseconds(stepMilliseconds)
        pace.didLog(LogIndex(7), at: .origin)
        #expect(pace.didApply(through: LogIndex(6), at: end) == nil && !pace.allowsStep)
        #expect(pace.didApply(through: LogIndex(7), at: end) == .milliseconds(restMilliseconds))
        #expect(pace.didApply(through: LogIndex(8), at: end) == nil && !pace.allowsStep)
        pace.endRest()
        #expect(pace.allowsStep)
    }
}
