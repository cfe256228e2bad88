// No node costs much more than its share. `Balancer` pursues this in rounds; an operator's request needs none.

import KVBase

struct CostGoal: Goal {
    /// Lower-priority goals may load a node up to this many thousandths of the target load level. The limit is well
    /// below the load of a balanced node, or noise would sooner or later admit a change that unbalances the load.
    private static let limit = 900

    let name = GoalName.cost
    var now = Instant.origin
    /// Whether a load balancing round is moving load or measuring the result, so that other goals must not move load.
    var isRoundOpen = false
    var isTakingSteps = false
    /// The groups involved in unfinished steps of the load balancing round, which other goals must leave alone.
    var reserved: [GroupID] = []
    var overloaded: [NodeID] = []

    /// Offers, in order, all steps that would even out CPU load, for an operator's rebalance. It ignores the policy's
    /// modes, waiting times, backoff and the copy budget, and reports no impasses. Equal `newGroup` destinations mean
    /// the same group.
    func search(in layout: Layout, _ source: any GoalSource, offer: (GoalStep) -> StepResponse)
        -> [Impasse]
    {
        var (layout, watch) = (layout, ShardWatch())
        layout.anticipate([])
        let uneven = layout.nodes(above: Thresholds.start, errors: 2)
        let scarce = uneven.filter { !Triggers.isAmple(layout.nodes[$0], layout.policy) }
        watch.observe(layout.busyGroups(ledBy: scarce), in: source, now: now)
        let copies =
            !scarce.isEmpty || uneven.contains { layout.level($0) >= Thresholds.requestedCost }
        let permits = (copies ? Urgency.moderate : .light).permits(
            .script, layout.policy, modes: [.auto, .propose, .off], bytes: .max)
        let forecast = Forecast(layout, ShardCatalog(source, watch: watch, now: now), permits)
        guard uneven.contains(where: forecast.relieves) else { return [] }
        for step in forecast.script {
            if offer(step) == .stop { break }
        }
        return []
    }

    func objection(to change: LayoutChange, in layout: Layout) -> String? {
        let policy = layout.policy
        let isPursued = policy.relief != .off || policy.rebalance != .off || policy.isRebalancing
        return isPursued && !allows(change, in: layout) ? "that would unbalance the load" : nil
    }

    private func allows(_ change: LayoutChange, in layout: Layout) -> Bool {
        switch change {
        case .leader(let id, let node):
            guard let group = layout[id], let node = layout.index(of: node) else { return true }
            return allows(group.load, from: group, to: group, leader: node, in: layout)
        case .replica(let id, let from, let to):
            // The weight 0 asks for the node to be emptied.
            guard let group = layout[id], let from = layout.index(of: from),
                let to = layout.index(of: to), layout.nodes[from].facts.replicaWeight != 0
            else { return true }
            var moved = group
            moved.members = group.members.map { $0 == from ? to : $0 }
            // If the leader's replica goes, any member may be elected.
            let leaders: [Int?] = group.leader == from ? moved.members : [group.leader]
            return leaders.allSatisfy {
                allows(group.load, from: group, to: moved, leader: $0, in: layout)
            }
        case .newGroup(let load, let from, let members, let leader):
            guard let source = layout[from] else { return true }
            var target = source
            target.members = members.compactMap { layout.index(of: $0) }
            return allows(
                load, from: source, to: target, leader: layout.index(of: leader), in: layout)
        case .shard(let load, let from, let to, _):
            guard let source = layout[from], let target = layout[to] else { return true }
            return allows(load, from: source, to: target, leader: target.leader, in: layout)
        case .merge(let load, let from, let to):
            // Levels are relative, so in a quiet cluster even a cold shard would seem to unbalance them.
            guard isTakingSteps || overloaded.contains(layout[to]?.facts.leader ?? .none) else {
                return true
            }
            return allows(.shard(load, from: from, to: to), in: layout)
                && (!isRoundOpen || load.leader <= layout.negligible)
        }
    }

    private func allows(
        _ load: Load, from source: Layout.Group, to target: Layout.Group, leader: Int?,
        in layout: Layout
    ) -> Bool {
        guard !reserved.contains(source.id), !reserved.contains(target.id) else { return false }
        // A round measures afresh. If it begins in a pause between bursts, even the largest of them looks negligible.
        guard !(isRoundOpen && source.isBursty) else { return false }
        let shift = Shift(load, from: source, to: target.members, leader: leader)
        if shift.changes.allSatisfy({ $0.cost <= layout.negligible }) { return true }
        guard !isRoundOpen else { return false }
        return shift.peak(in: layout) <= layout.target.scaled(Self.limit)
            || shift.changes.contains {
                layout.level($0.node) > layout.target.scaled(Thresholds.start)
                    && shift.relieves($0.node, by: layout.negligible, in: layout)
            }
    }
}
