// Bytes are spread over the nodes, together with the goals for replica counts and group sizes.

import KVBase
import Testing

@testable import BalanceCore

/// A cluster without load, which carries out every step at once. Shards can be split at their quartiles.
private struct DataModel: GoalSource {
    var snapshot: LoadSnapshot
    /// By shard ID, minus one.
    var all: [(group: Int, bytes: Int)]
    var isSplittable = true
    var obstacles: [GroupID: String] = [:]
    private(set) var steps: [GoalStep] = []
    private(set) var impasses: [Impasse] = []
    private(set) var copiedBytes = 0
    /// An operator's rebalance does not move a shard again to even out group sizes.
    private var moved: Set<Int> = []

    init(nodes: Int, groups: [[Int]], shards: [(group: Int, bytes: Int)], isRequested: Bool) {
        snapshot = LoadSnapshot(
            nodes: (1...nodes).map {
                .init(id: NodeID(UInt32($0)), weight: 10, zone: $0, host: $0)
            },
            groups: [], policy: BalancePolicy(busyCPU: 500, budget: .max))
        snapshot.policy.splitBytes = 64 << 30
        (snapshot.policy.isRequested, snapshot.policy.isRebalancing) = (isRequested, isRequested)
        all = shards
        for members in groups { form(members.map { NodeID(UInt32($0)) }) }
    }

    var layout: Layout {
        var snapshot = snapshot
        for group in snapshot.groups.indices {
            let own = all.filter { $0.group == group }
            snapshot.groups[group].bytes = own.reduce(0) { $0 + $1.bytes }
            snapshot.groups[group].shardBytes = snapshot.groups[group].bytes
            snapshot.groups[group].shardCount = own.count
        }
        return Layout(snapshot, LoadEstimates())
    }

    var held: [Int] { DataShares(layout).bytes }

    /// Takes steps until there are none, and returns false if they do not end.
    mutating func settle() -> Bool {
        let goals: [any Goal] = [ReplicaCountGoal(), NodeBytesGoal(), GroupBytesGoal()]
        while steps.count < 300 {
            let planner = Planner(layout, goals: goals)
            var next: GoalStep?
            for goal in goals where next == nil {
                let found = planner.search(goal.name, in: self) {
                    next = $0
                    return .stop
                }
                if goal.name == .nodeBytes { impasses = found }
            }
            guard let next else { return true }
            carryOut(next)
        }
        return false
    }

    private mutating func carryOut(_ step: GoalStep) {
        steps.append(step)
        if case .moveReplica(let id, let from, let to) = step.action {
            let group = Int(id.rawValue) - 1
            copiedBytes += layout.groups[group].dataBytes
            let members = snapshot.groups[group].members.map { $0 == from ? to : $0 }
            snapshot.groups[group].members = members
            snapshot.groups[group].leader = members[0]
        }
        guard let id = step.action.shard, let destination = step.action.destination else { return }
        var target = snapshot.groups.count
        switch destination {
        case .group(let id): target = Int(id.rawValue) - 1
        case .newGroup(let members, _): form(members)
        }
        copiedBytes += 3 * step.bytes
        if case .moveShard = step.action {
            all[Int(id.rawValue) - 1].group = target
            moved.insert(Int(id.rawValue))
        } else {
            all[Int(id.rawValue) - 1].bytes -= step.bytes
            all.append((target, step.bytes))
            moved.insert(all.count)
        }
    }

    private mutating func form(_ members: [NodeID]) {
        let id = GroupID(UInt32(snapshot.groups.count + 1))
        snapshot.groups.append(
            .init(id: id, kind: 0, members: members, leader: members[0], bytes: 0, load: .zero))
    }

    func sizedShards(in group: GroupID) -> [LoadedShard] {
        all.indices.filter { all[$0].group == Int(group.rawValue) - 1 }.map {
            LoadedShard(
                id: ShardID(UInt32($0 + 1)), epoch: Epoch(1), load: .zero, bytes: all[$0].bytes)
        }
    }

    func sizeCuts(of shard: ShardID) -> [KeyProfile.Cut] {
        (isSplittable ? [250, 500, 750] : []).map {
            KeyProfile.Cut(key: [UInt8($0 / 250)], loadBelow: $0, bytesBelow: $0)
        }
    }

    func shards(in group: GroupID) -> [LoadedShard] { [] }
    func keys(of shard: ShardID) -> KeyProfile { KeyProfile() }
    func obstacle(in group: GroupID, to goal: GoalName) -> String? { obstacles[group] }
    func mayMove(_ shard: ShardID, for goal: GoalName) -> Bool {
        goal == .nodeBytes || !snapshot.policy.isRequested || !moved.contains(Int(shard.rawValue))
    }
    func division(of shard: ShardID) -> ShardDivision { ShardDivision() }
    func takesRelief(_ group: GroupID) -> Bool { true }
    func spare() -> NodeID? { nil }
    func describe(_ subject: TextSubject) -> String { "\(subject)" }
}

@Suite struct NodeBytesTests {
    /// One shard and an empty group on the first three nodes.
    private func grown(to nodes: Int, bytes: Int, isRequested: Bool = true) -> DataModel {
        DataModel(
            nodes: nodes, groups: [[1, 2, 3], [2, 3, 1]], shards: [(0, bytes)],
            isRequested: isRequested)
    }

    @Test func twiceTheNodesTakeHalfOfTheOnlyShard() {
        var model = grown(to: 6, bytes: 96 << 20)
        let isSettled = model.settle()
        #expect(isSettled && model.held == Array(repeating: 48 << 20, count: 6))
        #expect(model.all.count == 2 && model.snapshot.groups.count == 2)
    }

    @Test(arguments: [4, 5, 7, 9, 12]) func aRequestFillsAnyNumberOfNodes(nodes: Int) {
        var model = grown(to: nodes, bytes: 40 << 30)
        let isSettled = model.settle()
        let share = (120 << 30) / nodes
        #expect(isSettled)
        #expect(model.held.allSatisfy { abs($0 - share) <= share / 5 }, "\(model.held)")
        #expect(model.copiedBytes <= 2 * (120 << 30))
    }

    @Test(arguments: [(8 << 20, true), (10 << 30, false)])
    func littleDataStaysTogether(bytes: Int, isRequested: Bool) {
        var model = grown(to: 6, bytes: bytes, isRequested: isRequested)
        let isSettled = model.settle()
        #expect(isSettled && model.all.count == 1 && model.impasses.isEmpty)
    }

    @Test(arguments: [(60, 0, true), (60, 18, true), (60, 22, false)])
    func theRuleFillsOnlyNodesBelowHalfOfTheirShare(full: Int, other: Int, moves: Bool) {
        var model = DataModel(
            nodes: 6, groups: [[1, 2, 3], [4, 5, 6]], shards: [(0, full << 30), (1, other << 30)],
            isRequested: false)
        let isSettled = model.settle()
        #expect(isSettled && model.steps.count == (moves ? 1 : 0))
    }

    @Test func aNewNodeGetsFullReplicasRatherThanEmptyOnes() {
        var model = DataModel(
            nodes: 4, groups: Array(repeating: [1, 2, 3], count: 8),
            shards: (0..<4).map { ($0, 20 << 30) }, isRequested: false)
        let isSettled = model.settle()
        #expect(isSettled && model.held[3] >= 30 << 30)
        #expect(model.steps.allSatisfy { $0.goal == .replicaCount })
    }

    @Test(arguments: [(1 << 30, false, 5), (1 << 30, true, 9), (1 << 20, false, 9)])
    func largeReplicasMoveByThemselvesOnlyToANodeThatLacksData(
        bytes: Int, isRequested: Bool, replicas: Int
    ) {
        var model = DataModel(
            nodes: 4, groups: Array(repeating: [1, 2, 3], count: 12),
            shards: (0..<12).map { ($0, bytes) }, isRequested: isRequested)
        let isSettled = model.settle()
        #expect(isSettled && model.held[3] == replicas * bytes)
    }

    @Test func noShardMovesToANodeThatReplicasCanFill() {
        let model = DataModel(
            nodes: 4, groups: Array(repeating: [1, 2, 3], count: 3) + [[1, 2, 4]],
            shards: [(0, 40 << 30), (1, 40 << 30), (2, 20 << 30), (2, 20 << 30)],
            isRequested: false)
        #expect(DataShares(model.layout).isShort(3))
        _ = NodeBytesGoal().search(in: model.layout, model) {
            Issue.record("\($0.action)")
            return .stop
        }
    }

    @Test(arguments: [(1, true), (3, false)])
    func aGroupStandsOutOnlyWithMostOfItsNodesData(fullGroups: Int, moves: Bool) {
        var model = DataModel(
            nodes: 3, groups: Array(repeating: [1, 2, 3], count: 8),
            shards: (0..<2 * fullGroups).map { ($0 / 2, 40 << 30) }, isRequested: false)
        let isSettled = model.settle()
        #expect(isSettled && model.steps.isEmpty != moves)
    }

    @Test func aShardThatMustStayWholeIsAnImpasse() {
        var model = grown(to: 6, bytes: 1 << 30)
        model.isSplittable = false
        let isSettled = model.settle()
        #expect(isSettled && model.all.count == 1 && !model.impasses.isEmpty)
    }

    @Test func noGroupIsFormedWhileAnExistingOneHasToWait() {
        var model = DataModel(
            nodes: 9, groups: [[1, 2, 3], [4, 5, 6], [7, 8, 9]], shards: [(0, 1 << 30)],
            isRequested: true)
        model.obstacles = [GroupID(2): "it is electing", GroupID(3): "it is electing"]
        let isSettled = model.settle()
        #expect(isSettled && model.steps.isEmpty)
        #expect(model.impasses.first?.obstacle == "it is electing")
    }

    @Test func dataDoesNotMoveIntoFewerZones() {
        var model = DataModel(
            nodes: 6, groups: [[1, 2, 3], [4, 5, 6]], shards: [(0, 1 << 30)], isRequested: true)
        for node in 3..<6 { model.snapshot.nodes[node].zone = 4 }
        let isSettled = model.settle()
        let layout = model.layout
        #expect(isSettled && model.held[3...].contains { $0 > 0 })
        #expect(
            layout.groups.allSatisfy { $0.dataBytes == 0 || layout.overlap(among: $0.members) == 0 }
        )
    }

    @Test func aNewGroupMayNotUnbalanceTheLoad() {
        var snapshot = grown(to: 6, bytes: 0).snapshot
        snapshot.groups[0].load = Load(leader: 90_000, follower: 0, requests: 9_000)
        snapshot.groups[1].load = snapshot.groups[0].load
        var estimates = LoadEstimates()
        estimates.observe(snapshot.groups, except: [], now: .origin)
        func isAllowed(leader: UInt32) -> Bool {
            let change = LayoutChange.newGroup(
                Load(leader: 45_000, follower: 0, requests: 4_500), from: GroupID(1),
                members: [NodeID(2), NodeID(4), NodeID(5)], leader: NodeID(leader))
            return CostGoal().objection(to: change, in: Layout(snapshot, estimates)) == nil
        }
        #expect(isAllowed(leader: 4) && !isAllowed(leader: 2))
    }

    @Test(arguments: 1...60 as ClosedRange<UInt64>, [false, true])
    func drawnClustersComeToRest(seed: UInt64, isRequested: Bool) {
        var draw = SeededRandom(seed: seed)
        let old = Int.random(in: 3...8, using: &draw)
        let groups = (0..<Int.random(in: 1...8, using: &draw)).map { _ in
            Array((1...old).shuffled(using: &draw).prefix(3))
        }
        let shards = (0..<Int.random(in: 1...20, using: &draw)).map { _ in
            (
                group: Int.random(in: groups.indices, using: &draw),
                bytes: Int.random(in: 1...64, using: &draw) << 30
            )
        }
        var model = DataModel(
            nodes: old + Int.random(in: 1...6, using: &draw), groups: groups, shards: shards,
            isRequested: isRequested)
        for node in model.snapshot.nodes.indices where seed % 3 == 0 {
            model.snapshot.nodes[node].replicaWeight = Int.random(in: 8...16, using: &draw)
        }
        let total = model.held.reduce(0, +)
        let isSettled = model.settle()
        let shares = DataShares(model.layout)
        #expect(isSettled && model.copiedBytes <= 2 * total, "\(model.copiedBytes * 100 / total) %")
        for node in shares.bytes.indices {
            let allowed = (isRequested ? 3 : 1) * shares.tolerance(node)
            #expect(-shares.excess(node) <= allowed, "\(model.held.map { $0 >> 30 })")
        }
    }
}
