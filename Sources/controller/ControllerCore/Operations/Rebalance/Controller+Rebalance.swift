// Plans the steps of a `Rebalance`. A forecast applies them to a scratch copy of the controller.

import BalanceCore
import KVBase
import ShardCore

extension Controller: RebalanceCluster {
    /// The order of work, not of priority. Replicas go first, because a node can lead only the groups that it holds.
    private static let requestedGoals: [GoalName] = [
        .replicaCount, .cost, .groupBytes, .leaderCount,
    ]

    // MARK: Planning

    /// What `rebalance` would do, or why it is refused.
    public func planRebalance(now: Instant) throws(DatabaseError) -> RebalancePlan {
        if let running = operations.open.first(where: { $0.record.kind == .rebalance }) {
            throw isWorkedOn("cluster rebalancing", running)
        }
        let plan = forecastRebalance(RebalanceLimits(since: .max), now: now)
        if plan.steps.isEmpty, let obstacle = obstacleToRebalance() {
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
                    + "groups, when it can relieve a busy node, or when moving a shard narrows a "
                    + "gap of more than \(quantity(runtime[.splitBytes] / 2)) between comparable "
                    + "groups"
                    + (mode(of: .hotShard) == .off
                        ? "; split.hot is off, so no shard is split and no group is formed" : ""))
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
            steps: [], isCut: false, before: balance, after: balance, bytes: 0)
        func add(_ step: RebalanceStep) -> Bool {
            guard plan.steps.count < Rebalance.stepsMax else {
                plan.isCut = true
                return false
            }
            plan.steps.append(step)
            plan.bytes += trial.simulate(step)
            switch step {
            case .replica: break
            case .shard(let move, _): limits.shards.append(move.work.moving)
            case .leader(let group, _, _, _): limits.leaders.append(group)
            }
            return true
        }
        while let step = trial.spreadStep(limits), add(step) {}
        for goal in Self.requestedGoals {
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
                guard let step = try? trial.plan(wanted, to: formed[wanted.target]), add(step)
                else {
                    plan.isCut = true
                    return .skip
                }
                limits.leaders.append(wanted.group)
                if case .shard(let move, _) = step, !move.formsOn.isEmpty,
                    let id = trial.groups.records.last?.record.id
                {
                    formed[wanted.target] = .found(id)
                }
                return .skip
            }
        }
        plan.after = trial.balance
        return plan
    }

    private func spreadStep(_ limits: RebalanceLimits) -> RebalanceStep? {
        replicaToSpread { !limits.groups.contains($0) && operations.working(on: $0) == nil }
            .map { .replica($0.plan, reason: $0.reason) }
    }

    private func requestedInput(_ limits: RebalanceLimits) -> BalanceInput {
        // An operator who turns `split.hot` off wants neither splits nor new groups.
        let scope = min(CopyScope(self), mode(of: .hotShard) == .off ? .wholeShards : .everything)
        return BalanceInput(self, scope: scope, requested: limits)
    }

    private func requestedPlanner(_ limits: RebalanceLimits) -> Planner {
        balancer.planner(onRequest: requestedInput(limits).snapshot)
    }

    /// Takes a step as if it were done, in a copy of the controller that forecasts. Returns the bytes to copy.
    private mutating func simulate(_ step: RebalanceStep) -> UInt64 {
        switch step {
        case .replica(let plan, _):
            guard let group = groups[plan.group] else { return 0 }
            let successor = group.record.placements.first { $0.node != plan.old.node }
            groups.move(plan.old, of: plan.group, to: plan.node, plan.disk, on: &nodes)
            if group.leader.node == plan.old.node, let successor {
                groups.lead(plan.group, from: successor.node, on: &nodes)
            }
            return plan.bytes
        case .shard(let plan, _): return simulate(plan)
        case .leader(let group, _, let to, _):
            groups.lead(group, from: to.node, on: &nodes)
            return 0
        }
    }

    private mutating func simulate(_ plan: ShardPlan) -> UInt64 {
        var moving = plan.shard
        if let cut = plan.work.cut {
            var lower = plan.shard
            lower.epoch = lower.epoch.next()
            var upper = lower
            upper.id = IDAllocators.take(&ids.shard)
            (lower.range.end, upper.range.start) = (cut, cut)
            let (load, size) = (loads.shards[lower.id], shards.reports[lower.id])
            loads.follow([lower, upper], in: shards, now: now)
            shards.change([lower, upper], removed: [])
            // A later step may split the lower part again.
            if let load { loads.assume(load.spread.part(below: cut), of: lower.id) }
            if let size, var estimate = shards.reports[lower.id] {
                estimate.spread = size.spread.part(below: cut)
                _ = shards.take(estimate)
            }
            moving = plan.movesUpper ? upper : lower
        }
        guard plan.moves else { return 0 }
        moving.group = plan.work.target
        if let leader = plan.formsOn.first {
            var group = ids.newGroup(on: plan.formsOn, engine: plan.table.engine)
            group.state = .active
            groups.insert(GroupRecord(group: group), on: &nodes)
            groups.lead(group.id, from: leader.node, on: &nodes)
            groups.update(group.id) { $0.isServing = true }
            moving.group = group.id
        }
        shards.set(moving)
        loads.move(moving.id, from: plan.work.source, to: moving.group)
        return plan.work.isHandover ? 0 : shards.size(of: moving.id)?.bytes ?? 0
    }

    // MARK: Statistics

    var isBalancerBusy: Bool { balancer.isTakingSteps }

    func requestRate(of group: GroupID) -> UInt64 { loads.operations(of: group) }

    /// The balance according to the latest reports.
    public var balance: ClusterBalance {
        var balances = SortedRecords<NodeID, NodeBalance>()
        for node in nodes.elements where !node.groups.isEmpty || node.isEligible {
            balances.set(
                NodeBalance(
                    node: node.record.id, weight: node.weight, replicas: node.replicas,
                    leaders: node.leaders, operations: 0, bytes: 0), for: node.record.id)
        }
        var forecasts: [GroupForecast] = []
        for group in groups.elements {
            let id = group.record.id
            let forecast = GroupForecast(
                group: id, operations: loads.operations(of: id), bytes: shards.bytes(in: id),
                shards: shards.count(in: id))
            forecasts.append(forecast)
            for placement in group.record.placements {
                balances.update(placement.node) { node in
                    node.bytes += forecast.bytes
                    if placement.node == group.leader.node {
                        node.operations += forecast.operations
                    }
                }
            }
        }
        return ClusterBalance(nodes: Array(balances.elements), groups: forecasts)
    }

    // MARK: Starting

    /// Carries out `OperationAction.beginRebalanceStep`.
    mutating func beginPart(
        _ step: RebalanceStep, of id: OperationID, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard let parent = operations[id]?.record else { return }
        let part = "part of operation \(parent.id): "
        switch step {
        case .replica(let plan, let reason):
            start(
                plan, origin: parent.origin, reason: part + reason, parent: parent.id, now: now,
                into: &effects)
        case .shard(let plan, let reason):
            start(
                plan, origin: parent.origin, reason: part + reason, parent: parent.id, now: now,
                into: &effects)
        case .leader(let group, let from, let to, let reason):
            let record = OperationRecord(
                id: operations.takeID(), kind: .transfer, step: .moving,
                origin: parent.origin, reason: part + reason, parent: parent.id, group: group,
                old: from, new: to)
            begin(
                OperationChange(record: record, usesIDs: true), request: nil,
                "moves the leader of group \(group) from \(name(from.node)) to \(name(to.node))",
                now: now, into: &effects)
        }
    }
}

extension KeySpread {
    /// The spread of the lower shard after a split.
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
