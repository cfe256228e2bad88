// Balances nodes by cost. `Balancer` decides; this rule connects it to the controller.

import BalanceCore
import KVBase
import ShardCore

struct LoadBalanceRule: Rule {
    private static let idleInterval = Nanoseconds.seconds(10)
    /// A new controller needs this long to know the load.
    private static let warmUp = Nanoseconds.seconds(30)
    /// A proposal is withdrawn at this imbalance, which is below the one that starts a round.
    private static let evenImbalance = 1_050

    /// A step that waits for `kvctl apply`.
    private struct Proposed: Sendable {
        var proposal: Proposal
        var node: NodeLoad

        func matches(_ record: OperationRecord) -> Bool {
            guard record.rule == proposal.origin else { return false }
            return switch proposal.action {
            case .shards(let plan):
                record.kind == plan.kind && record.work?.shard == plan.work.shard
                    && record.work?.cut == plan.work.cut
            case .replica(let plan): record.kind == .replaceReplica && record.old == plan.old
            case .transferLeader(_, let node): record.kind == .transfer && record.new.node == node
            default: false
            }
        }
    }

    private(set) var balancer = Balancer(firstCheckID: 0)
    private var evaluatedAt: Instant?
    private var hasStepEnded = false
    /// Since when load has been uneven that only existing groups may take, so that an empty one is worth keeping.
    private var unevenSince: Instant?
    private var scope = CopyScope.everything
    private var host = SharedHost()
    /// The nodes that the open round has relieved so far.
    private var relieved: [NodeID] = []
    private var proposed = SortedRecords<GroupID, Proposed>()

    /// Load that a set `split.rate` allows is no overload, and `GroupRateRule` reports the groups above it.
    var overloads: [Overload] {
        balancer.overloads.filter {
            $0.obstacle == .allNodesBusy
                || scope == .everything && $0.obstacle != .splitRate
        }
    }

    func interval(_ settings: ControllerSettings) -> Nanoseconds {
        balancer.isActive ? .milliseconds(100) : .seconds(1)
    }

    mutating func observe(_ event: RuleEvent, now: Instant) {
        if case .replicaDeleted = event { return }
        if balancer.isActive { hasStepEnded = true }
        // The balancer had budgeted a handover, which copies nothing.
        if case .operationEnded(let record) = event,
            record.rule == .hotShard || record.rule == .rebalance,
            let work = record.work, work.method?.kind == .fallbackCopy
        {
            balancer.charge(Int(clamping: work.bytes), age: .zero, now: now)
        }
        if case .groupDissolved(let group) = event { proposed.remove(group) }
        if case .operationEnded(let record) = event, hasProposed(record) {
            proposed.remove(record.group)
        }
    }

    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        guard isDue(cluster) else { return [] }
        var proposals = evaluatedAt == nil ? takeOver(cluster) : []
        (evaluatedAt, hasStepEnded) = (cluster.now, false)
        // A round keeps the means that its prediction counted on.
        scope = relieved.isEmpty ? CopyScope(cluster) : max(scope, CopyScope(cluster))
        host.observe(cluster)
        let input = BalanceInput(cluster, scope: scope, host: host, changes: balancer.changes)
        let output = balancer.evaluate(input.snapshot, shards: input, now: cluster.now)
        let isUneven = scope == .wholeShards && balancer.imbalance > Self.evenImbalance
        unevenSince = isUneven ? unevenSince ?? cluster.now : nil
        proposals += output.results.map { note($0) }
        if !output.results.isEmpty { relieved = [] }
        var admission = StepAdmission()
        for step in output.steps { proposals += take(step, &admission, in: cluster) }
        return proposals
    }

    /// Counts the shard moves of earlier controllers towards the budget, and closes a prediction that they left open.
    private mutating func takeOver(_ cluster: any ClusterView) -> [Proposal] {
        let now = cluster.now
        let last = cluster.log.decisions.last { $0.check != nil }
        balancer = Balancer(firstCheckID: max((last?.check?.id ?? 0) + 1, cluster.wallClock(now)))
        for status in cluster.operations.elements where !status.isProposed {
            let record = status.record
            guard record.rule == .hotShard || record.rule == .rebalance, record.parent == .none,
                record.step == .done || !record.isFinished,
                let work = record.work, work.moving != .none, !work.isHandover
            else { continue }
            balancer.charge(Int(clamping: work.bytes), age: cluster.age(status, now: now), now: now)
        }
        guard let last, var check = last.check, check.verdict == .pending else { return [] }
        check.verdict = .inconclusive
        return [
            Proposal(
                action: .note(nodes: last.nodes),
                reason:
                    "load balancing cannot measure the effect of its last step: the active controller has changed",
                check: check)
        ]
    }

    private func isDue(_ cluster: any ClusterView) -> Bool {
        guard let evaluatedAt else { return cluster.clock != nil }
        let elapsed = cluster.now - evaluatedAt
        if hasStepEnded || elapsed >= Self.idleInterval { return true }
        guard elapsed >= .seconds(1) else { return false }
        return !relieved.isEmpty || cluster.loads.groups.elements.contains { $0.cost != .zero }
            || balancer.nodeLoads.contains { $0.cost > 0 }
    }

    private mutating func take(
        _ step: BalanceStep, _ admission: inout StepAdmission, in cluster: any ClusterView
    ) -> [Proposal] {
        let origin: RuleName = step.isRelief ? .hotShard : .rebalance
        let waits = cluster.mode(of: origin) == .propose
        let isDuplicate = [RuleName.hotShard, .rebalance].contains { rule in
            cluster.isProposed(rule) { $0.group == step.group }
        }
        if waits, isDuplicate { return [] }
        let action: Proposal.Action
        let reason: String
        do throws(DatabaseError) {
            let planned = try cluster.plan(step)
            try admission.admit(planned, isRelief: step.isRelief, in: cluster)
            switch planned {
            case .shard(let plan, let text): (action, reason) = (.shards(plan), text)
            case .replica(let plan, let text): (action, reason) = (.replica(plan), text)
            case .leader(let group, _, let to, let text):
                (action, reason) = (.transferLeader(group, to: to.node), text)
            }
        } catch {
            balancer.refused(step, reason: error.message, now: cluster.now)
            let text = "\(cluster.describe(step.node)); \(error.message)"
            return [Proposal(action: .refusal(.node(step.node.id)), origin: origin, reason: text)]
        }
        let proposal = Proposal(action: action, origin: origin, reason: reason)
        if waits {
            proposed.set(Proposed(proposal: proposal, node: step.node), for: step.group)
            return [proposal]
        }
        let isFirst = relieved.isEmpty
        if !relieved.contains(step.node.id) { relieved.append(step.node.id) }
        guard isFirst else { return [proposal] }
        let prediction = Proposal(
            action: .note(nodes: relieved, group: step.group),
            reason: "load balancing starts: \(cluster.describe(step.node))", check: step.check)
        return [prediction, proposal]
    }

    private func note(_ result: RoundResult) -> Proposal {
        let check = result.check
        let outcome =
            switch check.verdict {
            case .met where result.isLimitedByLoad:
                "reached the best possible layout: the remaining load cannot be divided"
            case .met: "met its prediction"
            case .missed: "missed its prediction, and backs off"
            case .inconclusive, .pending:
                "cannot check its prediction: the load or the cluster has changed"
            }
        return Proposal(
            action: .note(nodes: Array(relieved.prefix(8))), reason: "load balancing \(outcome)",
            check: check)
    }

    // MARK: Other rules

    /// A step that an operator has paused may stay so for days, and nothing waits for it.
    func isTakingSteps(in cluster: any ClusterView) -> Bool {
        balancer.isActive
            && !cluster.operations.open.contains { $0.record.isPaused && $0.record.rule != nil }
    }

    func hasProposed(_ record: OperationRecord) -> Bool {
        proposed[record.group]?.matches(record) == true
    }

    func objection(to record: OperationRecord, in cluster: any ClusterView) -> String? {
        let own = proposed[record.group].flatMap { $0.matches(record) ? $0.node : nil }
        if own == nil {
            // From an earlier controller, or from before `split.rate` was reset.
            guard record.rule == .hotShard, cluster.runtime.explicit(.splitRate) == nil,
                cluster.now - cluster.actingSince >= Self.warmUp
            else { return nil }
        }
        let node = own?.id ?? cluster.serving(record.group)
        guard let load = balancer.nodeLoads.first(where: { $0.id == node }),
            load.imbalance <= Self.evenImbalance
                || own.map({ load.cost < $0.cost / 2 }) ?? !balancer.mayCopy(for: load.id)
        else { return nil }
        return "the load of \(cluster.name(load.id)) has fallen"
    }

    func veto(_ change: LayoutChange, in cluster: any ClusterView) -> String? {
        guard
            cluster.mode(of: .hotShard) != .off || cluster.mode(of: .rebalance) != .off
                || cluster.operations.open.contains(where: { $0.record.kind == .rebalance })
        else { return nil }
        return allows(change, in: cluster) ? nil : "that would unbalance the load"
    }

    private func allows(_ change: LayoutChange, in cluster: any ClusterView) -> Bool {
        func allowsMove(of shard: ShardID, to target: GroupID?) -> Bool {
            guard let source = cluster.shards[shard]?.group, let target else { return true }
            let load = cluster.loads.shards[shard].map { Load($0.cost, requests: $0.operations) }
            return balancer.allowsShardMove(of: load ?? .zero, from: source, to: target)
        }
        switch change {
        case .leader(let group, let node): return balancer.allowsTransfer(of: group, to: node)
        case .replica(let group, let from, let to):
            // The weight 0 asks for the node to be emptied.
            return cluster.nodes[from]?.weight == 0
                || balancer.allowsReplicaMove(of: group, from: from, to: to)
        case .shard(let shard, let group): return allowsMove(of: shard, to: group)
        case .merge(let lower, let upper):
            return allowsMove(of: upper, to: cluster.shards[lower]?.group)
        case .dissolve:
            let isWaiting = unevenSince.map {
                cluster.now - $0 <= cluster.runtime.time(.rebalanceSustain)
            }
            return !isTakingSteps(in: cluster) && isWaiting != true
        }
    }
}
