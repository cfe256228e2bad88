// The frame of the rules: when they look, what they must leave alone, how they act or propose.

import KVBase
import ShardCore

extension Controller: ClusterView {
    var now: Instant { stepTime }
    var histories: SortedRecords<ShardID, ShardHistory> { rules.histories }

    /// Evaluates the rules that are due, and executes their proposals.
    mutating func evaluateRules(into effects: inout ControllerEffects) {
        for (index, slot) in RuleSet.order.enumerated() {
            guard rules.takeTurn(index, settings, now: now) else { continue }
            let (proposals, keepState) = slot.evaluate(self)
            keepState(&rules)
            for proposal in proposals { execute(proposal, into: &effects) }
        }
    }

    mutating func execute(_ proposal: Proposal, into effects: inout ControllerEffects) {
        let mode = proposal.origin.map(mode(of:)) ?? .auto
        let reason = proposal.reason
        var origin: RuleName {
            guard let origin = proposal.origin else { preconditionFailure("no origin: \(reason)") }
            return origin
        }
        switch proposal.action {
        case .refusal(let subject): refuse(origin, subject, reason, now: now, into: &effects)
        case .noteOnce(let subject, let nodes):
            sayOnce(origin, subject, reason, nodes: nodes, now: now, into: &effects)
        case .note(let nodes, let group):
            decide(reason, nodes: nodes, group: group, now: now, into: &effects)
        case _ where mode == .off: break
        case .shards(let plan):
            start(
                plan, origin: origin.rawValue, reason: reason, isProposal: mode == .propose,
                now: now, into: &effects)
        case .replica(let plan) where mode == .propose:
            propose(plan, origin: origin.rawValue, reason: reason, now: now, into: &effects)
        case .replica(let plan):
            start(plan, origin: origin.rawValue, reason: reason, now: now, into: &effects)
        case .transferLeader(let group, let node):
            transferLeader(of: group, to: node, because: reason, into: &effects)
        case .nominate(let group): nominate(group, now: now)
        }
    }

    /// One look of every rule, once a second. What it costs hangs on what is hot, large or proposed,
    /// not on the number of shards; a plan that is made walks over all shards once or twice.
    mutating func applyRules(now: Instant, into effects: inout ControllerEffects) {
        guard now >= rules.checkAt else { return }
        rules.checkAt = now + settings.commandTimeout
        keepMaintenance(now: now, into: &effects)
        withdrawProposals(now: now, into: &effects)
        relieveHotGroups(now: now, into: &effects)
        splitLargeShards(now: now, into: &effects)
        relieveLargeGroups(now: now, into: &effects)
        joinColdShards(now: now, into: &effects)
        evenOut(now: now, into: &effects)
        dissolveEmptyGroups(now: now, into: &effects)
        drillByNight(now: now, into: &effects)
    }

    // MARK: Acting

    /// Does what a rule has planned, or proposes it, as its mode says.
    mutating func act(
        _ rule: RuleName, _ plan: ShardPlan, because reason: String, now: Instant,
        into effects: inout ControllerEffects
    ) {
        start(
            plan, origin: rule.rawValue, reason: reason, isProposal: mode(of: rule) == .propose,
            now: now, into: &effects)
    }

    // MARK: Refusals

    /// How often the refusal that a decision tells was the same since.
    public func repeats(of decision: UInt64) -> Int {
        refusals.list.first { $0.decision == decision }?.repeats ?? 0
    }

    /// Notes in the decision log why a rule does nothing.
    mutating func refuse(
        _ rule: RuleName, _ subject: Refusals.Subject, _ text: String, now: Instant,
        into effects: inout ControllerEffects
    ) {
        sayOnce(
            rule, subject, "\(rule.rawValue) does nothing: \(text)", now: now, into: &effects)
    }

    /// Notes a refusal in the decision log, unless it says what was said before.
    mutating func sayOnce(
        _ rule: RuleName, _ subject: Refusals.Subject, _ text: String, nodes: [NodeID] = [],
        now: Instant, into effects: inout ControllerEffects
    ) {
        guard
            refusals.take(
                rule, subject, text, decision: log.next, oldest: log.oldest, now: now)
        else { return }
        var group = GroupID.none
        var shard = ShardID.none
        var nodes = nodes
        switch subject {
        case .group(let id): group = id
        case .shard(let id):
            shard = id
            group = shards[id]?.group ?? .none
        case .node(let id): nodes = [id]
        case .cluster: break
        }
        decide(text, nodes: nodes, group: group, shard: shard, now: now, into: &effects)
    }

    // MARK: Load

    /// Since when groups are above their rating. A change of leader begins anew.
    mutating func noteHotGroups(_ load: LoadReport, now: Instant) {
        for report in load.groups {
            if report.operations <= runtime[.splitRate] {
                rules.hot.remove(report.group)
            } else if rules.hot[report.group] == nil {
                rules.hot.set(
                    RuleState.HotGroup(group: report.group, since: now), for: report.group)
            }
        }
    }

    // MARK: Words

    /// `5,210`.
    static func counted(_ number: UInt64) -> String {
        let digits = Array("\(number)")
        var text = ""
        for (index, digit) in digits.enumerated() {
            if index > 0, (digits.count - index) % 3 == 0 { text.append(",") }
            text.append(digit)
        }
        return text
    }
}
