// Just enough of a cluster to close the balancer's loop: reports that lag and scatter, sampled cuts, and
// steps that take time. The scoreboard does the same with the real controller.

import KVBase

@testable import BalanceCore

/// Requests spread evenly over some keys.
struct Traffic {
    var keys = 0..<ModelCluster.keys
    var rate: Double
    var writing = 0.05
    var readCost = 10.0

    var cost: Double { readCost * (1 - writing) + 25 * writing }

    func rate(in range: Range<Int>) -> Double {
        rate * Double(keys.clamped(to: range).count) / Double(keys.count)
    }
}

final class ModelCluster: GoalSource {
    static let keys = 1_000_000
    static let bytes = keys * 100

    /// Leader cost, follower cost, requests.
    private typealias Counts = SIMD3<Double>

    private struct Shard {
        var id: ShardID
        var keys: Range<Int>
        var group: Int
        var epoch = Epoch(1)
        /// One entry per second.
        var counts = [Counts](repeating: .zero, count: 10)
        var hasMoved = false

        var reported: Counts { counts.reduce(.zero, +) / Double(counts.count) }
        var bytes: Int { keys.clamped(to: 0..<ModelCluster.keys).count * 100 }
    }

    var snapshot: LoadSnapshot
    var balancer = Balancer(firstCheckID: 100)
    /// By the second.
    var traffic: (Int) -> [Traffic] = { _ in [] }
    /// How long groups stay busy after a shard has changed hands.
    var copySeconds = 0
    var splitObstacle: Obstacle?
    /// In seconds.
    var hidesHotKeysUntil = 0
    var refuses: (BalanceStep) -> Bool = { _ in false }
    /// Accepted, but without effect.
    var loses: (BalanceStep) -> Bool = { _ in false }
    var hangs: (BalanceStep) -> Bool = { _ in false }
    /// If set, nodes report their CPU time, which includes so many microseconds per second for no group.
    var unattributedCost: ((_ node: Int) -> Double)?
    private(set) var second = 0
    private(set) var steps: [(at: Int, step: BalanceStep)] = []
    private(set) var checks: [(at: Int, check: DecisionCheck)] = []
    private(set) var futileRounds = 0
    private(set) var movedBytes = 0
    private(set) var shardQueries = 0
    /// Steps that were issued for a busy group.
    private(set) var conflicts = 0
    private var all: [Shard]
    private var running: [(end: Int, step: BalanceStep, groups: [Int])] = []
    private var generator: SeededRandom

    /// The first member of a group leads. Equal shards are dealt out to the first `loaded` groups. A node is busy from 2 %
    /// of a core, so that small loads suffice.
    init(
        nodes: Int, groups: [[UInt32]] = [[1, 2, 3], [2, 3, 1]], shards: Int = 1, loaded: Int = 1,
        seed: UInt64 = 1
    ) {
        snapshot = LoadSnapshot(
            nodes: (1...nodes).map {
                .init(id: NodeID(UInt32($0)), weight: 10, zone: $0, host: $0)
            },
            groups: [], policy: BalancePolicy(busyCPU: 20, budget: 1 << 40))
        all = (0..<shards).map {
            let end = $0 == shards - 1 ? Int(UInt32.max) : Self.keys * ($0 + 1) / shards
            return Shard(
                id: ShardID(UInt32($0 + 1)), keys: Self.keys * $0 / shards..<end, group: $0 % loaded
            )
        }
        generator = SeededRandom(seed: seed)
        for members in groups { form(members.map { NodeID($0) }, leader: NodeID(members[0])) }
    }

    var now: Instant { .origin + .seconds(UInt64(1_000 + second)) }
    var loadedGroups: Int { Set(all.map(\.group)).count }
    var obstacle: Obstacle? { balancer.overloads.first?.obstacle }

    /// The true cost of each node.
    var costs: [Double] {
        var costs = snapshot.nodes.map { _ in 0.0 }
        for shard in all {
            let (group, counts) = (snapshot.groups[shard.group], counts(in: shard.keys, noise: 0))
            for node in group.members {
                costs[Int(node.rawValue) - 1] += node == group.leader ? counts.x : counts.y
            }
        }
        return costs
    }

    /// The true cost per weight of each node, against the mean.
    var levels: [Double] {
        let costs = costs
        let mean = costs.reduce(0, +) / Double(snapshot.nodes.reduce(0) { $0 + $1.weight })
        return zip(costs, snapshot.nodes).map { $0 / Double($1.weight) / mean }
    }

    var imbalance: Double { levels.max()! }

    func run(_ seconds: Int, _ steady: Traffic...) {
        if !steady.isEmpty { traffic = { _ in steady } }
        for _ in 0..<seconds {
            second += 1
            for (end, step, groups) in running {
                if end == second { finish(step, groups) }
                guard end == second - (groups.count > 1 ? copySeconds : 0) else { continue }
                for group in groups { snapshot.groups[group].isBusy = false }
            }
            running.removeAll { $0.end <= second - copySeconds }
            report()
            balancer.observe(snapshot, shards: self, now: now)
            let output = balancer.advance(snapshot, shards: self, now: now)
            checks += output.results.map { (second, $0.check) }
            futileRounds += output.results.count(where: \.wasFutile)
            for step in output.steps { start(step) }
        }
    }

    /// Gives nodes the default threshold, and lets them report their use of `limit` thousandths of a core.
    func measureCPU(limit: Int = 1_000) {
        snapshot.policy.busyCPU = 500
        unattributedCost = { _ in 0 }
        for node in snapshot.nodes.indices { snapshot.nodes[node].cpuLimit = limit }
    }

    /// Only while no step runs.
    func skip(_ seconds: Int) { second += seconds }

    /// What an operator's rebalance would do for the cost goal.
    func preview() -> [GoalStep] {
        var steps: [GoalStep] = []
        balancer.planner(onRequest: snapshot).search(.cost, in: self) {
            steps.append($0)
            return .skip
        }
        return steps
    }

    // MARK: Questions of the other goals, which are not pursued here

    func obstacle(in group: GroupID, to goal: GoalName) -> String? { nil }
    func mayMove(_ shard: ShardID, for goal: GoalName) -> Bool { false }
    func sizedShards(in group: GroupID) -> [LoadedShard] { [] }
    func division(of shard: ShardID) -> ShardDivision { ShardDivision() }
    func sizeCuts(of shard: ShardID) -> [KeyProfile.Cut] { [] }
    func takesRelief(_ group: GroupID) -> Bool { false }
    func spare() -> NodeID? { nil }
    func describe(_ subject: TextSubject) -> String { "" }

    // MARK: Reports

    func shards(in group: GroupID) -> [LoadedShard] {
        shardQueries += 1
        let loaded = all.filter { $0.group == Int(group.rawValue) - 1 }.map { shard in
            var loaded = LoadedShard(
                id: shard.id, epoch: shard.epoch, load: Self.load(shard.reported),
                bytes: shard.bytes)
            loaded.splitObstacle = splitObstacle
            if shard.hasMoved { loaded.moveObstacle = .held(shard.id) }
            return loaded
        }
        return Array(loaded.sorted { $0.load.leader > $1.load.leader }.prefix(64))
    }

    func keys(of id: ShardID) -> KeyProfile {
        let shard = all[Int(id.rawValue) - 1]
        let streams = (max(1, second - 9)...second).flatMap(traffic).filter {
            $0.rate(in: shard.keys) > 0
        }
        guard !streams.isEmpty else { return KeyProfile() }
        let weights = streams.map { $0.rate(in: shard.keys) * $0.cost }
        let total = weights.reduce(0, +)
        var draw = SeededRandom(
            seed: UInt64(shard.keys.count + shard.keys.lowerBound * 31 + second / 10))
        let samples = (0..<192).map { _ in
            var (left, index) = (Double.random(in: 0..<total, using: &draw), 0)
            while index < weights.count - 1, left >= weights[index] {
                (left, index) = (left - weights[index], index + 1)
            }
            return Int.random(in: streams[index].keys.clamped(to: shard.keys), using: &draw)
        }.sorted()
        var marks = stride(from: 12, to: 192, by: 12).map { samples[$0] } + [samples[191]]
        let hottest = marks.map { key in (samples.count { $0 == key } * 1_000 / 192, key) }.max(
            by: <)!
        if hottest.0 >= 100 { marks.append(hottest.1 + 1) }
        let cuts = Set(marks).sorted().filter {
            $0 > shard.keys.lowerBound && $0 < shard.keys.upperBound
        }.map { key in
            KeyProfile.Cut(
                key: withUnsafeBytes(of: UInt32(key).bigEndian, Array.init),
                loadBelow: samples.count { $0 < key } * 1_000 / 192,
                bytesBelow: min(
                    1_000, (key - shard.keys.lowerBound) * 100_000 / max(1, shard.bytes)))
        }
        let isNamed = hottest.0 >= 100 && second >= hidesHotKeysUntil
        return KeyProfile(cuts: cuts, hotKeyShare: isNamed ? hottest.0 : 0)
    }

    private static func load(_ counts: Counts) -> Load {
        Load(leader: Int(counts.x), follower: Int(counts.y), requests: Int(counts.z))
    }

    /// `noise` is in standard deviations.
    private func counts(in keys: Range<Int>, noise: Double) -> Counts {
        traffic(second).reduce(.zero) { sum, stream in
            let rate = stream.rate(in: keys)
            return sum + Counts(stream.cost, 15 * stream.writing, 1)
                * max(0, rate + noise * rate.squareRoot())
        }
    }

    private func report() {
        var sums = snapshot.groups.map { _ in (counts: Counts.zero, bytes: 0) }
        for index in all.indices {
            let noise = Double.random(in: -1.73...1.73, using: &generator)
            all[index].counts =
                all[index].counts.suffix(9) + [counts(in: all[index].keys, noise: noise)]
            sums[all[index].group].counts += all[index].reported
            sums[all[index].group].bytes += all[index].bytes
        }
        for (index, sum) in sums.enumerated() {
            snapshot.groups[index].load = Self.load(sum.counts)
            snapshot.groups[index].bytes = sum.bytes
        }
        guard let unattributedCost else { return }
        for (node, cost) in costs.enumerated() {
            snapshot.nodes[node].cpu =
                Int(cost + unattributedCost(node)) / snapshot.nodes[node].cpuLimit
        }
    }

    // MARK: Steps

    private func form(_ members: [NodeID], leader: NodeID) {
        let id = GroupID(UInt32(snapshot.groups.count + 1))
        snapshot.groups.append(
            .init(id: id, kind: 0, members: members, leader: leader, bytes: 0, load: nil))
    }

    private func start(_ step: BalanceStep) {
        steps.append((second, step))
        if refuses(step) { return balancer.refused(step, reason: "no room", now: now) }
        guard (step.isRelief ? snapshot.policy.relief : snapshot.policy.rebalance) == .auto else {
            return
        }
        var groups = [Int(step.group.rawValue) - 1]
        switch step.action {
        case .moveShard(_, .group(let id)), .splitAndMove(_, _, _, .group(let id)):
            groups.append(Int(id.rawValue) - 1)
        case .moveShard(_, .newGroup(let members, let leader)),
            .splitAndMove(_, _, _, .newGroup(let members, let leader)):
            groups.append(snapshot.groups.count)
            form(members, leader: leader)
            let source = snapshot.groups[groups[0]]
            snapshot.groups[groups[1]].kind = source.kind
            if Set(members) == Set(source.members) {
                snapshot.groups[groups[1]].diskSet = source.diskSet
            }
        default: break
        }
        for group in groups {
            if snapshot.groups[group].isBusy { conflicts += 1 }
            snapshot.groups[group].isBusy = true
        }
        running.append((hangs(step) ? .max : second + groups.count, step, groups))
    }

    private func finish(_ step: BalanceStep, _ groups: [Int]) {
        guard !loses(step) else { return }
        switch step.action {
        case .transferLeader(_, let node): elect(node, in: groups[0])
        case .moveReplica(_, let from, let to):
            let group = snapshot.groups[groups[0]]
            let members = group.members.filter { $0 != from } + [to]
            snapshot.groups[groups[0]].members = members
            if group.leader == from { elect(members[0], in: groups[0]) }
            snapshot.groups[groups[0]].diskSet = nil
            movedBytes += group.bytes
        case .moveShard(let id, _): move(Int(id.rawValue) - 1, to: groups[1])
        case .split(let id, let key): split(id, at: key)
        case .splitAndMove(let id, let key, let side, _):
            split(id, at: key)
            move(side == .lower ? Int(id.rawValue) - 1 : all.count - 1, to: groups[1])
        }
    }

    /// A new leader counts from zero.
    private func elect(_ node: NodeID, in group: Int) {
        snapshot.groups[group].leader = node
        for index in all.indices where all[index].group == group {
            all[index].counts = .init(repeating: .zero, count: 10)
        }
    }

    private func move(_ index: Int, to group: Int) {
        (all[index].group, all[index].counts, all[index].hasMoved) = (group, [], true)
        movedBytes += all[index].bytes
    }

    /// The counts are divided by the samples, so they are off for a while.
    private func split(_ id: ShardID, at bytes: Bytes) {
        let (index, key) = (Int(id.rawValue) - 1, bytes.reduce(0) { $0 << 8 | Int($1) })
        let below =
            Double(keys(of: id).cuts.last { compareBytes($0.key, bytes) <= 0 }?.loadBelow ?? 0)
            / 1_000
        var (lower, upper) = (all[index], all[index])
        (lower.keys, upper.keys) = (lower.keys.lowerBound..<key, key..<upper.keys.upperBound)
        (lower.counts, upper.counts) = (
            lower.counts.map { $0 * below }, upper.counts.map { $0 * (1 - below) }
        )
        (lower.epoch, upper.id) = (lower.epoch.next(), ShardID(UInt32(all.count + 1)))
        all[index] = lower
        all.append(upper)
    }
}
