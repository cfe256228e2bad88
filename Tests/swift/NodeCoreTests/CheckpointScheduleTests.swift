// When a disk makes checkpoints.

import KVBase
import NodeCore
import Testing

@Suite struct CheckpointScheduleTests {
    /// The seconds, of the first hundred, at which checkpoints begin. One is due after 100 bytes.
    private func beginnings(
        lasting: UInt64 = 1, logs: (UInt64) -> Int = { _ in 0 },
        engines: (UInt64) -> CheckpointSchedule.Demand = { _ in .nothing }
    ) -> [UInt64] {
        var schedule = CheckpointSchedule()
        var begun: [UInt64] = []
        for second in 0..<100 as Range<UInt64> {
            let now = Instant(nanoseconds: (1_000 + second) * 1_000_000_000)
            if let last = begun.last, second == last + lasting { schedule.end() }
            schedule.didLog(bytes: logs(second))
            if schedule.look(at: now, loggedBytesMax: 100, engines: engines(second)) {
                schedule.begin(at: now)
                begun.append(second)
            }
        }
        return begun
    }

    @Test func aDiskAtRestMakesNone() { #expect(beginnings() == []) }

    @Test func fewWritesWaitForTheEndOfTheInterval() {
        #expect(beginnings(logs: { _ in 1 }) == [30, 60, 90])
        #expect(beginnings(logs: { $0 == 40 ? 1 : 0 }) == [60])
    }

    @Test func noReasonAddsOneBetweenThoseOfAnother() {
        #expect(beginnings(logs: { _ in 4 }) == [24, 49, 74, 99])
        let asked = beginnings(logs: { _ in 4 }, engines: { $0 % 20 == 19 ? .now : .nothing })
        #expect(asked == [19, 39, 59, 79, 99])
    }

    @Test func whatComesDueBesideOneFollowsIt() {
        #expect(beginnings(lasting: 40, logs: { _ in 1 }) == [30, 70])
        #expect(beginnings(lasting: 40, engines: { _ in .now }) == [0, 40, 80])
    }

    @Test func anEngineGetsOneWithoutWrites() {
        #expect(beginnings(engines: { $0 <= 30 ? .eventually : .nothing }) == [30])
    }
}
