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
