// How long an excess must last before the balancer acts.

import KVBase
import Testing

@testable import BalanceCore

@Suite struct TriggerTests {
    /// The other two nodes have a cost of 45,000. The standard error is 3 % at 100 requests/s, and 0.3 % at 6,000.
    @Test(arguments: [(60_000, 100, 16), (60_000, 6_000, 4), (90_000, 100, 4)])
    func anExcessThatMayBeNoiseMustLastLonger(cost: Int, requests: Int, seconds: Int) {
        let ids = [NodeID(1), NodeID(2), NodeID(3)]
        let policy = BalancePolicy(busyCPU: 20, budget: 1 << 40)
        let nodes = ids.enumerated().map {
            LoadSnapshot.Node(id: $1, weight: 10, zone: $0, host: $0)
        }
        let groups = zip(ids, [cost, 45_000, 45_000]).map {
            LoadSnapshot.Group(
                id: GroupID($0.rawValue), kind: 0, members: ids, leader: $0, bytes: 0,
                load: Load(leader: $1, follower: 0, requests: requests))
        }
        let start = Instant.origin + .seconds(1_000)
        var estimates = LoadEstimates()
        estimates.observe(groups, except: [], now: start)
        let layout = Layout(LoadSnapshot(nodes: nodes, groups: groups, policy: policy), estimates)
        var triggers = Triggers()
        triggers.observe(layout, policy, now: start)
        let first = (0...60).first {
            triggers.due(.light, layout, policy, now: start + .seconds(UInt64($0))) == [0]
        }
        #expect(first == seconds)
    }
}
