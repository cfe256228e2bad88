// When a node ticks.

import KVBase
import NodeCore
import Testing

@Suite struct TickScheduleTests {
    private func at(_ milliseconds: UInt64) -> Instant { .origin + .milliseconds(milliseconds) }

    private func schedule(beganAt milliseconds: UInt64) -> TickSchedule {
        var schedule = TickSchedule(pauseMin: .milliseconds(10))
        schedule.begin(at: at(milliseconds))
        return schedule
    }

    @Test(
        arguments: [(0, 1_010), (1_003, 1_010), (1_033, 1_033), (1_051, 1_050)]
            as [(UInt64, UInt64)])
    func theNextTickComesWithTheNextWorkWithinBounds(work: UInt64, next: UInt64) {
        var schedule = schedule(beganAt: 1_000)
        #expect(schedule.end(work: at(work)) == at(next))
    }

    @Test func workBetweenTwoTicksBringsTheNextOneForwardAndNeverPutsItOff() {
        var schedule = schedule(beganAt: 1_000)
        #expect(schedule.end(work: .distantFuture) == at(1_050))
        #expect(schedule.hurry(for: at(1_070)) == nil)
        #expect(schedule.hurry(for: at(1_030)) == at(1_030))
        #expect(schedule.hurry(for: at(1_040)) == nil)
        #expect(schedule.hurry(for: .origin) == at(1_010))
        // Under load every entry asks.
        #expect(schedule.hurry(for: .origin) == nil)
    }

    @Test func noTimerIsSetBeforeTheFirstTickOrWithinOne() {
        var schedule = TickSchedule(pauseMin: .milliseconds(10))
        #expect(schedule.hurry(for: .origin) == nil)
        schedule.begin(at: at(1_000))
        _ = schedule.end(work: .distantFuture)
        schedule.begin(at: at(1_050))
        #expect(schedule.hurry(for: .origin) == nil)
    }
}
