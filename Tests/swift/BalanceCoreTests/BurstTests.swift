// When a load stops counting as bursts, whose average lags by minutes.

import KVBase
import Testing

@testable import BalanceCore

@Suite struct BurstTests {
    /// Feeds one group's reports, and returns the seconds at which it counts as bursty.
    private func burstySeconds(cpu: Int = 0, cost: (Int) -> Int) -> [Int] {
        var estimates = LoadEstimates()
        var node = LoadSnapshot.Node(id: NodeID(1), weight: 10, zone: 1, host: 1)
        return (0..<200).filter { second in
            let load = Load(leader: cost(second), follower: 0, requests: cost(second))
            node.cpu = load.leader > 0 ? cpu : 0
            let group = LoadSnapshot.Group(
                id: GroupID(1), kind: 0, members: [node.id], leader: node.id, bytes: 0, load: load)
            estimates.observe([node])
            estimates.observe([group], except: [], now: .origin + .seconds(UInt64(1_000 + second)))
            return estimates[group.id].isBursty
        }
    }

    @Test(arguments: [(600, 45), (950, 23)])
    func aSteadyLoadAfterAnImportSoonCountsAsSteady(cpu: Int, last: Int) {
        let seconds = burstySeconds(cpu: cpu) { $0 < 5 || $0 >= 15 ? 100_000 : 0 }
        #expect(seconds.first == 15 && seconds.last == last)
    }

    @Test func shortBurstsStayBurstsEvenIfTheySaturate() {
        #expect(burstySeconds(cpu: 950) { $0 % 32 < 8 ? 100_000 : 0 } == Array(32..<200))
    }

    /// The phases make the round's measurement begin both in a burst and in a pause.
    @Test func aPauseDoesNotLetLaterGoalsUndoARound() {
        var (open, allowed) = (0, 0)
        for phase in stride(from: 0, to: 32, by: 4) {
            let cluster = ModelCluster(
                nodes: 3, groups: [[1, 2, 3], [2, 3, 1], [3, 1, 2]], shards: 3, loaded: 3)
            cluster.traffic = { ($0 + phase) % 32 < 8 ? [Traffic(rate: 72_000)] : [] }
            cluster.run(160)
            cluster.snapshot.groups[1].leader = NodeID(1)
            for _ in 0..<200 {
                cluster.run(1)
                guard cluster.balancer.isRoundOpen else { continue }
                open += 1
                for group in cluster.snapshot.groups where group.leader != NodeID(1) {
                    let undo = LayoutChange.leader(group.id, to: NodeID(1))
                    if cluster.balancer.planner.objection(to: undo) == nil { allowed += 1 }
                }
            }
        }
        #expect(open > 120)
        #expect(allowed == 0)
    }
}
