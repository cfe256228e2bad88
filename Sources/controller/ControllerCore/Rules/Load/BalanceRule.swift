// The rules `split.hot` and `rebalance`. The planner decides; this connects it to the controller.

import BalanceCore
import KVBase
import ShardCore

struct BalanceRule: Rule {
    /// How long a newly active controller needs to learn the cluster's load from reports.
    private static let warmUp = Nanoseconds.seconds(30)
    /// The load, in thousandths of a node's fair share, at or below which a proposal to relieve the node is withdrawn.
    /// It is lower than the imbalance that starts a round of balancing.
    private static let evenImbalance = 1_050

    /// A step that balances CPU load and waits for `kvctl ops apply`, with its node's load when it was proposed.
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
    /// When the load became uneven while `scope` allows only moves of whole shards between existing groups, or nil if
    /// that is not the case now. Empty groups are kept for a while as targets for such moves.
    private var unevenSince: Instant?
    private var scope = CopyScope.everything
    private var schedule = GoalSchedule()
    private var host = SharedHost()
    /// The nodes from which the current round of balancing has moved load so far.
    private var relieved: [NodeID] = []
    /// The `DecisionCheck.id` of the last round of balancing whose prediction was written to the event log.
    private var announced: UInt64?
    private var proposed = SortedRecords<GroupID, Proposed>()

    /// The overloaded nodes to report to operators. If `split.rate` is set explicitly, load within that rate does not
    /// count as overload, and groups above it are reported as hot groups instead.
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
        schedule.observe(event, now: now)
        if balancer.isActive { hasStepEnded = true }
        if case .operationEnded(let record) = event, record.step == .done, let work = record.work {
            balancer.recordChangedShards(in: work.source, now: now)
        }
        // The balancer had budgeted a handover, which copies nothing.
        if case .operationEnded(let record) = event,
            record.rule == .hotShard || record.rule == .rebalance,
            let work = record.work, work.method?.kind == .fallbackCopy
        {
            balancer.charge(Int(clamping: work.bytes), age: .zero, now: now)
        }
        if case .groupDissolved(let group) = event { proposed.remove(group) }
        if case .operationEnded(let record) = event, hasProposedForCost(record) {
            proposed.remove(record.group)
        }
    }

    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        if evaluatedAt != nil { observeSpace(cluster) }
        guard isDue(cluster) else { return [] }
        var proposals = evaluatedAt == nil ? takeOver(cluster) : []
        (evaluatedAt, hasStepEnded) = (cluster.now, false)
        // An open round keeps the scope that its prediction assumed.
        scope = relieved.isEmpty ? CopyScope(cluster) : max(scope, CopyScope(cluster))
        host.observe(cluster)
        let input = BalanceInput(cluster, scope: scope, host: host, changes: balancer.changes)
        let snapshot = input.snapshot
        balancer.observe(snapshot, shards: input, now: cluster.now)
        let isUneven = scope == .wholeShards && balancer.imbalance > Self.evenImbalance
        unevenSince = isUneven ? unevenSince ?? cluster.now : nil
        for goal in GoalName.allCases where schedule.takeTurn(goal, in: cluster) {
            if goal == .replicaCount, let spare = SpareReturn.proposal(in: cluster) {
                return proposals + [spare]
            }
            proposals += goal == .cost ? advanceRound(snapshot, input) : pursue(goal, input)
            // Later goals must see the groups of a step as taken, so they wait for the next evaluation.
            if proposals.contains(where: \.isStep) { break }
        }
        return proposals
    }

    private mutating func observeSpace(_ cluster: any ClusterView) {
        guard schedule.isSpaceReportDue(now: cluster.now) else { return }
        balancer.observe(SpaceInput(cluster).report, now: cluster.now)
        schedule.recordSpaceReport(hasWork: balancer.space.hasWork, now: cluster.now)
    }

    private mutating func advanceRound(_ snapshot: LoadSnapshot, _ input: BalanceInput)
        -> [Proposal]
    {
        let output = balancer.advance(snapshot, shards: input, now: input.cluster.now)
        var proposals = output.results.map { note($0) }
        if !balancer.isRoundOpen { relieved = [] }
        var admission = StepAdmission()
        for step in output.steps { proposals += propose(step, &admission, in: input.cluster) }
        return proposals
    }

    private mutating func pursue(_ goal: GoalName, _ input: BalanceInput) -> [Proposal] {
        let turn = GoalTurn(goal, of: balancer.planner, input)
        let origin: RuleName = goal == .groupRate ? .hotShard : .rebalance
        var proposals: [Proposal] = []
        func add(_ action: Proposal.Action, _ reason: String) {
            proposals.append(Proposal(action: action, origin: origin, reason: reason))
        }
        // A transfer that fails changes no leader, so nothing else would bring the next turn forward.
        let isUnfinished = !turn.impasses.isEmpty || goal == .leaderCount && turn.step != nil
        if goal == .groupRate {
            for impasse in turn.impasses {
                balancer.recordHotGroup(impasse)
                add(.refusal(.group(impasse.group)), "\(impasse.problem); \(impasse.obstacle)")
            }
        } else if schedule.finishTurn(goal, isBlocked: isUnfinished, in: input.cluster),
            let impasse = turn.impasses.first
        {
            add(.noteOnce(.cluster), "rebalance waits: \(impasse.problem), but \(impasse.obstacle)")
        }
        if let (shard, text) = turn.refusal { add(.refusal(.shard(shard)), text) }
        guard let step = turn.step?.planned else { return proposals }
        var proposal = Proposal(step, origin: origin)
        // No mode governs the count of leaders. The same reason for all transfers lets the log combine them.
        if goal == .leaderCount {
            (proposal.origin, proposal.reason) = (nil, "to spread leaders evenly")
        }
        return proposals + [proposal]
    }

    /// Initializes the balancer when this controller becomes active, and charges the automatic shard moves of earlier
    /// controllers to the copy budget. If an earlier controller left a prediction unchecked, returns an event log entry
    /// that marks it as inconclusive.
    private mutating func takeOver(_ cluster: any ClusterView) -> [Proposal] {
        let now = cluster.now
        let last = cluster.inheritedCheck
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
        if hasStepEnded { return true }
        guard elapsed >= .seconds(1) else { return false }
        return schedule.hasWork(now: cluster.now) || !balancer.groupsAboveRate.isEmpty
            || !relieved.isEmpty || cluster.loads.groups.elements.contains { $0.cost != .zero }
            || balancer.nodeLoads.contains { $0.cost > 0 }
    }

    private mutating func propose(
        _ step: BalanceStep, _ admission: inout StepAdmission, in cluster: any ClusterView
    ) -> [Proposal] {
        let origin: RuleName = step.isRelief ? .hotShard : .rebalance
        let waits = cluster.mode(of: origin) == .propose
        let isDuplicate = [RuleName.hotShard, .rebalance].contains { rule in
            cluster.isProposed(rule) { $0.group == step.group }
        }
        if waits, isDuplicate { return [] }
        let proposal: Proposal
        do throws(DatabaseError) {
            // A round counts the bytes of a replica, but not its growth.
            if case .moveReplica(let id, let from, let to) = step.action,
                !balancer.space.allowsMove(of: id, from: from, to: to)
            {
                throw DatabaseError(.refused, "\(cluster.name(to)) is short of disk space")
            }
            let planned = try cluster.plan(GoalStep(step))
            try admission.admit(planned, isRelief: step.isRelief, in: cluster)
            proposal = Proposal(planned, origin: origin)
        } catch {
            balancer.refused(step, reason: error.message, now: cluster.now)
            let text = "\(cluster.describe(step.node)); \(error.message)"
            return [Proposal(action: .refusal(.node(step.node.id)), origin: origin, reason: text)]
        }
        if waits {
            proposed.set(Proposed(proposal: proposal, node: step.node), for: step.group)
            return [proposal]
        }
        let isFirst = announced != step.check.id
        if isFirst { (announced, relieved) = (step.check.id, []) }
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

    /// Whether balancing may soon move a shard to this empty group, so that it should not be dissolved.
    func mayNeedEmptyGroup(_ group: GroupStatus, in cluster: any ClusterView) -> Bool {
        if balancer.isTakingSteps { return true }
        let splits = cluster.mode(of: .hotShard) != .off
        if let unevenSince, cluster.now - unevenSince <= cluster.runtime.time(.rebalanceSustain),
            splits || cluster.mode(of: .rebalance) != .off
        {
            return true
        }
        return splits
            && balancer.groupsAboveRate.contains { cluster.groups[$0]?.kind == group.kind }
    }

    private func hasProposedForCost(_ record: OperationRecord) -> Bool {
        proposed[record.group]?.matches(record) == true
    }

    func objection(to record: OperationRecord, in cluster: any ClusterView) -> String? {
        if hasProposedForCost(record), let then = proposed[record.group]?.node {
            return objection(toRelieving: then.id, in: cluster) { $0.cost < then.cost / 2 }
        }
        if record.rule == .rebalance, record.kind == .replaceReplica,
            !balancer.space.needsRelief(record.old.diskID)
        {
            // A move for cost that an earlier controller proposed cannot be told apart, and is judged here too.
            guard let from = cluster.nodes[record.old.node],
                let to = cluster.nodes[record.new.node],
                ReplicaCountGoal.improves(
                    from: (from.replicas, Int(from.weight)), to: (to.replicas, Int(to.weight)))
            else { return "the move would no longer improve the balance" }
        }
        guard record.rule == .hotShard else { return nil }
        if let limit = cluster.runtime.explicit(.splitRate) {
            // Withdraw the proposal only well below the limit, so that proposals do not flap.
            guard let rate = cluster.rate(of: record.group, now: cluster.now), rate <= limit / 5 * 4
            else { return nil }
            return "group \(record.group) serves \(groupedDigits(rate)) requests/s now"
        }
        // The proposal was made by an earlier controller, or before `split.rate` was reset.
        guard cluster.now - cluster.activeSince >= Self.warmUp else { return nil }
        return objection(toRelieving: cluster.serving(record.group), in: cluster) {
            !balancer.mayCopy(for: $0.id)
        }
    }

    private func objection(
        toRelieving node: NodeID?, in cluster: any ClusterView, hasFallen: (NodeLoad) -> Bool
    ) -> String? {
        guard let load = balancer.nodeLoads.first(where: { $0.id == node }),
            load.imbalance <= Self.evenImbalance || hasFallen(load)
        else { return nil }
        return "the load of \(cluster.name(load.id)) has fallen"
    }
}

extension Proposal {
    fileprivate init(_ step: RebalanceStep, origin: RuleName) {
        switch step {
        case .shard(let plan, let reason):
            self.init(action: .shards(plan), origin: origin, reason: reason)
        case .replica(let plan, let reason):
            self.init(action: .replica(plan), origin: origin, reason: reason)
        case .leader(let group, _, let to, let reason):
            self.init(action: .transferLeader(group, to: to.node), origin: origin, reason: reason)
        }
    }

    fileprivate var isStep: Bool {
        switch action {
        case .shards, .replica, .transferLeader: true
        default: false
        }
    }
}
