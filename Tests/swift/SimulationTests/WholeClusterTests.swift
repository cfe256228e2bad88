// Whole clusters on a few seeds; `kvsim cluster` runs as many as one likes.

import SimulationKit
import Testing

@Suite struct WholeClusterTests {
    private func check(_ report: ClusterReport) {
        let failure = report.failure.map { "\($0.rule) at \($0.time) ms: \($0.text)" }
        #expect(failure == nil, "\(report.options.command)")
    }

    /// Every rule holds, and everything that was begun ends. The seeds are the first ones: chosen ones would hide
    /// that others fail.
    @Test func holdsUnderDisturbances() {
        var total = (writes: 0, reads: 0, operations: 0, paused: 0, clocksSet: 0, confirmed: 0)
        var missing = Set(Disturbance.allCases)
        var untried = Set(Trial.allCases)
        for seed: UInt64 in 1...16 {
            let report = WholeCluster.run(ClusterOptions(seed: seed))
            check(report)
            for (kind, count) in zip(Disturbance.allCases, report.disturbances) where count > 0 {
                missing.remove(kind)
            }
            total.writes += report.writes
            total.reads += report.reads
            total.confirmed += report.confirmedReads
            total.operations += report.operationsDone
            if let trial = report.trial { untried.remove(trial) }
            total.clocksSet += report.clocksSet
            total.paused += report.leftWorkPaused ? 1 : 0
        }
        // Runs in which little happened show little.
        #expect(missing.isEmpty)
        #expect(total.writes > 1_000)
        #expect(total.reads > 1_000 && total.confirmed > 1_000)
        #expect(total.operations > 2)
        #expect(total.clocksSet > 100)
        #expect(untried.isEmpty && total.paused > 0)
    }

    /// Repair took a drain's copy back, and the drain got the only free node again. A trial began while a router still
    /// had a connection to a dead process. Replicas were still evened out when the cluster was to idle. A disk was put back
    /// before a controller could hear of its last write.
    @Test(arguments: [61, 4_310_040, 80, 5_000_454]) func holdsWhereItFailedOnce(
        seed: UInt64
    ) {
        check(WholeCluster.run(ClusterOptions(seed: seed)))
    }

    /// Besides the first seeds: those on which records were given up that some group still had, a revived group was
    /// never looked at, or a move met a shard of the past.
    @Test func revivalsLoseNothingThatIsLeft() {
        var outcomes: Set<String> = []
        for seed: UInt64 in Array(1...20) + [39, 91, 93, 572] {
            let report = WholeCluster.run(
                ClusterOptions(seed: seed, seconds: 1, kinds: [], revives: true))
            check(report)
            outcomes.formUnion(report.reconciled)
        }
        #expect(outcomes.contains("the groups match the shard map"))
        #expect(outcomes.contains { $0.hasSuffix("may lack records: t") })
    }

    @Test func equalSeedsGiveEqualRuns() {
        let options = ClusterOptions(seed: 3, seconds: 3)
        let (first, second) = (WholeCluster.run(options), WholeCluster.run(options))
        #expect(first.digest == second.digest)
        #expect(first.events == second.events)
    }

    /// A driver that breaks what the cores promise must be caught, and the run made smaller.
    @Test func findsHastyAnswers() {
        let report = WholeCluster.run(
            ClusterOptions(seed: 1, seconds: 10, canary: .hastyAnswers))
        #expect(report.failure?.rule == .history)
        let smallest = report.shrunk()
        #expect(smallest.failure?.rule == .history)
        #expect(smallest.options.kinds.isEmpty)
    }
}
