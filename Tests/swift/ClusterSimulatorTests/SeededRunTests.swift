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

    /// The first seeds, because selected ones would hide that others fail.
    @Test func invariantsHoldUnderDisturbances() {
        let coverage = coverage(of: (1...16).map { ClusterOptions(seed: $0, seconds: 8) })
        var expected = Disturbance.allCases.map { "\($0.isWork ? "work" : "fault").\($0)" }
        expected += Trial.allCases.map { "trial.\($0)" }
        #expect(expected.filter { coverage[$0] == 0 } == [])
    }

    @Test func unsafeRecoveryKeepsWhatSurvived() {
        let coverage = coverage(
            of: (1...8).map { ClusterOptions(seed: $0, seconds: 1, kinds: [], revives: true) })
        #expect(coverage["recovery.complete"] > 0)
        #expect(coverage["recovery.reportedLoss"] > 0)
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
        let smallest = run(ClusterOptions(seed: 9, kinds: Disturbance.allCases)).shrunk(run: run)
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
