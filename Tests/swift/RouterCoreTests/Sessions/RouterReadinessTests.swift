import KVBase
import ShardCore
import Testing

@testable import RouterCore

@Suite struct RouterReadinessTests {
    /// One group on nodes 1 to 3 for each of `leaders`, where 0 means none.
    private func readiness(
        leaders: [UInt32], isRaftGroup: Bool = true, silent: [UInt32] = [], closed: [UInt32] = [],
        reachesController: Bool = true
    ) -> RouterReadiness {
        var links: [NodeID: RouterReadiness.Link] = [:]
        var placements: [Placement] = []
        for node in 1...UInt32(3) {
            links[NodeID(node)] = .init(
                isOpen: !closed.contains(node), silence: .seconds(silent.contains(node) ? 2 : 1))
            placements.append(Placement(replica: ReplicaID(node), node: NodeID(node), disk: 0))
        }
        let changes = zip(UInt32(1)..., leaders).flatMap { id, leader -> [MapChange] in
            let group = Group(
                id: GroupID(id), engine: .lsm, placements: placements, state: .active,
                isRaftGroup: isRaftGroup)
            return [
                .group(group),
                .leader(GroupLeader(group: group.id, term: Term(1), node: NodeID(leader))),
            ]
        }
        var map = ClusterMap()
        _ = map.apply(MapUpdate(isFull: true, from: .none, to: Revision(1), changes: changes))
        return RouterReadiness(map: map, links: links, reachesActiveController: reachesController)
    }

    @Test func isAvoidedWithoutAMap() {
        let empty = RouterReadiness(map: ClusterMap(), links: [:], reachesActiveController: true)
        #expect(empty.reasonToAvoid != nil)
    }

    @Test func isAvoidedOnlyIfMostLeadersAreSilent() {
        #expect(readiness(leaders: [1, 2, 0], silent: [1]).reasonToAvoid == nil)
        #expect(readiness(leaders: [1], closed: [1]).reasonToAvoid == nil)
        #expect(readiness(leaders: [1, 2, 3], silent: [1, 2]).reasonToAvoid != nil)
    }

    @Test func reportsOneProblemPerGroup() {
        let expected: [RouterReadiness.Problem] = [
            .leaderDisconnected(GroupID(1), name: "\(NodeID(1))"),
            .leaderSilent(GroupID(2), name: "\(NodeID(2))"), .noLeader(GroupID(4)),
        ]
        #expect(
            readiness(leaders: [1, 2, 3, 0], silent: [1, 2], closed: [1]).problems == expected)
    }

    @Test func distrustsALeaderOnTheMinoritySide() {
        let minority = readiness(leaders: [1], silent: [2, 3], reachesController: false)
        #expect(minority.problems == [.inMinority(GroupID(1))] && minority.reasonToAvoid != nil)
        #expect(readiness(leaders: [1], silent: [3], reachesController: false).problems.isEmpty)
    }

    @Test func quorumGroupsNeedAMajority() {
        #expect(readiness(leaders: [0], isRaftGroup: false, silent: [1]).problems.isEmpty)
        let problems = readiness(leaders: [0], isRaftGroup: false, silent: [1], closed: [2])
            .problems
        #expect(problems == [.noQuorum(GroupID(1), reached: 1, of: 3)])
    }
}
