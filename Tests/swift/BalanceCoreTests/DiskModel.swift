// Disks that fill, and a controller that carries out the planner's replica moves at 64 MiB/s.

import KVBase

@testable import BalanceCore

struct DiskModel: GoalSource {
    static let gibibyte = 1 << 30

    /// One per node. Nodes and groups are numbered from 1.
    struct Disk {
        var total = 1_000 * gibibyte
        var foreign = 0
        /// Space that the engine has not returned.
        var garbage = 0
        var zone: Int?
        var isSpare = false
    }

    struct Group {
        var members: [Int]
        var bytes = 0
        var bytesPerSecond = 0
    }

    var disks: [Disk]
    var groups: [Group]
    /// The space on disk per byte of records, in percent.
    var amplification = 100
    var keepsGarbage = false
    private(set) var balancer = Balancer(firstCheckID: 1)
    private(set) var moves: [(group: Int, from: Int, to: Int, goal: GoalName)] = []
    private(set) var movedBytes = 0
    /// The least free space that any disk has had, in thousandths.
    private(set) var leastFree = 1_000
    private var copies: [(group: Int, from: Int, to: Int, done: Int)] = []
    private var now = Instant.origin

    init(disks: [Disk], groups: [Group]) { (self.disks, self.groups) = (disks, groups) }

    func data(on node: Int) -> Int {
        let records =
            groups.filter { $0.members.contains(node) }.reduce(0) { $0 + $1.bytes }
            + copies.filter { $0.to == node }.reduce(0) { $0 + $1.done }
        return records / 100 * amplification + disks[node - 1].garbage
    }

    func percentUsed(on node: Int) -> Int {
        (data(on: node) + disks[node - 1].foreign) * 100 / disks[node - 1].total
    }

    mutating func failOver() { balancer = Balancer(firstCheckID: 1) }

    /// `change` is called before each step.
    mutating func run(seconds: Int, step: Int = 30, change: (inout DiskModel) -> Void = { _ in }) {
        for _ in 0..<seconds / step {
            change(&self)
            now = now + .seconds(UInt64(step))
            for index in groups.indices {
                groups[index].bytes += groups[index].bytesPerSecond * step
            }
            copy(bytes: step * (64 << 20))
            let report = report
            for disk in report.disks {
                leastFree = min(leastFree, disk.freeBytes * 1_000 / disk.totalBytes)
            }
            balancer.observe(report, now: now)
            if !pursue(.space), copies.isEmpty { _ = pursue(.replicaCount) }
        }
    }

    /// What a goal offers now.
    func offers(_ goal: GoalName) -> [GoalStep] {
        var steps: [GoalStep] = []
        balancer.planner(onRequest: snapshot).search(goal, in: self) {
            steps.append($0)
            return .skip
        }
        return steps
    }

    private mutating func pursue(_ goal: GoalName) -> Bool {
        var taken: (group: Int, from: Int, to: Int)?
        balancer.planner(onRequest: snapshot).search(goal, in: self) { step in
            guard case .moveReplica(let id, let from, let to) = step.action else { return .skip }
            guard step.isUrgent || copies.isEmpty,
                !copies.contains(where: { $0.group == id.rawValue })
            else { return .held }
            taken = (Int(id.rawValue), Int(from.rawValue), Int(to.rawValue))
            return .stop
        }
        guard let (group, from, to) = taken else { return false }
        moves.append((group, from, to, goal))
        copies.append((group, from, to, 0))
        disks[to - 1].isSpare = false
        return true
    }

    private mutating func copy(bytes: Int) {
        for index in copies.indices.reversed() {
            copies[index].done += bytes
            let (copy, size) = (copies[index], groups[copies[index].group - 1].bytes)
            guard copy.done >= size else { continue }
            copies.remove(at: index)
            groups[copy.group - 1].members.removeAll { $0 == copy.from }
            groups[copy.group - 1].members.append(copy.to)
            movedBytes += size
            if keepsGarbage { disks[copy.from - 1].garbage += size }
        }
    }

    private var report: SpaceReport {
        func id(_ node: Int) -> SpaceReport.DiskID { .init(node: NodeID(UInt32(node)), index: 0) }
        return SpaceReport(
            disks: zip(1..., disks).map { node, disk in
                var report = SpaceReport.Disk(
                    id: id(node), totalBytes: disk.total,
                    freeBytes: max(0, disk.total - disk.foreign - data(on: node)),
                    dataBytes: data(on: node))
                report.isSpare = disk.isSpare
                report.leaving = copies.filter { $0.from == node }.map { GroupID(UInt32($0.group)) }
                for copy in copies where copy.to == node {
                    report.isReceiving = true
                    report.awaitedBytes += groups[copy.group - 1].bytes - copy.done
                }
                return report
            },
            groups: zip(1..., groups).map { number, group in
                SpaceReport.Group(
                    id: GroupID(UInt32(number)), disks: group.members.map(id), bytes: group.bytes)
            }, sustain: .seconds(300))
    }

    var snapshot: LoadSnapshot {
        var policy = BalancePolicy(busyCPU: 500, budget: .max)
        policy.splitBytes = 64 << 30
        return LoadSnapshot(
            nodes: zip(1..., disks).filter { !$1.isSpare }.map { node, disk in
                LoadSnapshot.Node(
                    id: NodeID(UInt32(node)), weight: 10, zone: disk.zone ?? 100 + node, host: node)
            },
            groups: zip(1..., groups).map { number, group in
                let members = group.members.map { NodeID(UInt32($0)) }
                var facts = LoadSnapshot.Group(
                    id: GroupID(UInt32(number)), kind: 0, members: members, leader: members[0],
                    bytes: group.bytes, load: .zero)
                (facts.shardBytes, facts.shardCount) = (group.bytes, 4)
                return facts
            }, policy: policy)
    }

    /// Four equal shards, whose ids are ten times the group's, plus their position.
    func sizedShards(in group: GroupID) -> [LoadedShard] {
        (0..<4).map {
            LoadedShard(
                id: ShardID(10 * group.rawValue + $0), epoch: Epoch(1), load: .zero,
                bytes: groups[Int(group.rawValue) - 1].bytes / 4)
        }
    }

    func shards(in group: GroupID) -> [LoadedShard] { [] }
    func keys(of shard: ShardID) -> KeyProfile { KeyProfile() }
    func obstacle(in group: GroupID, to goal: GoalName) -> String? { nil }
    func mayMove(_ shard: ShardID, for goal: GoalName) -> Bool { true }
    func division(of shard: ShardID) -> ShardDivision { ShardDivision() }
    func sizeCuts(of shard: ShardID) -> [KeyProfile.Cut] { [] }
    func takesRelief(_ group: GroupID) -> Bool { true }
    func spare() -> NodeID? { nil }
    func describe(_ subject: TextSubject) -> String { "\(subject)" }
}
