import Testing

@testable import Scoreboard

/// The quick version of `make scoreboard`: one small cluster and one seed for each workload.
@Suite struct ScoreboardTests {
    @Test(arguments: Scenario.allCases)
    func theControllerMeetsItsTargets(scenario: Scenario) {
        let nodes =
            [.zipf, .hotKey, .writeHeavy].contains(scenario) ? 6 : scenario.sizes.lowerBound
        let score = scenario.run(nodes: nodes, seed: 1)
        #expect(score.misses == [], "\n\(Score.heading)\n\(score)\n\(score.command)")
    }

    /// Appending tails beside reads, and a large group without writes that the count of replicas could move.
    @Test(arguments: [(3, 3), (3, 13), (6, 17)])
    func mixedLoadsMoveFewBytes(nodes: Int, seed: Int) {
        let score = Scenario.mix.run(nodes: nodes, seed: UInt64(seed))
        #expect(score.misses == [], "\n\(Score.heading)\n\(score)\n\(score.command)")
    }

    @Test func aJumpingHotSpotIsSoonLeftAlone() throws {
        let score = Scenario.jumping.run(nodes: 6, seed: 1)
        #expect(try #require(score.balance).operations <= 50, "\n\(Score.heading)\n\(score)")
    }

    @Test func aSeedRepeatsItsRun() {
        func decisions(seed: UInt64) -> [String] {
            var lines: [String] = []
            _ = Scenario.zipf.run(nodes: 3, seed: seed) { lines.append($0) }
            return lines
        }
        let first = decisions(seed: 7)
        #expect(first == decisions(seed: 7))
        #expect(first != decisions(seed: 8))
    }

    @Test func aControllerThatDoesNothingMisses() throws {
        let score = Scenario.saturated.run(
            nodes: 3, seed: 1, settings: [("split.hot", "off"), ("rebalance", "off")])
        #expect(score.misses == ["imbalance", "relief", "put rate"])
        let result = try #require(score.balance)
        #expect(result.operations == 0 && result.movedBytes == 0 && result.best == 1)
        // Two thirds of 300,000 records, to three replicas.
        #expect(abs(result.minimumBytes - 76_800_000) < 1_000)
    }

    @Test(arguments: [Scenario.scripts, .costlyKeys])
    func countingRequestsMissesTheirCost(scenario: Scenario) {
        let score = scenario.run(nodes: 3, seed: 1, settings: [], timesScripts: false)
        #expect(score.misses.contains("imbalance"), "\n\(Score.heading)\n\(score)")
    }

    @Test func needlessCopiesAndLateOperationsMiss() {
        var score = Score(scenario: .uniform, nodes: 3, seed: 1)
        score.judge(
            BalanceResult(
                after: 1, best: 1, settled: 9, movedBytes: 201, minimumBytes: 100, lateOperations: 1
            ),
            isSteady: true)
        #expect(score.misses == ["bytes", "settling"])
    }
}
