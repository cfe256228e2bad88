// The next split or move for a group above `split.rate`.
//
// The target always ends clearly less busy than the source was, so no load makes these steps go on for ever.

import KVBase

/// Searches for a split or shard move that relieves a group above `split.rate`. Rates are reported requests per second.
struct GroupRelief {
    private let layout: Layout
    private let source: any GoalSource
    private let group: Layout.Group
    private let limit: Int
    private let rate: Int
    /// The group's measured shards, those with the most requests first.
    private let shards: [LoadedShard]
    private var problem: String
    private var obstacles: [String] = []

    /// The smallest reduction in requests per second that is worth copying data for.
    private var margin: Int { max(limit / 10, rate / 20, 1) }

    init(
        _ group: Layout.Group, above limit: Int, for time: Nanoseconds, isBursty: Bool,
        _ layout: Layout, _ source: any GoalSource
    ) {
        (self.group, self.limit, self.layout, self.source) = (group, limit, layout, source)
        shards = source.shards(in: group.id).filter(\.isMeasured).sorted {
            ($1.load.requests, $0.id) < ($0.load.requests, $1.id)
        }
        // Nodes count groups and shards separately, and a group's figure can lag behind.
        rate = max(group.reportedRate ?? 0, shards.reduce(0) { $0 + $1.load.requests })
        problem =
            "group \(group.id) serves \(source.describe(.count(rate))) requests/s "
            + "\(isBursty ? "in bursts " : "")for \(time.count / 1_000_000_000) s, "
            + "above its limit of \(source.describe(.count(limit)))"
    }

    /// Offers steps that split or move a shard of the group. Returns nil if a step was accepted, and otherwise the
    /// reasons why none was.
    mutating func search(_ offer: (GoalStep) -> StepResponse) -> Impasse? {
        if let busiest = shards.first {
            problem +=
                "; \(source.describe(.shard(busiest.id))) has "
                + "\(source.describe(.count(busiest.load.requests))) of them"
            if split(busiest, offer) || move(offer) { return nil }
        } else {
            ruleOut("its leader reports no busy shard")
        }
        return Impasse(
            group: group.id, problem: problem, obstacle: obstacles.joined(separator: "; "))
    }

    @discardableResult
    private mutating func ruleOut(_ obstacle: String) -> Bool {
        if !obstacles.contains(obstacle) { obstacles.append(obstacle) }
        return false
    }

    private mutating func split(_ shard: LoadedShard, _ offer: (GoalStep) -> StepResponse) -> Bool {
        let division = source.division(of: shard.id)
        obstacles += division.remarks
        guard shard.load.requests > rate / 2, let cut = division.cut else { return false }
        var part = (key: Bytes(), side: BalanceStep.Side.upper, rate: shard.load.requests / 2)
        switch cut {
        case .blocked(let obstacle): return ruleOut(obstacle)
        case .median: break
        case .at(let key, let side, let moved):
            guard min(moved, rate - moved) >= max(margin, limit / 4) else { return false }
            part = (key, side, moved)
        }
        let load = shard.load.scaled(part.rate, of: shard.load.requests)
        return offerTargets(for: load, reason: problem, offer) {
            .splitAndMove(shard.id, at: part.key, side: part.side, to: $0)
        }
    }

    /// Offers to move a whole shard, and returns whether that was accepted. The gain is judged over
    /// all movable shards together, because each of many equal shards gains little.
    private mutating func move(_ offer: (GoalStep) -> StepResponse) -> Bool {
        guard group.facts.shardCount > 1 else { return ruleOut("it has no other shard to move") }
        let movable = shards.filter {
            $0.load.requests > 0 && $0.load.requests + margin <= rate
                && source.mayMove($0.id, for: .groupRate)
        }
        let isReportFull = group.leader.map { layout.nodes[$0].facts.isReportFull } == true
        let unnamed = isReportFull ? shards.reduce(rate) { $0 - $1.load.requests } : 0
        let least = leastBusyGroup()?.rate
        // Shards that fit into an existing group first; the others would go to a new one.
        func rank(_ shard: LoadedShard) -> (Int, Int) {
            let moved = shard.load.requests
            guard let least, hasSpace(least, for: moved) else {
                return (1, max(rate - moved, moved))
            }
            return (moved >= margin ? 0 : 1, max(rate - moved, least + moved))
        }
        guard movable.reduce(unnamed, { $0 + $1.load.requests }) >= margin,
            let best = movable.min(by: { rank($0) < rank($1) })
        else { return ruleOut("the shards that may move have too few requests to relieve it") }
        let choice =
            "; \(source.describe(.shard(best.id))) with "
            + "\(source.describe(.count(best.load.requests))) balances the load best"
        let reason = problem + (best.id == shards.first?.id ? "" : choice)
        return offerTargets(for: best.load, reason: reason, offer) { .moveShard(best.id, to: $0) }
    }

    // MARK: Targets

    private mutating func offerTargets(
        for load: Load, reason: String, _ offer: (GoalStep) -> StepResponse,
        action: (BalanceStep.Destination) -> BalanceStep.Action
    ) -> Bool {
        for target in targets(for: load.requests) {
            let step = GoalStep(
                goal: .groupRate, action: action(target), group: group.id, reason: reason,
                load: load)
            switch offer(step) {
            case .stop: return true
            case .skip, .held: break
            case .blocked(let obstacle): ruleOut(obstacle)
            }
        }
        return false
    }

    /// Returns the destinations for `moved` requests per second, best first: an existing group that stays within the
    /// rate limit, a new group, and an existing group that would be less busy after the move than the hot group is now.
    private mutating func targets(for moved: Int) -> [BalanceStep.Destination] {
        let new = [newLeader(for: moved), NodeID.none].compactMap { leader in
            leader.map { BalanceStep.Destination.newGroup(members: [], leader: $0) }
        }
        guard let least = leastBusyGroup() else { return new }
        guard least.rate + moved <= limit || least.rate + moved + margin <= rate else {
            ruleOut(
                "the least busy other group, \(least.id), has "
                    + "\(source.describe(.count(least.rate))) requests/s: moving load there would not help"
            )
            return new
        }
        return hasSpace(least.rate, for: moved)
            ? [.group(least.id)] + new : new + [.group(least.id)]
    }

    /// Whether a group with `present` requests per second can take `moved` more within the rate limit. A nearly idle
    /// group always can, because it is as good as a new group.
    private func hasSpace(_ present: Int, for moved: Int) -> Bool {
        present + moved <= limit || present <= limit / 10
    }

    private func rate(ledBy node: Int?) -> Int {
        (node.map { layout.nodes[$0].groups } ?? []).reduce(0) {
            $0 + (layout.groups[$1].leader == node ? layout.groups[$1].reportedRate ?? 0 : 0)
        }
    }

    /// Chooses the leader of a new group that gets `moved` requests per second: the least busy node, or a spare node if
    /// the least busy one would become about as busy as the hot group's leader is now.
    private func newLeader(for moved: Int) -> NodeID? {
        func level(_ node: Int, adding more: Int) -> Int {
            let facts = layout.nodes[node].facts
            // Moves under way are taken to be like this one.
            return (rate(ledBy: node) + moved * facts.incomingMoves + more)
                .scaled(1_000, of: max(1, facts.replicaWeight ?? facts.weight))
        }
        func rank(_ node: Int) -> (Int, Int) {
            (level(node, adding: moved), layout.nodes[node].groups.count)
        }
        let best = layout.nodes.indices
            .filter { layout.nodes[$0].facts.takesReplicas }
            .min { rank($0) < rank($1) }
        if let best, let leader = group.leader,
            level(best, adding: moved + margin) <= level(leader, adding: 0)
        {
            return layout.id(best)
        }
        return source.spare() ?? best.map(layout.id)
    }

    /// Returns the least busy group that can take shards from the hot one. Rates within a tenth of `split.rate` of the
    /// lowest count as equal, and then the group whose leader's node has the fewest requests wins.
    private func leastBusyGroup() -> (id: GroupID, rate: Int)? {
        var candidates: [(id: GroupID, rate: Int, nodeRate: Int)] = []
        for other in layout.groups
        where other.id != group.id && other.facts.kind == group.facts.kind {
            guard let present = other.reportedRate, source.takesRelief(other.id) else {
                continue
            }
            candidates.append((other.id, present, rate(ledBy: other.leader)))
        }
        let least = candidates.map(\.rate).min() ?? 0
        return candidates.filter { $0.rate - least < max(1, limit / 10) }
            .min { $0.nodeRate < $1.nodeRate }.map { ($0.id, $0.rate) }
    }
}
