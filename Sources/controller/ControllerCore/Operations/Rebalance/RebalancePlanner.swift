import BalanceCore
import KVBase
import ShardCore

/// Plans the steps of a `Rebalance`. A forecast applies them to a scratch copy of the records.
public struct RebalancePlanner {
    var cluster: ClusterRecords

    /// The balancing goals in the order in which a rebalance pursues them. Replica counts come first, because a node
    /// can lead only the groups that it holds.
    private static let requestedGoals: [GoalName] = [
        .replicaCount, .cost, .nodeBytes, .groupBytes, .leaderCount,
    ]

    // MARK: Planning

    /// Returns what a rebalance would do, or throws why it is refused.
    public func planRebalance(now: Instant) throws(DatabaseError) -> RebalancePlan {
        if let running = cluster.operations.open.first(where: { $0.record.kind == .rebalance }) {
            throw cluster.isWorkedOn("cluster rebalancing", running)
        }
        let plan = forecastRebalance(RebalanceLimits(since: .max), now: now)
        if plan.steps.isEmpty, let obstacle = cluster.obstacleToRebalance() {
            throw DatabaseError(
                .refused,
                "\(obstacle); the affected groups cannot be rebalanced, and the others are "
                    + "balanced; see: kvctl doctor"
            )
        }
        guard !plan.steps.isEmpty else {
            throw DatabaseError(
                .refused,
                "nothing to rebalance: \(plan.before.summary); rebalancing acts when a node "
                    + "holds two more replicas than another of its weight or leads two more "
                    + "groups, when it can relieve a busy node or bring one closer to its share of "
                    + "the data, or when moving a shard narrows a "
                    + "gap of more than \(quantity(cluster.runtime[.splitBytes] / 2)) between comparable "
                    + "groups"
                    + (cluster.mode(of: .hotShard) == .off
                        ? "; split.hot is off, so no shard is split and no group is formed" : "")
                    + (plan.unevenData.map { "; \($0)" } ?? ""))
        }
        return plan
    }

    func nextRebalanceStep(_ limits: RebalanceLimits, isSettled: Bool, balancesLoad: Bool)
        -> RebalanceStep?
    {
        let (input, planner) = (requestedInput(limits), requestedPlanner(limits))
        var next = spreadStep(limits)
        for goal in Self.requestedGoals where next == nil && (isSettled || goal == .replicaCount) {
            guard goal != .cost || balancesLoad else { continue }
            next = GoalTurn(goal, of: planner, input).step?.planned
        }
        return next
    }

    func forecastRebalance(_ limits: RebalanceLimits, now: Instant) -> RebalancePlan {
        var trial = self
        var limits = limits
        var plan = RebalancePlan(
            steps: [], isCut: false, before: cluster.balance, after: cluster.balance, bytes: 0)
        func add(_ step: RebalanceStep) -> Bool {
            guard plan.steps.count < Rebalance.stepsMax else {
                plan.isCut = true
                return false
            }
            plan.steps.append(step)
            plan.bytes += trial.simulate(step)
            switch step {
            case .replica: break
            case .shard(let move, _):
                limits.shards.append(move.work.moving)
                limits.adjustable.append(move.work.moving)
            case .leader(let group, _, _, _): limits.leaders.append(group)
            }
            return true
        }
        while let step = trial.spreadStep(limits), add(step) {}
        for goal in Self.requestedGoals {
            if goal == .nodeBytes {
                // Each step needs a new planner, because it may use a group that the previous one formed.
                func takeTurn() -> GoalTurn {
                    GoalTurn(goal, of: trial.requestedPlanner(limits), trial.requestedInput(limits))
                }
                var turn = takeTurn()
                while let step = turn.step?.planned, add(step) { turn = takeTurn() }
                plan.unevenData =
                    turn.refusal?.text
                    ?? turn.impasses.first.map { "\($0.problem), but \($0.obstacle)" }
                continue
            }
            var planner = trial.requestedPlanner(limits)
            guard goal == .cost else {
                while let (wanted, step) = GoalTurn(goal, of: planner, trial.requestedInput(limits))
                    .step, add(step)
                {
                    planner.assume(wanted)
                }
                continue
            }
            // The groups that earlier steps form. For look-up only.
            var formed: [MoveTarget?: MoveTarget] = [:]
            planner.search(goal, in: trial.requestedInput(limits)) { wanted in
                // The parts of a split shard must be measured before steps on them can be named.
                guard let step = try? trial.cluster.plan(wanted, to: formed[wanted.target]),
                    add(step)
                else {
                    plan.isCut = true
                    return .skip
                }
                limits.leaders.append(wanted.group)
                if case .shard(let move, _) = step, !move.formsOn.isEmpty,
                    let id = trial.cluster.groups.records.last?.record.id
                {
                    formed[wanted.target] = .found(id)
                }
                return .skip
            }
        }
        plan.after = trial.cluster.balance
        return plan
    }

    private func spreadStep(_ limits: RebalanceLimits) -> RebalanceStep? {
        cluster.replicaToSpread {
            !limits.groups.contains($0) && cluster.operations.working(on: $0) == nil
        }
        .map { .replica($0.plan, reason: $0.reason) }
    }

    private func requestedInput(_ limits: RebalanceLimits) -> BalanceInput {
        // An operator who turns `split.hot` off wants neither splits nor new groups.
        let scope = min(
            CopyScope(cluster), cluster.mode(of: .hotShard) == .off ? .wholeShards : .everything)
        return BalanceInput(cluster, scope: scope, requested: limits)
    }

    private func requestedPlanner(_ limits: RebalanceLimits) -> Planner {
        cluster.balancer.planner(onRequest: requestedInput(limits).snapshot)
    }

    /// Changes this planner's copy of the records as if the step were done, and returns the bytes that it would
    /// copy.
    private mutating func simulate(_ step: RebalanceStep) -> UInt64 {
        switch step {
        case .replica(let plan, _):
            guard let group = cluster.groups[plan.group] else { return 0 }
            let successor = group.record.placements.first { $0.node != plan.old.node }
            cluster.groups.move(
                plan.old, of: plan.group, to: plan.node, plan.disk, on: &cluster.nodes)
            if group.leader.node == plan.old.node, let successor {
                cluster.groups.lead(plan.group, from: successor.node, on: &cluster.nodes)
            }
            return plan.bytes
        case .shard(let plan, _): return simulate(plan)
        case .leader(let group, _, let to, _):
            cluster.groups.lead(group, from: to.node, on: &cluster.nodes)
            return 0
        }
    }

    private mutating func simulate(_ plan: ShardPlan) -> UInt64 {
        var moving = plan.shard
        if let cut = plan.work.cut {
            var lower = plan.shard
            lower.epoch = lower.epoch.next()
            var upper = lower
            upper.id = IDAllocators.take(&cluster.ids.shard)
            (lower.range.end, upper.range.start) = (cut, cut)
            let (load, size) = (cluster.loads.shards[lower.id], cluster.shards.reports[lower.id])
            cluster.loads.follow([lower, upper], in: cluster.shards, now: cluster.now)
            cluster.shards.change([lower, upper], removed: [])
            // A later step may split the lower part again.
            if let load { cluster.loads.assume(load.spread.part(below: cut), of: lower.id) }
            if let size, var estimate = cluster.shards.reports[lower.id] {
                estimate.spread = size.spread.part(below: cut)
                _ = cluster.shards.observe(estimate)
            }
            moving = plan.movesUpper ? upper : lower
        }
        guard plan.moves else { return 0 }
        moving.group = plan.work.target
        if let leader = plan.formsOn.first {
            var group = cluster.ids.newGroup(on: plan.formsOn, engine: plan.table.engine)
            group.state = .active
            cluster.groups.insert(GroupRecord(group: group), on: &cluster.nodes)
            cluster.groups.lead(group.id, from: leader.node, on: &cluster.nodes)
            cluster.groups.update(group.id) { $0.isServing = true }
            moving.group = group.id
        }
        cluster.shards.set(moving)
        cluster.loads.move(moving.id, from: plan.work.source, to: moving.group)
        return plan.work.isHandover ? 0 : cluster.shards.size(of: moving.id)?.bytes ?? 0
    }
}

extension KeySpread {
    /// Returns the distribution that the lower shard would have after a split at `cut`: the part below `cut`, rescaled
    /// to the whole.
    fileprivate func part(below cut: Bytes) -> KeySpread {
        guard let total = below(cut), total > 0 else { return KeySpread() }
        let kept = marks.filter { compareBytes($0.key, cut) < 0 }.map {
            Mark(
                key: $0.key,
                below: UInt16(Self.whole.share(min(total, UInt64($0.below)), of: total)))
        }
        return KeySpread(kept + [Mark(key: cut, below: UInt16(Self.whole))])
    }
}
