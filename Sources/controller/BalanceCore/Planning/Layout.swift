import KVBase

/// A model of the nodes and groups, addressed by index, on which balancing steps can be tried out. A node's *level* is
/// its CPU cost scaled to the mean weight, so levels are comparable between nodes.
struct Layout: Sendable {
    struct Node: Sendable {
        var facts: LoadSnapshot.Node
        /// The node's capacity, in thousandths of the mean.
        var weight: Int
        var cost = 0
        var leaderCost = 0
        var leaderRequests = 0
        var cpu: CPUAverage?
        /// The CPU that the node uses or waits for, in thousandths of what it can get. Planned steps do not change it.
        var utilization = 0
        /// Whether the round must not copy data to relieve this node, because it has ample CPU or is in backoff.
        var isSpared = false
        /// The standard error of the node's estimated load level, in CPU microseconds per second.
        var error = 0
        var isBursty = false
        var groups: [Int] = []
    }

    struct Group: Sendable {
        var facts: LoadSnapshot.Group
        var load: Load
        var members: [Int]
        var leader: Int?
        /// Whether the group exists only in the plan.
        var isPlanned = false
        /// Whether the group is busy with an operation that the balancer did not start, and that may take any time.
        var isTaken = false
        var isBursty = false

        var id: GroupID { facts.id }
        /// The size of the group's shards, which is estimated until a leader has measured it.
        var dataBytes: Int { facts.shardBytes ?? facts.bytes }
        /// Requests per second, not smoothed; nil without a recent report of a leader.
        var reportedRate: Int? { leader == nil ? nil : facts.load?.requests }
        func cost(on node: Int) -> Int { node == leader ? load.leader : load.follower }
    }

    private(set) var policy = BalancePolicy(busyCPU: 0, budget: 0)
    private(set) var nodes: [Node] = []
    private(set) var groups: [Group] = []
    /// The indices of the nodes that take part in load balancing: those that may lead groups and have a weight above 0.
    private(set) var eligible: [Int] = []
    private(set) var mean = 0
    /// The load level, in CPU microseconds per second, up to which nodes are filled. It is the mean, or higher if that
    /// would spread a small load too thinly.
    private(set) var target = 1
    /// The part of the target load level that comes from leading groups rather than following.
    private(set) var leaderTarget = 1
    /// The requests per second of all groups.
    private(set) var requests = 0
    /// The use and growth of disk space. The balancer sets it each time it creates a `Planner`, because it is updated
    /// less often than the loads.
    var space = SpaceMap()
    private var lightLevel = Thresholds.lightCost
    private var nodeIndices: [NodeID: Int] = [:]
    private var groupIndices: [GroupID: Int] = [:]

    init() {}

    init(_ snapshot: LoadSnapshot, _ estimates: LoadEstimates, floor: Int = 0) {
        policy = snapshot.policy
        eligible = snapshot.nodes.indices.filter {
            snapshot.nodes[$0].mayLead && snapshot.nodes[$0].weight > 0
        }
        // Unless the operator has told nodes apart by weight, their CPU limits do.
        let hasWeights = Set(eligible.map { snapshot.nodes[$0].weight }).count > 1
        func capacity(_ node: LoadSnapshot.Node) -> Int {
            hasWeights ? node.weight : node.weight * max(1, node.cpuLimit)
        }
        let capacities = eligible.reduce(0) { $0 + capacity(snapshot.nodes[$1]) }
        for var node in snapshot.nodes {
            node.mayLead = node.mayLead && node.weight > 0
            nodeIndices[node.id] = nodes.count
            let weight = capacity(node).scaled(1_000 * eligible.count, of: capacities)
            nodes.append(
                Node(
                    facts: node, weight: weight > 0 ? weight : 1_000,
                    cpu: estimates.cpu(of: node.id)))
        }
        let averages = snapshot.groups.map { estimates[$0.id] }
        for (group, average) in zip(snapshot.groups, averages) {
            add(group, load: average.load)
            groups[groups.count - 1].isBursty = average.isBursty
            requests += average.load.requests
        }
        for node in nodes.indices {
            if nodes[node].cost > 0 { recordErrors(of: node, averages) }
            nodes[node].utilization =
                (nodes[node].cpu?.demand).map {
                    nodes[node].isBursty ? max($0.recent, $0.long) : $0.recent
                }
                ?? nodes[node].cost / max(1, nodes[node].facts.cpuLimit)
        }

        let total = eligible.reduce(0) { $0 + nodes[$1].cost }
        mean = total / max(1, eligible.count)
        if let rate = snapshot.policy.busyRate, requests > 0 {
            lightLevel = min(lightLevel, total.scaled(rate, of: requests).scaled(Thresholds.thin))
        }
        aim(atLeast: floor)
    }

    private mutating func recordErrors(of node: Int, _ averages: [LoadAverage]) {
        var (variance, bursty) = (0, 0)
        for group in nodes[node].groups {
            let share = groups[group].cost(on: node).scaled(1_000, of: nodes[node].cost)
            guard share > 0 else { continue }
            let error = share * averages[group].error
            variance += error * error
            if averages[group].isBursty { bursty += share }
        }
        nodes[node].error = level(node).scaled(variance.squareRoot, of: 1_000_000)
        nodes[node].isBursty = bursty > 200
    }

    // MARK: Questions

    func index(of node: NodeID) -> Int? { nodeIndices[node] }
    func index(of group: GroupID) -> Int? { groupIndices[group] }
    subscript(group: GroupID) -> Group? { index(of: group).map { groups[$0] } }
    func id(_ node: Int) -> NodeID { nodes[node].facts.id }

    func level(_ node: Int, adding cost: Int = 0) -> Int {
        (nodes[node].cost + cost).scaled(1_000, of: nodes[node].weight)
    }

    func cost(atLevel level: Int, on node: Int) -> Int { level.scaled(nodes[node].weight) }

    func load(of node: Int) -> NodeLoad {
        NodeLoad(id: id(node), cost: nodes[node].cost, imbalance: imbalance(of: [node]))
    }

    /// Returns the load per weight of the busiest of `nodes`, in thousandths of the mean; 1,000 if the cluster is idle.
    func imbalance(of nodes: [Int]) -> Int {
        mean == 0 ? 1_000 : (nodes.map { level($0) }.max() ?? mean).scaled(1_000, of: mean)
    }

    /// Returns the busiest eligible node's CPU time per weight in thousandths of the mean, and that mean in
    /// microseconds per second. `average` selects which of a node's CPU averages is used. A node that does not measure
    /// its CPU time counts with its estimated cost.
    func cpuImbalance(_ average: (CPUAverage.Series) -> Int) -> (imbalance: Int, mean: Int) {
        let times = eligible.map { node in
            nodes[node].cpu.map { average($0.used) * nodes[node].facts.cpuLimit }
                ?? nodes[node].cost
        }
        let meanTime = times.reduce(0, +) / max(1, times.count)
        guard meanTime > 0 else { return (max(1_000, imbalance(of: eligible)), mean) }
        let peak = zip(times, eligible).map { $0.scaled(1_000, of: nodes[$1].weight) }.max() ?? 0
        return (max(1_000, peak.scaled(1_000, of: meanTime)), meanTime)
    }

    /// Returns the indices of the nodes whose load level exceeds `ratio` thousandths of the target level by more than
    /// `errors` standard errors, busiest first.
    func nodes(above ratio: Int, errors: Int) -> [Int] {
        eligible.filter { level($0) - errors * nodes[$0].error > target.scaled(ratio) }
            .sorted { (level($1), $0) < (level($0), $1) }
    }

    /// Returns the groups led by these nodes whose leader cost exceeds a quarter of a node's target load.
    func busyGroups(ledBy leaders: [Int]) -> [GroupID] {
        leaders.flatMap { node in nodes[node].groups.filter { groups[$0].leader == node } }
            .filter { groups[$0].load.leader > target / 4 }.map { groups[$0].id }
    }

    /// A CPU cost too small to matter, in microseconds per second. Lower-priority goals may shift this much between
    /// nodes freely, so load balancing transfers leadership only for clearly more.
    var negligible: Int { target / 600 }

    var isBursty: Bool { eligible.contains { nodes[$0].isBursty && level($0) > target / 2 } }

    /// Whether the leader cost of the group at this index is below 2% of a node's target load.
    func isIdle(_ group: Int) -> Bool { groups[group].load.leader < max(1, target / 50) }

    /// Returns the node's CPU cost as a follower, plus `cost`, in thousandths of its fair share of follower cost.
    /// Following costs more than estimated when batches are small, so it must not pile up on a few nodes.
    func following(_ node: Int, adding cost: Int = 0) -> Int {
        level(node, adding: cost - nodes[node].leaderCost).scaled(
            1_000, of: max(target - leaderTarget, target / 20))
    }

    /// Whether the latest load reports add up to at least 70% of the node's smoothed CPU cost. The smoothed cost alone
    /// can outlast a load that has ended.
    func isConfirmed(_ node: Int) -> Bool {
        let reported = nodes[node].groups.reduce(0) { sum, index in
            let load = groups[index].facts.load ?? .zero
            return sum + (groups[index].leader == node ? load.leader : load.follower)
        }
        return reported >= nodes[node].cost.scaled(700)
    }

    func accepts(_ node: Int, bytes: Int) -> Bool {
        let facts = nodes[node].facts
        return facts.mayLead && facts.mayReceive && facts.freeSpace >= bytes
    }

    /// Returns a penalty for the zones and hosts that `node` shares with the nodes `others`: 16 for each shared zone
    /// and 1 for each shared host, so that one zone outweighs all hosts.
    func overlap(of node: Int, with others: [Int]) -> Int {
        others.reduce(0) { sum, other in
            sum + (nodes[node].facts.zone == nodes[other].facts.zone ? 16 : 0)
                + (nodes[node].facts.host == nodes[other].facts.host ? 1 : 0)
        }
    }

    /// Returns the sum of the penalties for all pairs of the nodes.
    func overlap(among nodes: [Int]) -> Int {
        nodes.indices.reduce(0) { $0 + overlap(of: nodes[$1], with: Array(nodes[..<$1])) }
    }

    /// Whether the group's replica can move between the two nodes without sharing more zones or hosts.
    func keepsSpread(_ group: Group, from: Int, to: Int) -> Bool {
        let others = group.members.filter { $0 != from }
        return !group.members.contains(to)
            && overlap(of: to, with: others) <= overlap(of: from, with: others)
    }

    /// Returns the bytes of shards that group `target` can take from group `source` without making a disk too full;
    /// `Int.max` if the groups use the same disks.
    func headroom(in target: GroupID, forShardsOf source: GroupID) -> Int {
        let disks = self[target]?.facts.diskSet
        return disks != nil && disks == self[source]?.facts.diskSet
            ? .max : space.headroom(in: target)
    }

    // MARK: Changes

    /// Limits the free space of nodes and groups to what they can take without crowding a disk.
    mutating func withholdCrowdedDisks() {
        guard !space.volumes.isEmpty else { return }
        let isEmptying = nodes.contains { $0.facts.replicaWeight == 0 && !$0.groups.isEmpty }
        for node in nodes.indices {
            let headroom = space.headroom(on: id(node))
            nodes[node].facts.freeSpace = min(nodes[node].facts.freeSpace, headroom)
            guard headroom == 0 else { continue }
            nodes[node].facts.mayReceive = false
            if !isEmptying { nodes[node].facts.takesReplicas = false }
        }
        for group in groups.indices {
            let headroom = space.headroom(in: groups[group].id)
            groups[group].facts.freeSpace = groups[group].facts.freeSpace.map { min($0, headroom) }
        }
    }

    mutating func update(_ group: GroupID, _ change: (inout LoadSnapshot.Group) -> Void) {
        if let index = index(of: group) { change(&groups[index].facts) }
    }

    /// Applies the balancer's running steps as if they were done, and sets `isTaken` on the groups that are busy with
    /// other operations.
    mutating func anticipate(_ steps: [PlannedStep]) {
        let own = Set(steps.flatMap(\.groups))
        for index in groups.indices
        where groups[index].facts.isBusy && !own.contains(groups[index].id) {
            groups[index].isTaken = true
        }
        for step in steps { apply(step, occupies: true) }
    }

    /// Sets the target load level to the greatest of the mean, `floor`, and the level below which load is not worth
    /// spreading.
    mutating func aim(atLeast floor: Int) {
        target = max(1, mean, lightLevel, floor)
        let total = eligible.reduce(0) { $0 + nodes[$1].cost }
        leaderTarget = max(
            1, target.scaled(eligible.reduce(0) { $0 + nodes[$1].leaderCost }, of: total))
    }

    mutating func spare(_ spared: Set<NodeID>) {
        for node in nodes.indices { nodes[node].isSpared = spared.contains(id(node)) }
    }

    mutating func exclude(_ node: NodeID) {
        if let index = index(of: node) { nodes[index].facts.mayReceive = false }
    }

    /// Changes the model as the step would change the cluster. If `occupies` is true, the groups involved are also
    /// marked busy.
    mutating func apply(_ step: PlannedStep, occupies: Bool) {
        guard let source = index(of: step.group) else { return }
        if occupies { groups[source].facts.isBusy = true }
        switch step.action {
        case .split: break
        case .transferLeader(_, let to):
            guard let to = index(of: to) else { return }
            if let from = groups[source].leader { nodes[from].facts.leaders -= 1 }
            nodes[to].facts.leaders += 1
            change(source) {
                $0.leader = to
                $0.facts.mayTransferLeader = false
            }
        case .moveReplica(_, let from, let to):
            guard let from = index(of: from), let to = index(of: to) else { return }
            nodes[to].facts.freeSpace -= step.bytes
            // The old node keeps its load until the copy ends, so it must not receive more yet.
            if occupies { nodes[from].facts.mayLead = false }
            change(source) {
                $0.members = $0.members.filter { $0 != from && $0 != to } + [to]
                $0.facts.mayMoveReplica = false
                $0.facts.diskSet = nil
            }
        case .moveShard(_, let destination), .splitAndMove(_, _, _, let destination):
            guard let target = resolve(destination, kind: groups[source].facts.kind) else { return }
            // The load may have fallen since a running step was planned.
            let load =
                step.load.leader > groups[source].load.leader ? groups[source].load : step.load
            for node in groups[target].members { nodes[node].facts.freeSpace -= step.copiedBytes }
            if step.isHandover { groups[target].facts.diskSet = groups[source].facts.diskSet }
            change(source) {
                $0.load = $0.load - load
                $0.facts.bytes = max(0, $0.facts.bytes - step.bytes)
                $0.facts.shardBytes? -= step.bytes
            }
            change(target) {
                $0.load = $0.load + load
                $0.facts.bytes += step.bytes
                $0.facts.shardBytes? += step.bytes
                $0.facts.freeSpace? -= step.bytes
                $0.facts.isBusy = $0.facts.isBusy || occupies
            }
        }
    }

    private mutating func resolve(_ destination: BalanceStep.Destination, kind: Int) -> Int? {
        switch destination {
        case .group(let id): return index(of: id)
        case .newGroup(let members, let leader):
            var facts = LoadSnapshot.Group(
                id: GroupID(.max - UInt32(groups.count)), kind: kind, members: members,
                leader: leader, bytes: 0, load: nil)
            (facts.mayTransferLeader, facts.mayMoveReplica) = (false, false)
            add(facts, load: .zero)
            groups[groups.count - 1].isPlanned = true
            return groups.count - 1
        }
    }

    private mutating func add(_ facts: LoadSnapshot.Group, load: Load) {
        groupIndices[facts.id] = groups.count
        groups.append(
            Group(
                facts: facts, load: load, members: facts.members.compactMap { index(of: $0) },
                leader: facts.isLeaderless ? nil : facts.leader.flatMap { index(of: $0) }))
        charge(groups.count - 1, sign: 1)
    }

    private mutating func change(_ group: Int, _ change: (inout Group) -> Void) {
        charge(group, sign: -1)
        change(&groups[group])
        charge(group, sign: 1)
    }

    private mutating func charge(_ index: Int, sign: Int) {
        let group = groups[index]
        for node in group.members {
            nodes[node].cost += sign * group.cost(on: node)
            if node == group.leader {
                nodes[node].leaderCost += sign * group.load.leader
                nodes[node].leaderRequests += sign * group.load.requests
            }
            if sign > 0 {
                nodes[node].groups.append(index)
            } else {
                nodes[node].groups.removeAll { $0 == index }
            }
        }
    }
}
