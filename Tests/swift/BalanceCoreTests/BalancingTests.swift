// What the balancer makes of a workload.

import BalanceCore
import KVBase
import Testing

@Suite struct BalancingTests {
    @Test(arguments: [
        (3, 1, 0.05), (6, 1, 0.05), (6, 8, 0.05), (6, 64, 0.05), (6, 1, 0.8), (12, 1, 0.05),
    ])
    func aSteadyLoadIsSpreadOnceAndLeftAlone(nodes: Int, shards: Int, writing: Double) {
        let cluster = ModelCluster(nodes: nodes, shards: shards, loaded: min(2, shards))
        cluster.run(200, Traffic(rate: 3_000 * Double(nodes), writing: writing))
        #expect(cluster.imbalance < 1.07)
        #expect(cluster.steps.first?.at ?? .max <= 12)
        #expect(
            cluster.movedBytes < ModelCluster.bytes / nodes * (nodes - min(2, shards)) * 13 / 10)
        #expect(cluster.checks.map(\.check.verdict) == [.met])
        #expect(cluster.conflicts == 0)

        let settled = (cluster.steps.count, cluster.shardQueries)
        cluster.run(400)
        #expect((cluster.steps.count, cluster.shardQueries) == settled)
    }

    @Test func threeSaturatedNodesEndWithThreeGroups() {
        let cluster = ModelCluster(nodes: 3)
        for node in 0..<3 { cluster.snapshot.nodes[node].cpu = 990 }
        cluster.run(200, Traffic(rate: 90_000, writing: 1))
        #expect(cluster.snapshot.groups.count == 3)
        #expect(cluster.imbalance < 1.05)
        #expect(cluster.obstacle == .allNodesBusy)
    }

    @Test func busyLeadersAreSeparatedWithoutCopying() {
        let cluster = ModelCluster(
            nodes: 3, groups: [[1, 2, 3], [1, 2, 3], [1, 2, 3]], shards: 3, loaded: 3)
        cluster.run(12, Traffic(rate: 600))
        #expect(cluster.imbalance < 1.01)
        cluster.run(100)
        #expect(cluster.steps.count == 2 && cluster.movedBytes == 0)
    }

    @Test(arguments: [4, 10]) func leadershipIsPassedAlongAChain(nodes: Int) {
        let last = UInt32(nodes)
        let groups: [[UInt32]] =
            [[1, 2, 3], [last - 1, 1, 2]] + (1...last - 2).map { Array($0...$0 + 2) }
        let cluster = ModelCluster(nodes: nodes, groups: groups, shards: nodes, loaded: nodes)
        cluster.run(30, Traffic(rate: 400 * Double(nodes), writing: 0))
        #expect(cluster.imbalance < 1.01 && cluster.movedBytes == 0)
    }

    @Test func aReplicaMovesSoThatItsNodeCanLead() {
        let groups: [[UInt32]] = [[1, 2, 3], [1, 2, 3], [2, 3, 1], [3, 1, 2]]
        let cluster = ModelCluster(nodes: 4, groups: groups, shards: 4, loaded: 4)
        cluster.snapshot.policy.relief = .off
        cluster.run(60, Traffic(rate: 40_000, writing: 0))
        #expect(cluster.imbalance < 1.01)
        #expect(cluster.steps.count == 2)
    }

    @Test func moreShardsThanAReportNamesAreSpread() {
        let cluster = ModelCluster(nodes: 3, shards: 200, loaded: 2)
        cluster.run(180, Traffic(rate: 9_000))
        #expect(cluster.imbalance < 1.07)
    }

    @Test func slowCopiesMoveNoMoreThanFastOnes() {
        let cluster = ModelCluster(nodes: 6, shards: 2, loaded: 2)
        cluster.copySeconds = 40
        cluster.run(500, Traffic(rate: 18_000))
        #expect(cluster.imbalance < 1.07 && cluster.conflicts == 0)
        #expect(cluster.movedBytes < ModelCluster.bytes * 8 / 10)
    }

    @Test func loadFollowsWeight() {
        let cluster = ModelCluster(nodes: 4)
        cluster.snapshot.nodes[3].weight = 30
        cluster.run(150, Traffic(rate: 18_000))
        #expect(cluster.imbalance < 1.07)
    }

    @Test func fewCostlyRequestsAreSpreadAndTheirNoiseIsIgnored() {
        let cluster = ModelCluster(nodes: 6)
        cluster.run(1_200, Traffic(rate: 60, writing: 0, readCost: 5_000))
        #expect(cluster.imbalance < 1.15)
        #expect(cluster.checks.map(\.check.verdict) == [.met])
    }

    @Test func burstsCountByTheirAverage() {
        let cluster = ModelCluster(nodes: 6)
        cluster.traffic = { $0 % 32 < 8 ? [Traffic(rate: 72_000)] : [] }
        cluster.run(32 * 30)
        #expect(cluster.imbalance < 1.15)
        #expect(cluster.steps.allSatisfy { $0.at < 500 })
        let requests = cluster.snapshot.groups.reduce(0) {
            $0 + cluster.balancer.load(of: $1.id).requests
        }
        #expect((15_000...21_000).contains(requests))
    }

    @Test func theDensestKeysMove() {
        let cluster = ModelCluster(nodes: 3)
        cluster.run(120, Traffic(rate: 1_800), Traffic(keys: 400_000..<500_000, rate: 7_200))
        #expect(cluster.imbalance < 1.07)
        #expect(cluster.movedBytes < ModelCluster.bytes / 5)
    }

    @Test func aHotKeyIsIsolatedAndDoesNotHideTheSecondNode() {
        let cluster = ModelCluster(nodes: 6)
        cluster.run(
            150, Traffic(rate: 7_200, writing: 0),
            Traffic(keys: 432_100..<432_101, rate: 10_800, writing: 0))
        #expect(cluster.imbalance < 3.6 * 1.03)
        #expect(cluster.levels.sorted()[4] < 1.1)
        guard case .hotKey = cluster.obstacle else {
            Issue.record("\(cluster.balancer.overloads)")
            return
        }
    }

    @Test(arguments: [0.0, 5_400]) func aTailIsCutOffAtMostOnce(reads: Double) {
        let cluster = ModelCluster(nodes: 6)
        cluster.traffic = { second in
            let end = ModelCluster.keys + second * 1_000
            return [
                Traffic(rate: reads, writing: 0),
                Traffic(keys: end..<end + 1_000, rate: 12_600, writing: 1),
            ]
        }
        cluster.run(200)
        #expect(
            cluster.steps.count { $0.step.load.follower > 1_000 && $0.step.isRelief }
                == (reads > 0 ? 1 : 0))
        guard case .sequentialKeys = cluster.obstacle else {
            Issue.record("\(cluster.balancer.overloads)")
            return
        }
    }

    @Test func aSmallLoadIsNotSpreadOverALargeCluster() {
        let cluster = ModelCluster(nodes: 100)
        cluster.run(200, Traffic(rate: 2_500))
        #expect((2...20).contains(cluster.loadedGroups))
    }

    @Test func aJumpingHotSpotIsChasedLessAndLess() throws {
        let cluster = ModelCluster(nodes: 3)
        cluster.traffic = { second in
            let start = second / 15 * 377_777 % 980_000
            return [Traffic(rate: 900), Traffic(keys: start..<start + 20_000, rate: 8_100)]
        }
        cluster.run(1_200)
        let ids = cluster.steps.map(\.step.check.id)
        let starts = Set(ids).sorted().map { cluster.steps[ids.firstIndex(of: $0)!].at }
        try #require(starts.count >= 3)
        #expect(starts.count <= 10 && starts.count { $0 > 600 } <= 2, "\(starts)")
    }

    @Test func aLoadThatEndsIsNoMiss() {
        let cluster = ModelCluster(nodes: 6)
        cluster.traffic = { $0 < 14 ? [Traffic(rate: 18_000)] : [] }
        cluster.run(120)
        #expect(cluster.checks.map(\.check.verdict) == [.inconclusive])
    }

    @Test func theLargestReportsDoNotOverflow() {
        let cluster = ModelCluster(nodes: 6)
        cluster.snapshot.policy.budget = .max
        cluster.run(120, Traffic(rate: 390_000_000))
        #expect(cluster.imbalance < 1.07)
    }
}
