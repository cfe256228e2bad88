// Moves between groups that share their disks cost the balancer no bytes.

import BalanceCore
import KVBase
import Testing

@Suite struct HandoverBalanceTests {
    private let busy = Traffic(rate: 18_000, writing: 0)

    @Test(arguments: [false, true])
    func onlyAHandoverNeedsNoBudget(sharesDisks: Bool) {
        let cluster = ModelCluster(nodes: 3)
        cluster.snapshot.policy.budget = 0
        for index in cluster.snapshot.groups.indices where sharesDisks {
            cluster.snapshot.groups[index].diskSet = 0
        }
        cluster.run(100, busy)
        #expect((cluster.movedBytes > ModelCluster.bytes / 10) == sharesDisks)
        #expect(cluster.balancer.budgetUsed == 0)
    }

    @Test(arguments: [4, 6, 12])
    func aLeaderIsRelievedByHandoversBeforeAnythingIsCopied(nodes: Int) {
        let cluster = ModelCluster(nodes: nodes, groups: [[1, 2, 3]])
        cluster.snapshot.groups[0].diskSet = 0
        cluster.run(1, busy)
        let before = cluster.costs[0]
        while cluster.second < 30, cluster.costs[3...].allSatisfy({ $0 == 0 }) { cluster.run(1) }
        #expect(cluster.costs[..<3].allSatisfy { $0 > 0 && $0 < before / 2 })

        cluster.run(300)
        #expect(cluster.imbalance < 1.15)
        #expect(cluster.conflicts == 0)
    }

    @Test func aBusyGroupOnTheSameDisksDelaysNoRelief() {
        let cluster = ModelCluster(nodes: 6, groups: [[1, 2, 3], [2, 3, 1]])
        for index in 0...1 { cluster.snapshot.groups[index].diskSet = 0 }
        cluster.snapshot.groups[1].isBusy = true
        cluster.run(1, busy)
        let before = cluster.costs[0]
        cluster.run(30)
        #expect(cluster.costs[0] < before / 2 && cluster.conflicts == 0)
    }

    /// Each of them would have to move a second time, to the other nodes.
    @Test func smallShardsAreNotHandedOverBeyondANodesShare() {
        let cluster = ModelCluster(nodes: 12, groups: [[1, 2, 3]], shards: 60)
        cluster.snapshot.groups[0].diskSet = 0
        cluster.run(1, busy)
        var peak = 0.0
        for _ in 0..<200 {
            cluster.run(1)
            peak = max(peak, cluster.levels[1], cluster.levels[2])
        }
        #expect(peak < 1.2)
        #expect(cluster.imbalance < 1.25)
    }

    @Test func aNewGroupOnTheSameDisksRelievesALeaderWhenNoCopyIsPossible() {
        let cluster = ModelCluster(nodes: 6, groups: [[1, 2, 3]])
        cluster.snapshot.policy.budget = 0
        cluster.snapshot.groups[0].diskSet = 0
        cluster.run(100, busy)
        #expect(cluster.loadedGroups > 1)
        #expect(
            cluster.snapshot.groups.allSatisfy {
                $0.members.sorted() == [1, 2, 3].map { NodeID($0) }
            })
    }
}
