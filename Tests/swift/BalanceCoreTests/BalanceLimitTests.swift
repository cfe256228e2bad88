// Settings, refusals and objections.

import KVBase
import Testing

@testable import BalanceCore

@Suite struct BalanceLimitTests {
    private let cluster = ModelCluster(nodes: 6)
    private let busy = Traffic(rate: 18_000, writing: 0)

    @Test func aLightLoadIsNeverCopied() {
        cluster.run(400, Traffic(rate: 600))
        #expect(cluster.steps.isEmpty && cluster.shardQueries == 0 && cluster.obstacle == nil)
    }

    @Test func measuredCPUOverridesALowEstimate() {
        cluster.snapshot.nodes[0].cpu = 700
        cluster.run(20, Traffic(rate: 600))
        #expect(cluster.movedBytes > 0)
    }

    @Test func aModerateLoadWaitsForRebalanceSustain() {
        cluster.run(300, Traffic(rate: 1_400))
        #expect(cluster.steps.isEmpty)
        cluster.run(30)
        #expect(cluster.movedBytes > 0 && cluster.steps.allSatisfy { !$0.step.isRelief })
    }

    @Test func aSustainThatIsSetIsKept() {
        cluster.snapshot.policy.reliefSustain = .seconds(40)
        cluster.run(50, busy)
        #expect((41...45).contains(cluster.steps.first?.at ?? 0))
    }

    @Test func theBudgetHoldsForAnHour() {
        cluster.snapshot.policy.budget = ModelCluster.bytes / 3
        cluster.run(100, busy)
        cluster.skip(3_380)
        cluster.run(20)
        #expect(cluster.balancer.budgetUsed <= ModelCluster.bytes / 3)
        #expect(cluster.movedBytes < ModelCluster.bytes * 34 / 100)
        #expect(cluster.obstacle == .budget)
        cluster.skip(200)
        cluster.run(40)
        #expect(cluster.movedBytes > ModelCluster.bytes / 2)
    }

    @Test(arguments: [BalancePolicy.Mode.off, .propose]) func modesAreObeyed(
        mode: BalancePolicy.Mode
    ) {
        cluster.snapshot.policy.relief = mode
        cluster.run(400, busy)
        #expect(cluster.steps.isEmpty == (mode == .off))
        #expect(cluster.movedBytes == 0 && cluster.checks.isEmpty)
        #expect(cluster.obstacle == (mode == .off ? .modeOff : .awaitingApproval))
    }

    @Test func aShardThatMustStayWholeIsNamed() {
        cluster.splitObstacle = .keyspace(ShardID(1))
        cluster.run(60, busy)
        #expect(cluster.steps.isEmpty && cluster.obstacle == .keyspace(ShardID(1)))
    }

    @Test func nothingStartsWithoutASlot() {
        cluster.snapshot.policy.shardSlots = 0
        cluster.run(30, busy)
        #expect(cluster.steps.isEmpty)
    }

    @Test func noGroupIsPushedAboveASetRate() {
        // Each group starts below the limit, so the shards are left to the cost goal. A node's share is above it.
        let groups: [[UInt32]] = Array(repeating: [1, 2, 3], count: 6) + [[2, 3, 1]]
        let cluster = ModelCluster(nodes: 3, groups: groups, shards: 36, loaded: 6)
        for group in 0..<7 { cluster.snapshot.groups[group].mayTransferLeader = false }
        cluster.snapshot.policy.groupRateMax = 2_000
        cluster.snapshot.policy.reliefSustain = .seconds(12)
        cluster.run(100, Traffic(rate: 9_000))
        #expect(cluster.imbalance < 1.1)
        #expect(cluster.snapshot.groups.allSatisfy { $0.load!.requests < 2_100 })
    }

    @Test func newGroupsSpanZonesAndAvoidUnfitNodes() {
        for node in 0..<6 { cluster.snapshot.nodes[node].zone = node % 3 }
        cluster.snapshot.nodes[5].mayLead = false
        cluster.run(120, busy)
        #expect(cluster.loadedGroups >= 5)
        for group in cluster.snapshot.groups {
            #expect(Set(group.members.map { $0.rawValue % 3 }).count == 3)
            #expect(!group.members.contains(NodeID(6)))
        }
    }

    @Test func refusedStepsAreNamedAndSeldomRepeated() {
        cluster.refuses = { _ in true }
        cluster.run(20, busy)
        #expect(cluster.obstacle == .refused("no room"))
        cluster.run(100)
        #expect(cluster.steps.count <= 8 && cluster.balancer.budgetUsed == 0)
    }

    @Test func aStepThatFailsDoesNotStopTheRound() {
        cluster.loses = { [unowned cluster] _ in cluster.steps.count == 1 }
        cluster.run(200, busy)
        #expect(cluster.imbalance < 1.07)
    }

    @Test func aStepThatHangsBlocksOnlyItsOwnGroups() {
        let cluster = ModelCluster(
            nodes: 12, groups: [[1, 2, 3], [4, 5, 6]], shards: 2, loaded: 2)
        // Keeps the second group out of the step that hangs.
        cluster.snapshot.groups[1].kind = 1
        cluster.hangs = { $0.group == GroupID(1) }
        cluster.run(20, Traffic(keys: 0..<500_000, rate: 60_000))
        cluster.run(100, Traffic(keys: 500_000..<1_000_000, rate: 20_000))
        #expect(cluster.steps.count { $0.step.group == GroupID(1) } == 1)
        #expect(cluster.imbalance < 2)
        cluster.run(200)
        #expect(cluster.checks.count >= 2)
    }

    @Test func anotherFollowerIsTriedAfterARefusal() {
        let cluster = ModelCluster(
            nodes: 3, groups: [[1, 2, 3], [1, 2, 3]], shards: 2, loaded: 2)
        cluster.refuses = { $0.action == .transferLeader($0.group, to: NodeID(2)) }
        cluster.run(20, Traffic(rate: 600, writing: 0))
        #expect(cluster.snapshot.groups.contains { $0.leader == NodeID(3) })
    }

    @Test func aFollowerThatIsNotReadyIsNotTried() {
        let cluster = ModelCluster(
            nodes: 3, groups: [[1, 2, 3], [1, 2, 3]], shards: 2, loaded: 2)
        for group in 0..<2 { cluster.snapshot.groups[group].unready = [NodeID(2)] }
        cluster.run(20, Traffic(rate: 600, writing: 0))
        #expect(cluster.steps.count == 1)
        #expect(cluster.snapshot.groups.contains { $0.leader == NodeID(3) })
    }

    @Test func anEarlierCopyCountsForTheRestOfItsHour() {
        for (bytes, age) in [(1, 10), (20, 3_595), (300, 3_600)] {
            cluster.balancer.charge(bytes, age: .seconds(UInt64(age)), now: cluster.now)
        }
        #expect(cluster.balancer.budgetUsed == 21)
        cluster.run(5)
        #expect(cluster.balancer.budgetUsed == 1)
    }

    @Test func anotherOperationIsNamedAsTheObstacle() {
        cluster.snapshot.groups[0].isBusy = true
        cluster.run(20, busy)
        #expect(cluster.obstacle == .refused("group 1 is busy with another operation"))
    }

    @Test func anEstimateThatOutlastsItsLoadStartsNothing() {
        let cluster = ModelCluster(
            nodes: 3, groups: [[1, 2, 3], [2, 3, 1], [3, 1, 2]], shards: 3, loaded: 3)
        cluster.traffic = { $0 < 20 ? [Traffic(rate: 900)] : [] }
        cluster.run(20)
        cluster.snapshot.groups[1].leader = NodeID(1)
        cluster.snapshot.groups[2].leader = NodeID(1)
        cluster.run(30)
        #expect(cluster.steps.isEmpty)
    }

    @Test func aPreviewCutsOneShardFromTheTop() {
        cluster.snapshot.policy.relief = .off
        cluster.run(15, busy)
        let steps = cluster.preview()
        let cuts = steps.compactMap { step -> Bytes? in
            if case .splitAndMove(ShardID(1), let key, .upper, _) = step.action { key } else { nil }
        }
        #expect(cuts.count >= 5 && cuts == cuts.sorted { compareBytes($0, $1) > 0 })
        var planner = cluster.balancer.planner(onRequest: cluster.snapshot)
        for step in steps { planner.assume(step) }
        let after = planner.layout(for: .cost)
        #expect(
            after.imbalance(of: after.eligible) < 1_400,
            "\(steps.map { ($0.action, $0.load.leader) })")
    }

    @Test func laterGoalsMayNotUndoTheBalance() {
        let cluster = ModelCluster(
            nodes: 3, groups: [[1, 2, 3], [2, 3, 1], [3, 1, 2], [1, 2, 3]], shards: 3, loaded: 3)
        func allows(_ change: LayoutChange) -> Bool {
            cluster.balancer.planner.objection(to: change) == nil
        }
        cluster.run(5)
        #expect(allows(.leader(GroupID(1), to: NodeID(2))))
        cluster.run(20, busy)
        let load = cluster.balancer.load(of: GroupID(1))
        #expect(!allows(.leader(GroupID(1), to: NodeID(2))))
        #expect(allows(.leader(GroupID(4), to: NodeID(2))))
        #expect(!allows(.shard(load, from: GroupID(1), to: GroupID(2))))
        #expect(allows(.shard(load, from: GroupID(1), to: GroupID(4))))
    }

    @Test(arguments: DecisionCheck.Verdict.allCases) func aCheckSurvivesEncoding(
        verdict: DecisionCheck.Verdict
    ) throws {
        let check = DecisionCheck(
            id: 7, before: 3_000, expected: 1_100, measured: verdict == .pending ? nil : 1_080,
            verdict: verdict)
        var writer = ByteWriter()
        check.encode(into: &writer)
        let decoded = try writer.take().withUnsafeBytes {
            var reader = ByteReader($0)
            return try DecisionCheck(from: &reader)
        }
        #expect(decoded == check)
    }
}
