import KVBase
import NodeCore
import ShardCore
import Testing

@Suite struct VitalsMeterTests {
    private func at(_ milliseconds: Int) -> Instant {
        .origin + .milliseconds(UInt64(milliseconds))
    }

    @Test(arguments: [(25, 0), (30, 0), (100, 700), (200, 850)] as [(Int, UInt32)])
    func shortStallsAddUp(period: Int, stalled: UInt32) {
        var meter = VitalsMeter(cpuTime: .seconds(7), now: at(0))
        for time in stride(from: 0, through: 1_000, by: period) { meter.recordWakeUp(at: at(time)) }
        let vitals = meter.sample(cpuTime: .milliseconds(7_100), now: at(1_000))
        #expect(vitals == NodeVitals(window: .seconds(1), cpu: 100, stalled: stalled))
    }

    @Test func aStallCountsOnceIfTheWindowEndsBeforeTheWakeUp() {
        var meter = VitalsMeter(cpuTime: .zero, now: at(0))
        meter.recordWakeUp(at: at(0))
        #expect(meter.sample(cpuTime: .zero, now: at(3_000)).stalled == 990)
        #expect(meter.sample(cpuTime: .zero, now: at(3_000)) == NodeVitals(window: .zero))
        meter.recordWakeUp(at: at(3_000))
        #expect(meter.sample(cpuTime: .zero, now: at(3_020)).stalled == 0)
    }

    @Test func deniedTimeCountsFromTheFirstReading() {
        var meter = VitalsMeter(cpuTime: .zero, now: at(0))
        func second(_ number: Int, waiting: UInt64, throttled: UInt64) -> [UInt32] {
            let vitals = meter.sample(
                cpuTime: .milliseconds(50 * UInt64(number)),
                denial: VitalsMeter.Denial(
                    waiting: .milliseconds(waiting), throttled: .milliseconds(throttled)),
                now: at(1_000 * number))
            return [vitals.waiting, vitals.throttled, vitals.utilization, vitals.demand]
        }
        #expect(second(1, waiting: 5_000, throttled: 9_000) == [0, 0, 50, 50])
        #expect(second(2, waiting: 5_900, throttled: 9_000) == [900, 0, 50, 950])
        #expect(second(3, waiting: 6_000, throttled: 9_800) == [100, 800, 50, 800])
        #expect(second(4, waiting: 6_000, throttled: 0) == [0, 0, 50, 50], "the quota was removed")
    }
}
