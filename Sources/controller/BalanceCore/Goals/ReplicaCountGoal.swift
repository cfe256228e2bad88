// Nodes hold replicas in proportion to their weights. By itself, the rule copies large replicas only to nodes that also
// lack data, because an idle group costs next to nothing.

import KVBase

public struct ReplicaCountGoal: Goal {
    /// The most source nodes, and the most target nodes, that one search tries. For each pair, it gives up after twice
    /// this many groups were skipped.
    private static let triesMax = 8
    /// The largest replica that is worth a copy for the count alone.
    private static let smallBytesMax = 256 << 20

    let name = GoalName.replicaCount

    /// Whether `to` would still have no more replicas per weight than `from` after receiving one from it. Such a move
    /// never has to be reversed.
    public static func improves(
        from: (replicas: Int, weight: Int), to: (replicas: Int, weight: Int)
    ) -> Bool {
        from.replicas > 0 && to.weight > 0
            && (from.replicas - 1) * to.weight >= (to.replicas + 1) * from.weight
    }

    /// Whether the node has too few replicas, and another has one that could move there.
    static func canFill(_ node: Int, in layout: Layout) -> Bool {
        layout.nodes.indices.contains { from in
            layout.nodes[from].facts.replicaWeight != nil
                && improves(from: layout.fill(from), to: layout.fill(node))
                && layout.nodes[from].groups.contains {
                    layout.keepsSpread(layout.groups[$0], from: from, to: node)
                }
        }
    }

    func search(in layout: Layout, _ source: any GoalSource, offer: (GoalStep) -> StepResponse)
        -> [Impasse]
    {
        let fill = layout.fill
        func rank(_ node: Int, beside other: Int) -> Int {
            fill(node).replicas * fill(other).weight
        }
        let usable = layout.nodes.indices.filter { layout.nodes[$0].facts.replicaWeight != nil }
        let full = usable.filter { fill($0).replicas > 0 }
            .sorted { (rank($0, beside: $1), $1) > (rank($1, beside: $0), $0) }
        let empty = usable.filter { layout.nodes[$0].facts.takesReplicas }
            .sorted { (rank($0, beside: $1), $0) < (rank($1, beside: $0), $1) }
        let shares = DataShares(layout)
        var impasse: Impasse?
        for to in empty.prefix(Self.triesMax) {
            for from in full.prefix(Self.triesMax)
            where Self.improves(from: fill(from), to: fill(to)) {
                let (giver, taker, count) = (layout.id(from), layout.id(to), fill(from).replicas)
                let reason =
                    "\(source.describe(.node(giver))) holds \(count) replica\(count == 1 ? "" : "s") "
                    + "with weight \(fill(from).weight), \(source.describe(.node(taker))) "
                    + "\(fill(to).replicas) with weight \(fill(to).weight)"
                var skipped = 0
                for id in groups(from: from, to: to, shares, in: layout)
                where skipped < 2 * Self.triesMax {
                    let action = BalanceStep.Action.moveReplica(id, from: giver, to: taker)
                    switch offer(GoalStep(goal: name, action: action, group: id, reason: reason)) {
                    case .stop: return []
                    case .skip: skipped += 1
                    case .held: break
                    case .blocked(let obstacle):
                        impasse = impasse ?? Impasse(group: id, problem: reason, obstacle: obstacle)
                    }
                }
            }
        }
        return impasse.map { [$0] } ?? []
    }

    /// Returns the groups whose replica can move between the nodes without sharing more zones or hosts, best first.
    /// Quorum groups come first if `from` has more of them than `to` (their shards cannot move, so only this spreads
    /// their keys), and otherwise last. If `to` is short of data, those that even out bytes best are next, because a
    /// shard would be copied to every member. Then come the smallest in whole GiB, and those that `from` does not lead.
    private func groups(from: Int, to: Int, _ shares: DataShares, in layout: Layout) -> [GroupID] {
        let gap = shares.isShort(to) ? shares.excess(from) - shares.excess(to) : 0
        let takesAnySize =
            layout.policy.isRequested || shares.shares[from] == nil || shares.isUnderfilled(to)
        func leaderless(_ node: Int) -> Int {
            layout.nodes[node].groups.count { layout.groups[$0].facts.isLeaderless }
        }
        let leaderlessRank = leaderless(from) > leaderless(to) ? 0 : 2
        return layout.nodes[from].groups.compactMap { index -> (Int, Int, Int, Int, GroupID)? in
            let group = layout.groups[index]
            guard takesAnySize || group.dataBytes <= Self.smallBytesMax,
                layout.keepsSpread(group, from: from, to: to)
            else { return nil }
            let narrowing = max(0, min(group.dataBytes, gap - group.dataBytes))
            return (
                group.facts.isLeaderless ? leaderlessRank : 1, -narrowing, group.facts.bytes >> 30,
                group.leader == from ? 1 : 0, group.id
            )
        }.sorted(by: <).map(\.4)
    }
}

extension Layout {
    func fill(_ node: Int) -> (replicas: Int, weight: Int) {
        (nodes[node].groups.count, nodes[node].facts.replicaWeight ?? 0)
    }
}
