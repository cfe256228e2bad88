// Each goal alone, and the order between them.

import KVBase
import Testing

@testable import BalanceCore

/// A cluster without dynamics, which accepts every step that it is offered.
private struct Bench: GoalSource {
    var snapshot: LoadSnapshot
    var loaded: [GroupID: [LoadedShard]] = [:]
    var obstacles: [GroupID: String] = [:]
    var spareNode: NodeID?

    /// The first member of a group leads.
    init(nodes: UInt32, groups: [[UInt32]]) {
        snapshot = LoadSnapshot(
            nodes: (1...nodes).map { id in
                var node = LoadSnapshot.Node(
                    id: NodeID(id), weight: 10, zone: Int(id), host: Int(id))
                node.leaders = groups.count { $0[0] == id }
                return node
            },
            groups: groups.enumerated().map { index, members in
                LoadSnapshot.Group(
                    id: GroupID(UInt32(index + 1)), kind: 0, members: members.map { NodeID($0) },
                    leader: NodeID(members[0]), bytes: 0, load: .zero)
            }, policy: BalancePolicy(busyCPU: 500, budget: .max))
    }

    /// Shard ids are ten times the group's, plus their position.
    mutating func fill(_ group: Int, with shards: [(requests: Int, bytes: Int)]) {
        let models = shards.enumerated().map { index, shard in
            LoadedShard(
                id: ShardID(UInt32(10 * group + index)), epoch: Epoch(1),
                load: Load(leader: 10 * shard.requests, follower: 0, requests: shard.requests),
                bytes: shard.bytes)
        }
        loaded[GroupID(UInt32(group))] = models
        snapshot.groups[group - 1].load = models.reduce(Load.zero) { $0 + $1.load }
        snapshot.groups[group - 1].shardBytes = models.reduce(0) { $0 + $1.bytes }
        snapshot.groups[group - 1].shardCount = models.count
    }

    var layout: Layout {
        var estimates = LoadEstimates()
        estimates.observe(snapshot.groups, except: [], now: .origin)
        return Layout(snapshot, estimates)
    }

    /// What the last of the goals offers, best first.
    func offers(_ goals: any Goal...) -> [BalanceStep.Action] {
        var actions: [BalanceStep.Action] = []
        Planner(layout, goals: goals).search(goals[goals.count - 1].name, in: self) {
            actions.append($0.action)
            return .skip
        }
        return actions
    }

    /// Takes steps until the goal is met.
    func pursue(_ goal: any Goal) -> (steps: Int, layout: Layout) {
        var (planner, steps) = (Planner(layout, goals: [goal]), 0)
        while steps < 100 {
            var taken: GoalStep?
            planner.search(goal.name, in: self) {
                taken = $0
                return .stop
            }
            guard let taken else { break }
            planner.assume(taken)
            steps += 1
        }
        return (steps, planner.layout(for: goal.name))
    }

    func shards(in group: GroupID) -> [LoadedShard] { loaded[group] ?? [] }
    func sizedShards(in group: GroupID) -> [LoadedShard] { shards(in: group) }
    func keys(of shard: ShardID) -> KeyProfile { KeyProfile() }
    func obstacle(in group: GroupID, to goal: GoalName) -> String? { obstacles[group] }
    func mayMove(_ shard: ShardID, for goal: GoalName) -> Bool { true }
    func sizeCuts(of shard: ShardID) -> [KeyProfile.Cut] { [] }
    func takesRelief(_ group: GroupID) -> Bool { true }
    func spare() -> NodeID? { spareNode }
    func describe(_ subject: TextSubject) -> String { "\(subject)" }

    func division(of shard: ShardID) -> ShardDivision {
        var division = ShardDivision()
        division.cut = .median
        return division
    }
}

@Suite struct GoalTests {
    private func transfer(_ group: UInt32, to node: UInt32) -> BalanceStep.Action {
        .transferLeader(GroupID(group), to: NodeID(node))
    }

    private func move(_ shard: UInt32, to group: UInt32) -> BalanceStep.Action {
        .moveShard(ShardID(shard), to: .group(GroupID(group)))
    }

    /// After it has watched the bench for 31 s, with a `split.sustain` of 30 s.
    private func rateGoal(_ bench: inout Bench, limit: Int) -> GroupRateGoal {
        bench.snapshot.policy.groupRateMax = limit
        bench.snapshot.policy.reliefSustain = .seconds(30)
        var goal = GroupRateGoal()
        for second in 0...30 as ClosedRange<UInt64> {
            #expect(goal.hotGroups(in: bench.layout).isEmpty)
            goal.observe(bench.layout, now: .origin + .seconds(second))
        }
        return goal
    }

    @Test(arguments: [([10, 10, 10, 10], [3, 3, 3, 3]), ([0, 10, 10, 10], [0, 4, 4, 4])])
    func replicasFollowWeights(weights: [Int], expected: [Int]) {
        var bench = Bench(nodes: 4, groups: [[1, 2, 3], [2, 3, 1], [3, 1, 2], [1, 2, 3]])
        for node in 0..<4 { bench.snapshot.nodes[node].replicaWeight = weights[node] }
        let (steps, layout) = bench.pursue(ReplicaCountGoal())
        #expect(layout.nodes.map(\.groups.count) == expected && steps == expected[3])
        #expect(layout.groups.allSatisfy { $0.members.contains($0.leader ?? -1) })
    }

    @Test func heldGroupsDoNotHideOneThatCanMove() {
        let bench = Bench(nodes: 4, groups: Array(repeating: [1, 2, 3], count: 40))
        var offered: [GroupID] = []
        Planner(bench.layout, goals: [ReplicaCountGoal()]).search(
            .replicaCount, in: bench, hold: { $0.group == GroupID(40) ? nil : .held },
            offer: { step in
                offered.append(step.group)
                return .stop
            })
        #expect(offered == [GroupID(40)])
    }

    @Test func replicasKeepTheirZonesApart() {
        var bench = Bench(nodes: 4, groups: [[1, 2, 3], [2, 3, 1], [3, 1, 2], [1, 2, 3]])
        bench.snapshot.nodes[3].zone = 3
        #expect(bench.pursue(ReplicaCountGoal()).layout.nodes.map(\.groups.count) == [4, 4, 2, 2])
    }

    @Test func leadersAreSpreadInTheFewestSteps() {
        let bench = Bench(nodes: 3, groups: Array(repeating: [1, 2, 3], count: 7))
        let (steps, layout) = bench.pursue(LeaderCountGoal())
        #expect(layout.nodes.map(\.facts.leaders) == [3, 2, 2] && steps == 4)
    }

    @Test func theShardThatEvensOutBytesBestGoesFirst() {
        var bench = Bench(nodes: 3, groups: [[1, 2, 3], [2, 3, 1]])
        bench.snapshot.policy.splitBytes = 80
        bench.fill(1, with: [(0, 9), (0, 20), (0, 45), (0, 26)])
        #expect(bench.offers(GroupBytesGoal()) == [], "a group that is not counted is not empty")
        bench.fill(2, with: [(0, 10)])
        #expect(
            bench.offers(GroupBytesGoal()) == [move(12, to: 2), move(13, to: 2), move(11, to: 2)])
        bench.obstacles[GroupID(2)] = "it is being formed"
        let impasses = GroupBytesGoal().search(in: bench.layout, bench) { _ in .stop }
        #expect(impasses.map(\.obstacle) == ["it is being formed"])
    }

    @Test func aHotGroupFillsAnIdleOneBeforeANewOne() {
        var bench = Bench(nodes: 3, groups: [[1, 2, 3], [2, 3, 1]])
        bench.fill(1, with: [(3_000, 0)])
        bench.fill(2, with: [(100, 0)])
        bench.spareNode = NodeID(9)
        let targets: [BalanceStep.Destination] = [
            .group(GroupID(2)), .newGroup(members: [], leader: NodeID(3)),
            .newGroup(members: [], leader: .none),
        ]
        let goal = rateGoal(&bench, limit: 2_000)
        #expect(
            bench.offers(goal)
                == targets.map { .splitAndMove(ShardID(10), at: [], side: .upper, to: $0) })
    }

    @Test func aFewRequestsDoNotDecideBetweenReceivingGroups() {
        var bench = Bench(nodes: 3, groups: [[1, 2, 3], [1, 2, 3], [2, 3, 1]])
        bench.fill(1, with: [(3_000, 0)])
        bench.fill(2, with: [(199, 0)])
        bench.fill(3, with: [(201, 0)])
        let goal = rateGoal(&bench, limit: 2_000)
        #expect(
            bench.offers(goal).first
                == .splitAndMove(ShardID(10), at: [], side: .upper, to: .group(GroupID(3))))
    }

    @Test func countsMayNotUnbalanceTheCost() {
        var bench = Bench(
            nodes: 3, groups: [[1, 2, 3], [1, 2, 3], [1, 2, 3], [2, 3, 1], [3, 1, 2]])
        for group in [1, 4, 5] { bench.fill(group, with: [(1_000, 0)]) }
        #expect(bench.offers(LeaderCountGoal()).first == transfer(1, to: 2))
        #expect(
            bench.offers(CostGoal(), LeaderCountGoal())
                == [transfer(2, to: 2), transfer(2, to: 3), transfer(3, to: 2), transfer(3, to: 3)])
    }

    @Test(arguments: [false, true])
    func aGroupBelowTheSizeOfAShardIsEvenedOutOnlyOnRequest(isRequested: Bool) {
        var bench = Bench(nodes: 3, groups: [[1, 2, 3], [2, 3, 1]])
        (bench.snapshot.policy.splitBytes, bench.snapshot.policy.isRebalancing) = (80, isRequested)
        bench.fill(1, with: [(0, 30), (0, 40)])
        bench.fill(2, with: [(0, 1)])
        #expect(bench.offers(GroupBytesGoal()).isEmpty == !isRequested)
    }

    @Test(arguments: [false, true])
    func aSmallGroupBesideEqualOnesIsFilledOnlyOnRequest(isRequested: Bool) {
        var bench = Bench(nodes: 3, groups: Array(repeating: [1, 2, 3], count: 4))
        (bench.snapshot.policy.splitBytes, bench.snapshot.policy.isRebalancing) = (80, isRequested)
        for group in 1...3 { bench.fill(group, with: [(0, 45), (0, 45)]) }
        bench.fill(4, with: [(0, 1)])
        #expect(bench.offers(GroupBytesGoal()).isEmpty == !isRequested)
        for group: UInt32 in 2...3 { bench.obstacles[GroupID(group)] = "a node has restarted" }
        #expect(bench.offers(GroupBytesGoal()).isEmpty == !isRequested)
    }

    @Test func theSmallestReplicaEvensOutCounts() {
        var bench = Bench(nodes: 4, groups: [[1, 2, 3], [1, 2, 3]])
        for node in 0..<4 {
            bench.snapshot.nodes[node].replicaWeight = 10
            bench.snapshot.nodes[node].takesReplicas = true
        }
        bench.snapshot.groups[0].bytes = 50 << 30
        #expect(
            bench.offers(ReplicaCountGoal()).first
                == .moveReplica(GroupID(2), from: NodeID(1), to: NodeID(4)))
    }

    @Test func bytesMayNotPushAGroupAboveTheRate() {
        var bench = Bench(nodes: 3, groups: [[1, 2, 3], [2, 3, 1]])
        bench.snapshot.policy.splitBytes = 80
        bench.fill(1, with: [(600, 50), (400, 30), (900, 20)])
        bench.fill(2, with: [(1_500, 0)])
        let goal = rateGoal(&bench, limit: 2_000)
        #expect(bench.offers(GroupBytesGoal()).count == 3)
        #expect(bench.offers(goal, GroupBytesGoal()) == [move(11, to: 2)])
    }

    @Test func costLeavesTheShardsOfAHotGroupToTheRate() {
        var bench = Bench(nodes: 3, groups: [[1, 2, 3], [2, 3, 1]])
        bench.fill(1, with: [(1_500, 0), (1_500, 0)])
        let goal = rateGoal(&bench, limit: 2_000)
        #expect(bench.offers(CostGoal()).count == 1)
        #expect(bench.offers(goal, CostGoal()) == [])
    }

    @Test func costObjectsToAMergeOnlyWhileItActsOrTheReceiverIsOverloaded() {
        var bench = Bench(nodes: 3, groups: [[1, 2, 3], [2, 3, 1], [3, 1, 2]])
        for group in 1...3 { bench.fill(group, with: [(1_000, 0)]) }
        let load = Load(leader: 500, follower: 0, requests: 50)
        let merge = LayoutChange.merge(load, from: GroupID(1), to: GroupID(2))
        let goals = [
            CostGoal(), CostGoal(overloaded: [NodeID(1)]), CostGoal(overloaded: [NodeID(2)]),
            CostGoal(isTakingSteps: true),
        ]
        #expect(
            goals.map { $0.objection(to: merge, in: bench.layout) != nil } == [
                false, false, true, true,
            ])
    }
}
