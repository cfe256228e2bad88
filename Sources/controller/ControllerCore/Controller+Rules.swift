// Evaluates the rules, and executes their proposals as their modes allow.

import KVBase
import ShardCore

extension Controller: ClusterView {
    var now: Instant { stepTime }

    /// Evaluates the rules that are due, and executes their proposals.
    mutating func evaluateRules(into effects: inout ControllerEffects) {
        guard rules.isAnyDue(now: now) else { return }
        var remaining = RuleSet.order.indices
        while let proposals = nextProposals(of: &remaining) {
            for proposal in proposals { execute(proposal, into: &effects) }
        }
    }

    /// Evaluates rules until one proposes something. They share one view, because it is a copy of the controller. The
    /// view is released before anything is executed, so that nothing is copied on write.
    private mutating func nextProposals(of remaining: inout Range<Int>) -> [Proposal]? {
        guard var slot = nextDueRule(of: &remaining) else { return nil }
        var view: any ClusterView = self
        while true {
            let proposals = slot.evaluate(&rules, &view)
            guard proposals.isEmpty else { return proposals }
            guard let next = nextDueRule(of: &remaining) else { return nil }
            slot = next
        }
    }

    private mutating func nextDueRule(of remaining: inout Range<Int>) -> RuleSlot? {
        while let index = remaining.popFirst() {
            if rules.takeTurn(index, settings, nodes: nodes, now: now) {
                return RuleSet.order[index]
            }
        }
        return nil
    }

    mutating func execute(_ proposal: Proposal, into effects: inout ControllerEffects) {
        let mode = proposal.mode ?? proposal.origin.map(mode(of:)) ?? .auto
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
            decide(
                reason, event: .plain(.ruleNotice), nodes: nodes, group: group,
                groups: proposal.groups, check: proposal.check, now: now, into: &effects)
        case _ where mode == .off: break
        case .shards(let plan):
            start(
                plan, origin: origin.rawValue, reason: reason, isProposal: mode == .propose,
                now: now, into: &effects)
        case .replica(let plan) where mode == .propose:
            let actions = ReplacementAdmission.propose(
                plan, origin: origin.rawValue, reason: reason, in: self)
            perform(actions, now: now, into: &effects)
        case .replica(let plan):
            start(plan, origin: origin.rawValue, reason: reason, now: now, into: &effects)
        case .abandon(let record):
            let actions = ReplacementChanges(record).abandon(reason, in: self)
            perform(actions, of: record.id, now: now, into: &effects)
        case .cancel(let id):
            guard let status = operations[id], !status.isStoring, obstacleToCancel(status) == nil
            else { break }
            decide(
                "operation \(id) is being cancelled: \(reason)", event: .plain(.operationAborting),
                operation: id,
                now: now, into: &effects)
            startCancel(status, now: now, into: &effects)
        case .endReunion(let table): endReunion(of: table, into: &effects)
        case .hintReplicas(let group, let change):
            changeHintReplicas(of: group, change, because: reason, into: &effects)
        case .dissolve(let group): dissolve(group, because: reason, into: &effects)
        case .makeSpare(let node): makeSpare(node, because: reason, into: &effects)
        case .drill:
            // Refused while another drill runs, or without a table. The rule proposes it again.
            try? drill(
                nil, origin: NightlyDrillRule.origin, reason: reason, nil, now: now, into: &effects)
        case .persist(let transaction): store(transaction, then: .nothing, into: &effects)
        case .transferLeader(let group, let node) where mode == .propose:
            proposeTransfer(of: group, to: node, by: origin, because: reason, into: &effects)
        case .transferLeader(let group, let node):
            transferLeader(of: group, to: node, because: reason, into: &effects)
        case .nominate(let group): nominate(group, now: now)
        }
    }

    // MARK: Refusals

    /// How often the refusal in this decision has recurred.
    public func repeats(of decision: UInt64) -> Int {
        refusals.list.first { $0.decision == decision }?.repeats ?? 0
    }

    /// Notes in the decision log why a rule does nothing.
    mutating func refuse(
        _ rule: RuleName, _ subject: Refusals.Subject, _ text: String, now: Instant,
        into effects: inout ControllerEffects
    ) {
        sayOnce(
            rule, subject, "\(rule.rawValue) takes no action: \(text)", now: now, into: &effects)
    }

    /// Logs a refusal, unless it is a repetition.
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
        decide(
            text, event: .plain(.ruleNotice), nodes: nodes, group: group, shard: shard, now: now,
            into: &effects)
    }

    // MARK: Text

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
