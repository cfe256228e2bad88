// The CPU time that a node attributes to untimed requests, and its use of a quota.

import KVBase
import NodeCore
import ShardCore
import Testing

@Suite struct UntimedWorkTests {
    private struct Node {
        var work = UntimedWork()
        var reading = UntimedWork.Reading(cpuTime: .zero, requests: NodeTime(), appliedEntries: 0)
        var now = Instant.origin

        /// All times are in milliseconds.
        mutating func second(
            cpu: UInt64, timed: UInt64 = 0, weight: UInt64 = 0, entries: UInt64 = 0
        ) -> [UInt64] {
            reading.cpuTime = reading.cpuTime + .milliseconds(cpu)
            reading.requests += NodeTime(timed: timed * 1_000_000, weight: weight * 1_000_000)
            reading.appliedEntries += entries
            now = now + .seconds(1)
            let taken = work.advance(reading, now: now)
            return [taken.cpuTime / 1_000_000, taken.weight / 1_000_000]
        }
    }

    @Test func idleAndTimedWorkAreSubtracted() {
        var node = Node()
        #expect(node.second(cpu: 900) == [0, 0])
        #expect(node.second(cpu: 8) == [0, 0])
        #expect(node.second(cpu: 258, timed: 200, weight: 30) == [50, 30])
        #expect(node.second(cpu: 100, timed: 200, weight: 30) == [0, 30])
    }

    @Test func aFollowerReportsItsTimeAndACopyIsNotIdleWork() {
        var node = Node()
        for cpu: UInt64 in [0, 8, 700] { #expect(node.second(cpu: cpu) == [0, 0]) }
        #expect(node.second(cpu: 48, entries: 100) == [40, 0])
    }

    @Test func aQuotaCountsAllThreads() {
        var meter = VitalsMeter(cpuTime: .zero, now: .origin)
        let limited = meter.sample(
            cpuTime: .milliseconds(60), processTime: .milliseconds(90), quota: 100,
            now: .origin + .seconds(1))
        #expect(limited.cpu == 60 && limited.utilization == 900 && limited.cpuLimit == 100)
        let unlimited = meter.sample(
            cpuTime: .milliseconds(120), processTime: .milliseconds(180), now: .origin + .seconds(2)
        )
        #expect(unlimited.utilization == 60)
    }
}
