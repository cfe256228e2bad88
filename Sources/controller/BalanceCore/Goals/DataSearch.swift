// The search for one shard move that brings a node closer to its share of the bytes.

import KVBase

struct DataSearch {
    /// A group, existing or new, that could receive data from the group `from`.
    private struct Route {
        var from: Layout.Group
        var to: BalanceStep.Destination
        /// The bytes whose move would even out the nodes of both groups best.
        var amount: Int
        var bytesMax: Int
    }

    /// The most groups that are tried as the source. Listing a group's shards walks over all shards.
    private static let sourcesMax = 8

    private let node: Int
    private let layout: Layout
    private let shares: DataShares
    private let source: any GoalSource
    /// Whether the node is to receive data, rather than to give some away.
    private let receives: Bool
    /// Why a step that would help has to wait.
    private var delay: String?

    init(for node: Int, _ layout: Layout, _ shares: DataShares, _ source: any GoalSource) {
        (self.node, self.layout, self.shares, self.source) = (node, layout, shares, source)
        receives = shares.excess(node) < 0
    }

    /// Offers steps into existing groups, and then into new ones. Returns nil if one was accepted.
    mutating func search(_ offer: (GoalStep) -> StepResponse) -> Impasse? {
        let sources = sources()
        let existing = sources.compactMap(existingRoute).sorted { $0.amount > $1.amount }
        if take(existing, offer) { return nil }
        // Groups are not formed merely because the existing ones have to wait.
        let formed =
            delay == nil && layout.policy.maySplitForBytes ? sources.compactMap(newRoute) : []
        if take(formed, offer) { return nil }
        let cause =
            existing.isEmpty && formed.isEmpty
            ? "no group can narrow that gap within the limits of zones, disk space and replica counts"
            : "no shard of a suitable size may be moved or split"
        return Impasse(
            group: sources.first?.id ?? .none, problem: problem, obstacle: delay ?? cause)
    }

    private var problem: String {
        "\(source.describe(.node(layout.id(node)))) holds \(source.describe(.bytes(shares.bytes[node]))), "
            + "and its share is \(source.describe(.bytes(shares.shares[node] ?? 0)))"
    }

    private mutating func take(_ routes: [Route], _ offer: (GoalStep) -> StepResponse) -> Bool {
        for route in routes {
            var obstacle = source.obstacle(in: route.from.id, to: .nodeBytes)
            if obstacle == nil, case .group(let target) = route.to {
                obstacle = source.obstacle(in: target, to: .nodeBytes)
            }
            if let obstacle {
                delay = delay ?? obstacle
                continue
            }
            guard let step = step(along: route) else { continue }
            switch offer(step) {
            case .stop: return true
            case .blocked(let text): delay = delay ?? text
            case .held: delay = delay ?? "its next step has to wait"
            case .skip: break
            }
        }
        return false
    }

    // MARK: Groups

    /// Returns the groups that could give data away, starting with those on the fullest nodes.
    private func sources() -> [Layout.Group] {
        let groups = layout.groups.filter {
            $0.facts.shardBytes ?? 0 > 0 && $0.members.contains(node) != receives
        }
        func rank(_ group: Layout.Group) -> (Int, Int) {
            (shares.excess(of: group.members), group.dataBytes)
        }
        return Array(groups.sorted { rank($0) > rank($1) }.prefix(Self.sourcesMax))
    }

    /// Returns the amount to move between the groups, or nil if it is too small to be worth a copy to every member, or
    /// the target spreads its replicas less widely.
    private func amount(from group: Layout.Group, to members: [Int]) -> Int? {
        let amount = shares.bestAmount(from: group.members, to: members)
        guard amount >= shares.tolerance(node) / 4,
            layout.overlap(among: members) <= layout.overlap(among: group.members)
        else { return nil }
        return amount
    }

    private func existingRoute(from group: Layout.Group) -> Route? {
        layout.groups.compactMap { target -> Route? in
            guard target.facts.kind == group.facts.kind, target.facts.shardBytes != nil,
                target.members.contains(node) == receives,
                target.members.allSatisfy({ layout.nodes[$0].facts.takesReplicas }),
                let freeSpace = target.facts.freeSpace, freeSpace > 0,
                let amount = amount(from: group, to: target.members)
            else { return nil }
            return Route(from: group, to: .group(target.id), amount: amount, bytesMax: freeSpace)
        }.max { $0.amount < $1.amount }
    }

    /// Returns a route to a new group on the nodes with the fewest replicas, and among those the least data.
    private func newRoute(from group: Layout.Group) -> Route? {
        let usable = layout.nodes.indices.filter {
            let facts = layout.nodes[$0].facts
            return facts.takesReplicas && facts.mayLead && shares.shares[$0] != nil
        }
        guard !receives || usable.contains(node) else { return nil }
        var members = receives ? [node] : []
        while members.count < group.members.count {
            let ranks = usable.filter { $0 != node && !members.contains($0) }.map {
                (
                    layout.overlap(of: $0, with: members),
                    (layout.fill($0).replicas + 1).scaled(1_000_000, of: layout.fill($0).weight),
                    shares.excess($0), $0
                )
            }
            guard let best = ranks.min(by: <) else { return nil }
            members.append(best.3)
        }
        let isDuplicate = layout.groups.contains {
            $0.facts.kind == group.facts.kind && $0.members.sorted() == members.sorted()
        }
        guard !isDuplicate, keepsCountsEven(members, among: usable),
            let amount = amount(from: group, to: members),
            let leader = members.min(by: {
                (layout.nodes[$0].facts.leaders, layout.level($0))
                    < (layout.nodes[$1].facts.leaders, layout.level($1))
            })
        else { return nil }
        return Route(
            from: group, to: .newGroup(members: members.map(layout.id), leader: layout.id(leader)),
            amount: amount, bytesMax: members.map { layout.nodes[$0].facts.freeSpace }.min() ?? 0)
    }

    /// Whether `ReplicaCountGoal` would leave the replicas of a new group on these members.
    private func keepsCountsEven(_ members: [Int], among nodes: [Int]) -> Bool {
        members.allSatisfy { member in
            let others = members.filter { $0 != member }
            let after = (
                replicas: layout.fill(member).replicas + 1, weight: layout.fill(member).weight
            )
            return !nodes.contains {
                !members.contains($0) && ReplicaCountGoal.improves(from: after, to: layout.fill($0))
                    && layout.overlap(of: $0, with: others)
                        <= layout.overlap(of: member, with: others)
            }
        }
    }

    // MARK: Shards

    /// Returns the move of the shard, or upper part of a shard, that comes closest to what the route should carry.
    private func step(along route: Route) -> GoalStep? {
        // More than the node needs would have to move on to other nodes later.
        let wanted = min(route.amount, abs(shares.excess(node)))
        let whole = route.from.dataBytes
        // Small shards add up, unless the group's bytes are in shards that cannot move.
        let least = max(1, min(wanted, whole / max(1, route.from.facts.shardCount)) / 4)
        // An emptied group would be dissolved, which changes the counts of replicas.
        let most = min(route.amount.scaled(1_500), route.bytesMax, whole - 1)
        var best: GoalStep?
        func isBetter(_ bytes: Int) -> Bool {
            bytes >= least && bytes <= most
                && best.map { abs(bytes - wanted) < abs($0.bytes - wanted) } ?? true
        }
        func step(_ action: BalanceStep.Action, _ load: Load, _ bytes: Int) -> GoalStep {
            GoalStep(
                goal: .nodeBytes, action: action, group: route.from.id, reason: problem, load: load,
                bytes: bytes)
        }
        let shards = source.sizedShards(in: route.from.id)
            .sorted { (abs($0.bytes - wanted), $0.id) < (abs($1.bytes - wanted), $1.id) }
        for shard in shards where isBetter(shard.bytes) && source.mayMove(shard.id, for: .nodeBytes)
        {
            best = step(.moveShard(shard.id, to: route.to), shard.load, shard.bytes)
        }
        // A split is for what whole shards cannot do.
        guard layout.policy.maySplitForBytes, best?.bytes ?? 0 < wanted / 2 else { return best }
        for shard in shards where shard.bytes > wanted && source.mayMove(shard.id, for: .nodeBytes)
        {
            for cut in source.sizeCuts(of: shard.id) {
                let bytes = shard.bytes.scaled(1_000 - cut.bytesBelow)
                guard isBetter(bytes) else { continue }
                best = step(
                    .splitAndMove(shard.id, at: cut.key, side: .upper, to: route.to),
                    shard.load.scaled(1_000 - cut.loadBelow), bytes)
            }
        }
        return best
    }
}
