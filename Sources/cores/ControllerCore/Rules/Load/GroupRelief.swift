// The next split or move for a group above `split.rate`.
//
// The target always ends clearly less busy than the source was, so no load makes these steps go on for ever.

import BalanceCore
import KVBase
import ShardCore

/// Valid for one evaluation.
struct GroupRelief {
    private typealias Reported = (load: ShardLoad, shard: Shard)

    private let cluster: any ClusterView
    private let holds: ShardHolds
    private let group: GroupID
    private let limit: UInt64
    private let rate: UInt64
    /// Most requests first.
    private let shards: [Reported]

    private(set) var reason: String
    /// What `plan` had to rule out.
    private(set) var obstacles: [String] = []

    /// The least gain that is worth copying data, in requests/s.
    private var margin: UInt64 { max(limit / 10, rate / 20, 1) }

    init(_ hot: HotGroup, isBursty: Bool, in cluster: any ClusterView) {
        self.cluster = cluster
        holds = ShardHolds(cluster)
        group = hot.group
        limit = hot.limit
        shards = cluster.reportedShards(of: hot.group, now: cluster.now).sorted {
            ($1.load.operations, $0.shard.id) < ($0.load.operations, $1.shard.id)
        }
        // Nodes count groups and shards separately, and a group's figure can lag behind.
        rate = max(hot.rate, shards.reduce(0) { $0 + $1.load.operations })
        reason =
            "group \(group) serves \(Controller.counted(rate)) requests/s "
            + "\(isBursty ? "in bursts " : "")for "
            + "\((cluster.now - hot.since).count / 1_000_000_000) s, above its limit of "
            + "\(Controller.counted(limit))"
    }

    mutating func plan() -> ShardPlan? {
        guard let busiest = shards.first else { return ruleOut("its leader reports no busy shard") }
        reason +=
            "; \(cluster.title(of: busiest.shard)) has \(Controller.counted(busiest.load.operations)) of them"
        return split(busiest) ?? move()
    }

    private mutating func ruleOut(_ obstacle: String) -> ShardPlan? {
        if !obstacles.contains(obstacle) { obstacles.append(obstacle) }
        return nil
    }

    // MARK: Split

    private mutating func split(_ busiest: Reported) -> ShardPlan? {
        let (load, shard) = busiest
        guard let table = cluster.tables[shard.table] else { return nil }
        let pattern = load.pattern(in: table.partitioning)
        if let pattern { obstacles.append(describe(pattern, table.id)) }
        guard cluster.keyspace.allowsSplit(of: shard) else {
            return ruleOut(cluster.keyspace.reason(keeping: shard.table))
        }
        guard load.operations > rate / 2 else { return nil }
        if let hold = holds.onSplit(of: shard.id) { return ruleOut(hold) }
        let cuts = ShardCuts(shard: shard, table: table)
        var request = SplitRequest(table: table.name, shard: shard.id)
        var moved = load.operations / 2
        if let pattern {
            guard let part = separate(pattern, load, cuts),
                min(part.rate, rate - part.rate) >= max(margin, limit / 4)
            else { return nil }
            (request.at, request.movesLower, moved) = (part.cut, part.isLower, part.rate)
        } else if load.median == nil, cuts.unsampledMiddle(cluster.shards.reports[shard.id]) == nil
        {
            return ruleOut("too few of its requests were sampled to find where to split it")
        }
        var plan = firstPlan(moving: moved) { [cluster] (target) throws(DatabaseError) in
            request.to = target
            return try cluster.plan(split: request, now: cluster.now)
        }
        if let pattern {
            plan?.grounds =
                "this separates the \(pattern == .writesInOrder ? "newest keys" : "hot key") from other requests"
        }
        return plan
    }

    /// The part to move so that a hot key or an appending writer shares its group with fewer requests.
    private func separate(_ pattern: LoadPattern, _ load: ShardLoad, _ cuts: ShardCuts) -> (
        cut: Bytes, isLower: Bool, rate: UInt64
    )? {
        switch pattern {
        case .oneKey(let key, _):
            let sides = cuts.aroundHottestKey(load).map { cut in
                let isLower = compareBytes(cut.key, key) <= 0
                let below = load.operations.share(UInt64(cut.loadBelow))
                return (
                    cut: cut.key, isLower: isLower, rate: isLower ? below : load.operations - below
                )
            }
            return sides.max { $0.rate < $1.rate }
        case .writesInOrder:
            // The tail has next to no bytes to copy. One that has just moved is not chased.
            guard holds.onMove(of: load.shard) == nil, let newest = load.spread.marks.last?.key
            else { return nil }
            return cuts.cut(near: newest).map { ($0, false, UInt64(load.writes)) }
        case .readsInOrder: return nil
        }
    }

    private func describe(_ pattern: LoadPattern, _ table: TableID) -> String {
        switch pattern {
        case .oneKey(let key, let percent):
            "the key \(cluster.keyText(key, of: table)) alone takes \(percent) % of those: a "
                + "split cannot spread that load"
        case .writesInOrder: "its keys are written sequentially: a split cannot spread that load"
        case .readsInOrder: "its keys are read sequentially: a split cannot spread that load"
        }
    }

    // MARK: Move

    /// The movable shards must be worth it together, for each of many equal shards gains little.
    private mutating func move() -> ShardPlan? {
        guard cluster.shards.count(in: group) > 1 else {
            return ruleOut("it has no other shard to move")
        }
        let movable = shards.filter {
            $0.load.operations > 0 && $0.load.operations + margin <= rate
                && holds.onMove(of: $0.shard.id) == nil
                && cluster.keyspace.allowsMove(of: $0.shard)
        }
        let named = cluster.serving(group).map { cluster.loads.shards(namedBy: $0).count } ?? 0
        let unnamed =
            named < LoadReport.shardsMax ? 0 : shards.reduce(rate) { $0 - $1.load.operations }
        let least = leastBusyGroup()?.rate
        // Shards that fit into an existing group first; the others would go to a new one.
        func rank(_ item: Reported) -> (Int, UInt64) {
            let moved = item.load.operations
            guard let least, hasRoom(least, for: moved) else {
                return (1, max(rate - moved, moved))
            }
            return (moved >= margin ? 0 : 1, max(rate - moved, least + moved))
        }
        guard movable.reduce(unnamed, { $0 + $1.load.operations }) >= margin,
            let best = movable.min(by: { rank($0) < rank($1) })
        else { return ruleOut("the shards that may move have too few requests to relieve it") }
        let plan = firstPlan(moving: best.load.operations) {
            [cluster] (target) throws(DatabaseError) in
            try cluster.plan(moveOf: best.shard.id, to: target, now: cluster.now)
        }
        if plan != nil, best.shard.id != shards.first?.shard.id {
            reason +=
                "; \(cluster.title(of: best.shard)) with "
                + "\(Controller.counted(best.load.operations)) balances the load best"
        }
        return plan
    }

    // MARK: Targets

    private mutating func firstPlan(
        moving moved: UInt64, _ plan: (MoveTarget) throws(DatabaseError) -> ShardPlan
    ) -> ShardPlan? {
        for target in targets(for: moved) {
            do throws(DatabaseError) {
                return try plan(target)
            } catch {
                _ = ruleOut(error.message)
            }
        }
        return nil
    }

    /// Best first: a group that stays within the limit, a new one, a group that ends less busy than the source is now.
    private mutating func targets(for moved: UInt64) -> [MoveTarget] {
        let new = (newLeader(for: moved).map { [MoveTarget.newOn([$0])] } ?? []) + [.newOn([])]
        guard let least = leastBusyGroup() else { return new }
        guard least.rate + moved <= limit || least.rate + moved + margin <= rate else {
            _ = ruleOut(
                "the least busy other group, \(least.group), has "
                    + "\(Controller.counted(least.rate)) requests/s: moving load there would not "
                    + "help")
            return new
        }
        return hasRoom(least.rate, for: moved)
            ? [.found(least.group)] + new : new + [.found(least.group)]
    }

    /// A group that is nearly idle is as good as a new one.
    private func hasRoom(_ present: UInt64, for moved: UInt64) -> Bool {
        present + moved <= limit || present <= limit / 10
    }

    /// The least busy node; a spare only if that node would end as busy as the source's leader is now.
    private func newLeader(for moved: UInt64) -> NodeID? {
        let incoming = cluster.operations.onShards.compactMap { status in
            status.record.work.flatMap {
                cluster.serving($0.target)
                    ?? cluster.formations.firstLeader(of: $0.target, among: cluster.operations)
            }
        }
        func level(_ node: NodeStatus, adding more: UInt64) -> UInt64 {
            // Moves under way are taken to be like this one.
            let expected = moved * UInt64(incoming.count { $0 == node.record.id })
            return (cluster.rate(ofNode: node.record.id) + expected + more) * 1_000
                / UInt64(max(1, node.weight))
        }
        let best = cluster.nodes.elements.filter { $0.isEligible && $0.mayLead }
            .min {
                (level($0, adding: moved), $0.replicas) < (level($1, adding: moved), $1.replicas)
            }
        if let best, let source = cluster.serving(group).flatMap({ cluster.nodes[$0] }),
            level(best, adding: moved + margin) <= level(source, adding: 0)
        {
            return best.record.id
        }
        let spares = cluster.places(now: cluster.now).spares
        return spares.dropLast(Int(cluster.runtime[.sparesReserved])).first ?? best?.record.id
    }

    /// Of groups with about equal rates, the one whose leader's node has the fewest requests.
    private func leastBusyGroup() -> (group: GroupID, rate: UInt64)? {
        let kind = cluster.groups[group]?.kind
        var best: (rank: (UInt64, UInt64), group: GroupID, rate: UInt64)?
        for other in cluster.groups.elements
        where other.record.id != group && other.record.state == .active && other.kind == kind {
            let id = other.record.id
            guard let rate = cluster.rate(of: id, now: cluster.now), !cluster.operations.isBusy(id),
                cluster.roomForShards(in: other) != nil,
                other.record.placements.allSatisfy({
                    cluster.nodes[$0.node]?.isFit(disk: $0.disk) == true
                })
            else { continue }
            let rank = (rate / max(1, limit / 10), cluster.rate(ofNode: other.leader.node))
            if best.map({ rank < $0.rank }) ?? true { best = (rank, id, rate) }
        }
        return best.map { ($0.group, $0.rate) }
    }
}
