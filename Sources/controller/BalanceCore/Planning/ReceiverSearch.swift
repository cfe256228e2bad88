// Which groups, existing or new, could take load from a group, and how much.

/// The strategies for deciding how much load a node receives, in the order in which they are tried.
enum Filling: CaseIterable {
    /// Divides a group's load among its own members by handovers, which relieves the leader at once.
    case handover
    /// Gives each node its share of the cluster's leader cost. That leaves room for the follower cost that later steps
    /// add, so that no data has to move twice.
    case share
    /// Fills each node up to the target total load, by moving shards into groups that it leads.
    case level
    /// Also allows forming a second group led by a node, and exceeding the target load with a key range that cannot be
    /// divided.
    case lastResort
}

struct Receiver {
    /// The group's index in the layout, or nil if it has to be formed.
    var group: Int?
    var members: [Int]
    var leader: Int
    /// The leader cost that the receiver should take from the source, in CPU microseconds per second.
    var wanted = 0
    var bytesMax: Int
    var requestsMax: Int
    /// Whether the receiving group uses the same disks as the source group, so that a shard move to it copies nothing.
    var isHandover = false
}

struct ReceiverSearch {
    private typealias Followers = [(node: Int, burden: Int)]

    private static let leadersMax = 6
    private static let receiversMax = 6

    let layout: Layout
    let node: Int
    let source: Layout.Group
    let filling: Filling
    let permits: Permits

    /// Returns the existing or new groups that could take load from `source`, best first.
    func receivers() -> [Receiver] {
        switch filling {
        // A busy group may stay so for a whole copy, which is no reason to postpone other moves.
        case .handover: onSourceDisks().filter { !isBusy($0) }
        case .share, .level: onAnyDisks()
        case .lastResort: onAnyDisks() + onSourceDisks()
        }
    }

    /// Groups that are busy with an operation come last, because a move would have to wait for them. Among the rest,
    /// groups that need no copy come first.
    private func onAnyDisks() -> [Receiver] {
        let spareCosts = layout.eligible.map { (node: $0, spareCost: spareCost(on: $0)) }
            .filter { $0.node != node && $0.spareCost > 0 && layout.nodes[$0.node].facts.mayLead }
            .sorted { ($1.spareCost, $0.node) < ($0.spareCost, $1.node) }
        var ranked: [(rank: (Int, Int, Int), receiver: Receiver)] = []
        var leaders = 0
        var followers: Followers?
        for (leader, spareCost) in spareCosts where leaders < Self.leadersMax {
            let candidates = candidates(ledBy: leader, &followers)
            if candidates.contains(where: { !isBusy($0) }) { leaders += 1 }
            for var receiver in candidates {
                receiver.wanted = wanted(by: receiver, spareCost: spareCost)
                guard receiver.wanted > 0 else { continue }
                let gain = shift(receiver.wanted, to: receiver).gain(in: layout)
                // Every busy group makes the batches of the others smaller.
                let rank = (
                    isBusy(receiver) ? 0 : 1, receiver.isHandover ? 1 : 0,
                    receiver.group == nil ? gain / 2 : gain
                )
                ranked.append((rank, receiver))
            }
        }
        return ranked.sorted { $0.rank > $1.rank }.prefix(Self.receiversMax).map(\.receiver)
    }

    /// Returns existing or new groups on the source group's disks that one of its followers could lead, best first. They
    /// take shards without a copy, but do not reduce follower cost. A node leads at most one group on those disks.
    private func onSourceDisks() -> [Receiver] {
        guard source.leader == node, source.facts.diskSet != nil else { return [] }
        let siblings = layout.nodes[node].groups.filter { sharesDisks(layout.groups[$0]) }
        let mayForm =
            permits.splits && !siblings.contains(where: layout.isIdle)
            && source.members.allSatisfy { layout.accepts($0, bytes: 0) }
        // A smaller difference is mostly follower cost or noise, and is not worth another busy group.
        let leaders = source.members.filter {
            layout.nodes[$0].facts.mayLead && spareCost(on: $0) > 0
                && (filling == .lastResort || 2 * layout.level($0) < layout.level(node))
        }
        return leaders.sorted { spareCost(on: $0) > spareCost(on: $1) }.compactMap { leader in
            let led = siblings.filter { layout.groups[$0].leader == leader }
            let formed = Receiver(
                members: source.members, leader: leader, bytesMax: .max,
                requestsMax: permits.groupRateMax, isHandover: true)
            let usable = (led + siblings).lazy.compactMap { existing($0, ledBy: leader) }
            guard var receiver = usable.first ?? (mayForm && led.isEmpty ? formed : nil) else {
                return nil
            }
            receiver.wanted = wanted(by: receiver, spareCost: spareCost(on: leader))
            return receiver.wanted > 0 ? receiver : nil
        }
    }

    private func sharesDisks(_ group: Layout.Group) -> Bool {
        source.facts.diskSet != nil && group.facts.diskSet == source.facts.diskSet
    }

    private func isBusy(_ receiver: Receiver) -> Bool {
        receiver.group.map { layout.groups[$0].facts.isBusy } ?? false
    }

    private func shift(_ cost: Int, to receiver: Receiver) -> Shift {
        Shift(
            source.load.scaled(cost, of: source.load.leader), from: source, to: receiver.members,
            leader: receiver.leader)
    }

    // MARK: Amounts

    private func spareCost(on other: Int) -> Int {
        let cost = layout.nodes[other].cost
        switch filling {
        case .handover:
            let mean = source.members.reduce(0) { $0 + layout.level($1) } / source.members.count
            return layout.cost(atLevel: max(mean, layout.target), on: other) - cost
        case .share: return spareShare(on: other)
        case .level: return layout.cost(atLevel: layout.target.scaled(1_015), on: other) - cost
        case .lastResort: return layout.cost(atLevel: layout.level(node), on: other) - cost
        }
    }

    private func spareShare(on other: Int) -> Int {
        let share = layout.cost(atLevel: layout.leaderTarget, on: other)
        let spareCost = min(
            share - layout.nodes[other].leaderCost,
            layout.cost(atLevel: layout.target, on: other) - layout.nodes[other].leaderCost
                - followerCost(on: other))
        return spareCost > share / 8 && excessWithoutSource(on: other) == 0 ? spareCost : 0
    }

    /// Returns the CPU cost by which node `other` would exceed 125% of the target load even without the source group,
    /// or 0.
    private func excessWithoutSource(on other: Int) -> Int {
        let own = source.members.contains(other) ? source.cost(on: other) : 0
        return max(
            0,
            layout.nodes[other].cost - own
                - layout.cost(atLevel: layout.target.scaled(1_250), on: other))
    }

    /// Predicts the node's CPU cost as a follower once every leader is down to its share of the leader cost.
    private func followerCost(on node: Int) -> Int {
        layout.nodes[node].groups.reduce(0) { sum, index in
            let (leader, cost) = (layout.groups[index].leader, layout.groups[index].load.follower)
            guard let leader else { return sum + cost }
            guard leader != node else { return sum }
            let share = layout.cost(atLevel: layout.leaderTarget, on: leader)
            return sum + cost.scaled(share, of: max(share, layout.nodes[leader].leaderCost))
        }
    }

    private func wanted(by receiver: Receiver, spareCost: Int) -> Int {
        let byRate = source.load.leader.scaled(
            receiver.requestsMax, of: max(1, source.load.requests))
        if filling == .share {
            let share = layout.cost(atLevel: layout.leaderTarget, on: node)
            let excess = layout.nodes[node].leaderCost - share
            return excess > share / 8 ? min(spareCost, excess, byRate) : 0
        }
        let whole = shift(source.load.leader, to: receiver)
        guard whole[node] < 0 else { return 0 }
        let aim = layout.target.scaled(Thresholds.aim)
        let excess = layout.nodes[node].cost - layout.cost(atLevel: aim, on: node)
        let fitting =
            whole[receiver.leader] > 0 ? spareCost.scaled(1_000, of: whole[receiver.leader]) : 1_000
        let share = min(
            1_000, whole.bestShare(in: layout), excess.scaled(1_000, of: -whole[node]), fitting)
        return min(source.load.leader.scaled(share), byRate)
    }

    // MARK: Candidates

    /// Returns the groups that could receive shards with `leader` as their leader: groups that it leads already, or
    /// else idle groups that it could take over, or else a new group. As a last resort, all of these are candidates.
    private func candidates(ledBy leader: Int, _ followers: inout Followers?) -> [Receiver] {
        let usable = layout.nodes[leader].groups.compactMap { existing($0, ledBy: leader) }
        let led = usable.filter { $0.group.map { layout.groups[$0].leader } == leader }
        let working = led.filter { $0.group.map(layout.isIdle) == false }
        if filling != .lastResort, let found = [working, led, usable].first(where: { !$0.isEmpty })
        {
            return found
        }
        let isWorthASecond = working.count == 1 && layout.level(node) > layout.target.scaled(1_050)
        guard working.isEmpty || isWorthASecond,
            layout.level(leader) < layout.target.scaled(920) || filling == .share,
            let formed = newGroup(ledBy: leader, &followers),
            !usable.contains(where: { $0.members.sorted() == formed.members.sorted() })
        else { return usable }
        return usable + [formed]
    }

    private func existing(_ index: Int, ledBy leader: Int) -> Receiver? {
        let group = layout.groups[index]
        let mayChangeLeader =
            permits.leaders && group.facts.mayTransferLeader && layout.isIdle(index)
            && !group.facts.unready.contains(layout.id(leader))
        guard group.id != source.id, group.facts.kind == source.facts.kind, group.leader != nil,
            group.leader == leader || mayChangeLeader && !group.facts.isBusy,
            // A busy group may have room again when its operation ends: that is no reason for a new one.
            let freeSpace = group.facts.freeSpace ?? (group.facts.isBusy ? .max : nil),
            freeSpace
                >= source.facts.bytes.scaled(
                    layout.target / 16, of: max(layout.target, source.load.leader))
        else { return nil }
        let requests = permits.groupRateMax - group.load.requests
        guard requests > permits.groupRateMax / 10 else { return nil }
        return Receiver(
            group: index, members: group.members, leader: leader, bytesMax: freeSpace,
            requestsMax: requests, isHandover: sharesDisks(group))
    }

    /// Returns a new group led by `leader`, with members chosen by failure domain first and then by load, or nil if
    /// none can be formed. `followers` caches the candidate nodes, which are the same for all leaders.
    private func newGroup(ledBy leader: Int, _ followers: inout Followers?) -> Receiver? {
        let bytes = source.facts.bytes.scaled(
            layout.target / 2, of: max(layout.target, source.load.leader))
        guard permits.splits, layout.accepts(leader, bytes: bytes) else { return nil }
        let others = followers ?? self.followers(accepting: bytes)
        followers = others
        var members = [leader]
        while members.count < source.facts.members.count {
            let ranks = others.lazy.filter { !members.contains($0.node) }.map {
                (
                    layout.overlap(of: $0.node, with: members), $0.burden,
                    layout.nodes[$0.node].groups.count, $0.node
                )
            }
            guard let best = ranks.min(by: <) else { return nil }
            members.append(best.3)
        }
        return Receiver(
            members: members, leader: leader,
            bytesMax: members.map { layout.nodes[$0].facts.freeSpace }.min() ?? 0,
            requestsMax: permits.groupRateMax,
            isHandover: source.facts.diskSet != nil && members.sorted() == source.members.sorted())
    }

    private func followers(accepting bytes: Int) -> Followers {
        let full = nodesWithEnoughReplicas()
        return layout.eligible.filter { layout.accepts($0, bytes: bytes) }
            .map { (node: $0, burden: burden(on: $0) + (full.contains($0) ? layout.target : 0)) }
    }

    /// Returns the nodes that will have their share of the replicas once every node leads a group. New groups avoid
    /// them as followers, because `ReplicaCountGoal` would copy a surplus replica away again.
    private func nodesWithEnoughReplicas() -> Set<Int> {
        let toLead = Set(layout.eligible).subtracting(layout.groups.lazy.compactMap(\.leader))
        let replicas =
            layout.groups.reduce(0) { $0 + $1.members.count }
            + max(1, toLead.count) * source.members.count
        return Set(
            layout.eligible.filter {
                let count = layout.nodes[$0].groups.count + (toLead.contains($0) ? 1 : 0)
                return count * 1_000
                    >= replicas.scaled(layout.nodes[$0].weight, of: layout.eligible.count)
            })
    }

    /// Scores a node as a follower of a new group, where lower is better. Among equals, nodes that lead nothing yet
    /// come first. Otherwise the last node to get a group would find no followers with spare capacity.
    private func burden(on other: Int) -> Int {
        guard filling == .share else {
            return layout.level(other)
                + layout.target.scaled(max(0, layout.following(other) - 1_000))
        }
        let added = max(1, source.load.follower.scaled(layout.leaderTarget, of: source.load.leader))
        let leads = layout.nodes[other].leaderCost > layout.leaderTarget / 2
        let cost =
            followerCost(on: other) + excessWithoutSource(on: other) + (leads ? added : added / 2)
        return cost.scaled(1_000, of: layout.nodes[other].weight)
    }
}
