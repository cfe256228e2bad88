// The price of untimed requests, from the reports of all nodes.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore

@Suite struct PriceEstimateTests {
    @Test func followersAddTheirTimeAndOldReportsFade() {
        var (estimate, now) = (PriceEstimate(), Instant.origin)
        func run(leader: UInt32, follower: UInt32) -> UInt64 {
            for turn in 0..<600 {
                var timings = LoadTimings()
                (timings.untimed, timings.weight) =
                    turn % 3 == 0 ? (leader, 500_000) : (follower, 0)
                now = now + .milliseconds(333)
                estimate.add(timings, now: now)
            }
            return estimate.price.permille
        }
        #expect((1_900...2_100).contains(run(leader: 600_000, follower: 200_000)))
        #expect((450...550).contains(run(leader: 150_000, follower: 50_000)))
    }

    /// A thousand unbatched reads per second take 50 µs each, and must not exceed a `split.rate` of 2,000.
    @Test func smallReadsAreCountedAtTheirMeasuredPrice() {
        var estimate = PriceEstimate()
        var timings = LoadTimings()
        (timings.untimed, timings.weight) = (50_000, 10_000)
        for second in 1...60 as ClosedRange<UInt64> {
            estimate.add(timings, now: .origin + .seconds(second))
        }
        let reads = estimate.smallReads(costing: LoadCost(leader: 50_000, follower: 0))
        #expect((1_000...1_500).contains(reads))
    }
}
