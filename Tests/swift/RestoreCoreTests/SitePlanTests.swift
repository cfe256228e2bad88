// Planning the restore of a lost cluster.

import BackupCore
import ControllerCore
import KVBase
import QuorumCore
import RestoreCore
import ShardCore
import Testing

@Suite struct SitePlanTests {
    private let plan = SitePlan(
        RestoreSource(cluster: 5),
        RestoreAssessment(.quorumTable(backedUpUntil: [90, 90, 90]), at: nil),
        at: nil, groups: 1, usesCallersNames: false
    ) { _ in 3_000 }

    @Test func theLostClusterMustBeUnambiguousAndForeign() {
        func choose(_ wanted: UInt64?, among clusters: [UInt64]) -> UInt64? {
            try? SitePlan.lostCluster(wanted: wanted, own: 1, location: "b") { clusters }
        }
        #expect(choose(nil, among: [1, 2]) == 2)
        #expect(choose(3, among: [2, 3]) == 3)
        #expect(choose(nil, among: [2, 3]) == nil)
        #expect(choose(nil, among: [1]) == nil)
        #expect(choose(1, among: [1, 2]) == nil)
        #expect(choose(4, among: [2]) == nil)
    }

    @Test func fewerReplicasShrinkTheQuorumsButNotTheTable() throws {
        var limited = plan
        limited.limitReplicas(to: 5)
        #expect(limited.requests == plan.requests)
        limited.limitReplicas(to: 1)
        let request = try #require(limited.requests.first)
        #expect(request.source.replicas == 1 && request.tableBytes == 1_000)
        #expect(request.source.quorum == QuorumPolicy(copies: 1, writes: 1, reads: 1))
    }

    @Test func onlyAFallbackNameIsAProblem() {
        var (claimed, nameless, unfinished) = (plan, plan, plan)
        claimed.name(TableID(7), "u")
        #expect(claimed.requests.flatMap { [$0.name, $0.source.name] } == ["u", "u"])
        #expect(claimed.notes.count == 1 && claimed.problems.isEmpty)
        nameless.useFallbackName(for: TableID(7), because: "taken")
        #expect(nameless.requests.map(\.name) == ["recovered-7"])
        #expect(nameless.problems.map(\.table) == ["t"])
        unfinished.omit(TableID(7))
        #expect(unfinished.requests.isEmpty && unfinished.problems.isEmpty)
    }
}
