import KVBase
import Testing

@testable import Scoreboard

/// The scoreboard's yardsticks, against figures that follow from simple arithmetic.
@Suite struct ModelTests {
    private let table = TableModel(records: 6_000)

    @Test func aHotKeyLimitsTheBestBalance() {
        let reads = Requests.points(1_000, writing: 0)
        let mean = reads.leaderCost / 6
        func best(_ table: TableModel) -> String {
            let bounds = Bounds(tables: [table], capacities: [1, 1, 1, 1, 1, 1])
            return decimal(bounds.busiest(mean: mean, intensity: 1) / mean)
        }
        #expect(best(table.serving(reads)) == "1.00")
        #expect(best(table.serving(reads * 0.9).serving(reads * 0.1, .single(7))) == "1.00")
        #expect(best(table.serving(reads * 0.4).serving(reads * 0.6, .single(7))) == "3.60")
    }

    @Test func threeSaturatedNodesAreFastestWithThreeGroups() {
        let rates = (1...21).map { count in
            let requests = Requests.points(1e6 / Double(count), writing: 1)
            let groups = (0..<count).map {
                Layout.Group(requests: requests, leader: $0 % 3, members: [0, 1, 2])
            }
            return Layout(capacities: [1, 1, 1], groups: groups).servedIntensity(offered: 1)
        }
        #expect(rates.max() == rates[2])
        #expect((0.65...0.78).contains(rates[19] / rates[2]))
    }

    @Test func samplesShowMediansHotKeysAndTails() throws {
        var draw = SeededRandom(seed: 1)
        func sample(_ table: TableModel) -> KeySample {
            KeySample(
                of: table, in: TableModel.allKeys, seconds: 0...14, intensity: 1, parts: 4, &draw)
        }
        let uniform = table.serving(.points(400))
        let median = try #require(sample(uniform).median)
        #expect((2_300...3_700).contains(table.firstKey(from: median)))
        let hot = sample(uniform.serving(.points(600), .single(7)))
        #expect(hot.hottest == TableModel.encode(7) && (48...72).contains(hot.hottestPercent))
        let tail = sample(table.serving(.points(400), .appending(from: 6_000, perSecond: 400)))
        #expect(tail.median == nil && tail.hottest == nil)
        #expect(sample(table.serving(.points(10))).median == nil)
    }

    @Test func aCutJustAboveAKeyLeavesItBelow() {
        #expect(table.firstKey(from: TableModel.encode(300)) == 300)
        #expect(table.firstKey(from: TableModel.encode(300) + [0]) == 301)
        #expect(table.firstKey(from: TableModel.encode(300).dropLast()) == 256)
    }
}
