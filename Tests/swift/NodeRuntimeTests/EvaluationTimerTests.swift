import KVBase
import Synchronization
import Testing

@testable import NodeRuntime

@Suite struct EvaluationTimerTests {
    private final class Clock: Sendable {
        let microseconds = Atomic<UInt64>(1_000)
        let readings = Atomic(0)

        func read() -> Nanoseconds {
            readings.add(1, ordering: .relaxed)
            return .microseconds(microseconds.load(ordering: .relaxed))
        }
    }

    @Test func briefEvaluationsShareAReadingOfTheClock() {
        let clock = Clock()
        var timer = EvaluationTimer(cpuClock: { clock.read() })
        for index: UInt64 in 0..<5 {
            timer.start(at: .microseconds(10 * index))
            #expect(timer.stop(at: .microseconds(10 * index + 8)) == .microseconds(8))
        }
        let readings = clock.readings.load(ordering: .relaxed)
        #expect(readings == 1)
    }

    @Test func anEvaluationThatWaitedCountsOnlyItsCPUTime() {
        let clock = Clock()
        var timer = EvaluationTimer(cpuClock: { clock.read() })
        timer.start(at: .zero)
        _ = timer.stop(at: .microseconds(20))
        timer.start(at: .microseconds(20))
        clock.microseconds.add(20 + 300, ordering: .relaxed)
        #expect(timer.stop(at: .milliseconds(9)) == .microseconds(300))
    }

    @Test func withoutAClockNothingIsMeasured() {
        var timer = EvaluationTimer(cpuClock: { .zero })
        timer.start(at: .zero)
        #expect(timer.stop(at: .microseconds(10)) == .zero)
    }
}
