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
}
