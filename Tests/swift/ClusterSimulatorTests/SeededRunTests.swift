// A few seeds of `kvsim cluster`.

import Testing

@testable import ClusterSimulator

@Suite struct SeededRunTests {
    private func coverage(of runs: [ClusterOptions]) -> Coverage {
        var coverage = Coverage()
        for options in runs {
            let report = SeededRun.run(options)
            #expect(report.failure == nil, "\(options.command)")
            coverage.add(report.coverage)
        }
        return coverage
    }

    /// Runs the first seeds, because selected ones would hide that others fail. Changes to the daemons
    /// alter what each seed does, so it continues until everything in `expected` has happened.
    @discardableResult
    private func cover(_ expected: [String], _ options: (UInt64) -> ClusterOptions) -> Coverage {
        var total = Coverage()
        for seed: UInt64 in 1...40 where seed <= 4 || expected.contains(where: { total[$0] == 0 }) {
            total.add(coverage(of: [options(seed)]))
        }
        #expect(expected.filter { total[$0] == 0 } == [])
        return total
    }

    private func undisturbedRun(where isWanted: (RunPlan) -> Bool) throws -> ClusterOptions {
        let seed = (1...10_000 as ClosedRange<UInt64>).first {
            isWanted(RunPlan(seed: $0, revives: false))
        }
        return ClusterOptions(seed: try #require(seed), seconds: 1, kinds: [])
    }

    @Test func invariantsHoldUnderDisturbances() {
        var expected = Disturbance.ordinary.map { "\($0.isWork ? "work" : "fault").\($0)" }
        expected += Trial.allCases.map { "trial.\($0)" }
        expected += ["split", "merge", "move", "transfer", "replaceReplica", "drain"].map {
            "operation.\($0)"
        }
        expected += [
            "GET", "SET", "EXEC", "WATCH", "HPEXPIRE", "KV.LIST", "KV.GET.QUORUM", "KV.GET.STALE",
            "KV.PUT.leader", "KV.PUT.all", "RPUSH", "BLPOP", "SADD", "ZADD", "EVAL", "SELECT",
        ].map { "request.\($0)" }
        expected += ["snapshots", "importSteps", "laneReads", "expiredRecords"].map { "node.\($0)" }
        expected += ["clock.jump", "controller.fencedTransaction", "ending.pausedWork"]
        let coverage = cover(expected) {
            ClusterOptions(seed: $0, seconds: 6, kinds: $0 % 3 == 1 ? Disturbance.ordinary : nil)
        }
        #expect(coverage["client.reads"] > 5_000 && coverage["client.writes"] > 5_000)
        #expect(coverage.total(of: "operation") > 100)
        #expect(coverage["client.undecidedHistories"] <= 2)
    }

    @Test func invariantsHoldWithAFaultyMachine() {
        cover(Disturbance.machineFaults.map { "fault.\($0)" } + ["damage.verifications"]) {
            ClusterOptions(seed: $0, seconds: 6, isFaulty: true)
        }
    }

    /// Repair must take the node from the drain's stuck copy, and the drain must not get it back.
    @Test func repairGetsTheOnlyFreeNode() throws {
        let run = try undisturbedRun {
            $0.trial == .lossBesideCopy && $0.cluster.nodes + $0.cluster.spares == 4
        }
        #expect(coverage(of: [run])["trial.lossBesideCopy"] == 1)
    }

    @Test func anIdleClusterDoesNotRepeatDecisions() throws {
        let run = try undisturbedRun {
            $0.ending == .minorityLoss(hasTightDisks: true, leavesWorkPaused: false, idles: true)
                && $0.cluster.nodes == 4
        }
        #expect(coverage(of: [run])["ending.idle"] == 1)
    }

    @Test func unsafeRecoveryKeepsWhatSurvived() {
        cover(["recovery.complete", "recovery.reportedLoss"]) {
            ClusterOptions(seed: $0, seconds: 1, kinds: [], revives: true)
        }
    }

    @Test func restoresGiveStatesThatExisted() {
        cover(["gapChecks", "sequencer", "flush", "site"].map { "restore.\($0)" }) {
            ClusterOptions(seed: $0, seconds: 6, restores: true)
        }
    }

    @Test func subscribersMissNothingUnlessClosed() {
        cover(["pubsub.acknowledged", "pubsub.closed"]) {
            var options = ClusterOptions(seed: $0, seconds: 4)
            options.publishes = true
            return options
        }
    }

    @Test func handoversMixWithCopiesAndFaults() {
        cover(["handover.takes", "handover.interruptions", "node.importSteps", "restore.site"]) {
            ClusterOptions(seed: $0, seconds: 4, restores: $0 % 2 == 0, handsOver: true)
        }
    }

    @Test(arguments: [ClusterCanary.sharedSpan, .orphanedSpan])
    func findsSpansWithTwoOwnersOrNone(canary: ClusterCanary) {
        let report = SeededRun.run(
            ClusterOptions(seed: 3, seconds: 3, kinds: [.move], canary: canary, handsOver: true))
        #expect(report.failure?.rule == .ownership)
    }

    @Test func aSeedRepeatsExactlyWithAndWithoutTrace() {
        let options = ClusterOptions(seed: 7, seconds: 3)
        var lines = 0
        let (first, second) = (SeededRun.run(options), SeededRun.run(options) { _ in lines += 1 })
        #expect(first.digest == second.digest)
        #expect(first.events == second.events)
        #expect(first.coverage == second.coverage)
        #expect(lines > 100)
    }

    @Test func findsAndShrinksEarlyAcknowledgements() {
        let report = SeededRun.run(ClusterOptions(seed: 3, seconds: 2, canary: .hastyAnswers))
        #expect(report.failure?.rule == .history)
        let smallest = report.shrunk()
        #expect(smallest.failure?.rule == .history)
        #expect(smallest.options.kinds.isEmpty)
    }

    @Test func findsDisksThatIgnoreSyncs() {
        let report = SeededRun.run(
            ClusterOptions(seed: 3, seconds: 3, kinds: [.killAllNodes], canary: .lyingDisk))
        #expect(report.failure?.rule == .replication)
    }

    @Test func shrinkingKeepsWhatTheFailureNeeds() {
        func run(_ options: ClusterOptions) -> ClusterReport {
            var report = ClusterReport(options: options)
            report.disturbances = min(options.disturbancesMax, 40)
            let isEnough =
                options.kinds.contains(.move) && report.disturbances >= 7 && options.seconds >= 5
            report.failure = ClusterFailure(
                rule: isEnough ? .history : .progress, text: "", time: 0)
            return report
        }
        let smallest = run(ClusterOptions(seed: 9, kinds: Disturbance.ordinary)).shrunk(run: run)
        #expect(
            smallest.options.command
                == "kvsim cluster --seed 9 --seconds 5 --only move --disturbances 7")
    }

    @Test func failuresThatDifferOnlyInNumbersFormOneGroup() {
        var summary = ClusterSummary()
        for (seed, text) in zip(UInt64(1)..., ["no leader", "node-1 lags", nil, "node-22 lags"]) {
            let failure = text.map { ClusterFailure(rule: .progress, text: $0, time: seed) }
            summary.add(ClusterReport(options: ClusterOptions(seed: seed), failure: failure))
        }
        #expect(summary.passed == 1 && summary.failed == 3)
        #expect(
            summary.failureLines == [
                "2 x progress: # lags (seeds 2, 4)", "1 x progress: no leader (seeds 1)",
            ])
    }
}
