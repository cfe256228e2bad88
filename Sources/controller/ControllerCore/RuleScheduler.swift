import KVBase
import ShardCore

/// Evaluates the rules that are due, and executes their proposals as their modes allow.
enum RuleScheduler {
    /// Evaluates the rules that are due, and executes their proposals.
    static func evaluateDueRules(_ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        guard cluster.rules.isAnyDue(now: cluster.now) else { return }
        var remaining = RuleSet.order.indices
        while let proposals = nextProposals(of: &remaining, &cluster) {
            for proposal in proposals { execute(proposal, &cluster, &outbox) }
        }
    }

    /// Evaluates the due rules in `remaining` until one proposes something, and returns its proposals, or nil at the
    /// end. The rules share one copy of the records, which is released before anything is executed, to avoid a copy on
    /// write.
    private static func nextProposals(
        of remaining: inout Range<Int>, _ cluster: inout ClusterRecords
    ) -> [Proposal]? {
        guard var slot = nextDueRule(of: &remaining, &cluster) else { return nil }
        var view: any ClusterView = cluster
        while true {
            let proposals = slot.evaluate(&cluster.rules, &view)
            guard proposals.isEmpty else { return proposals }
            guard let next = nextDueRule(of: &remaining, &cluster) else { return nil }
            slot = next
        }
    }

    private static func nextDueRule(of remaining: inout Range<Int>, _ cluster: inout ClusterRecords)
        -> RuleSlot?
    {
        while let index = remaining.popFirst() {
            if cluster.rules.takeTurn(
                index, cluster.settings, nodes: cluster.nodes, now: cluster.now)
            {
                return RuleSet.order[index]
            }
        }
        return nil
    }

    /// Moves leaders off degraded nodes now, without waiting for the rule's next evaluation.
    static func evacuate(_ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        var rule = cluster.rules.evacuation
        let proposals = rule.evaluate(cluster)
        cluster.rules.evacuation = rule
        for proposal in proposals { execute(proposal, &cluster, &outbox) }
    }

    static func execute(
        _ proposal: Proposal, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let mode = proposal.mode ?? proposal.origin.map(cluster.mode(of:)) ?? .auto
        let reason = proposal.reason
        var origin: RuleName {
            guard let origin = proposal.origin else { preconditionFailure("no origin: \(reason)") }
            return origin
        }
        switch proposal.action {
        case .refusal(let subject): refuse(origin, subject, reason, &cluster, &outbox)
        case .noteOnce(let subject, let nodes):
            logOnce(origin, subject, reason, nodes: nodes, &cluster, &outbox)
        case .note(let nodes, let group):
            outbox.decide(
                reason, event: .plain(.ruleNotice), nodes: nodes, group: group,
                groups: proposal.groups, check: proposal.check, in: cluster)
        case _ where mode == .off: break
        case .shards(let plan):
            OperationStarter.start(
                plan, origin: origin.rawValue, reason: reason, isProposal: mode == .propose,
                &cluster, &outbox)
        case .replica(let plan) where mode == .propose:
            let actions = ReplacementAdmission.propose(
                plan, origin: origin.rawValue, reason: reason, in: cluster)
            ActionExecutor.perform(actions, &cluster, &outbox)
        case .replica(let plan):
            OperationStarter.start(plan, origin: origin.rawValue, reason: reason, &cluster, &outbox)
        case .abandon(let record):
            let actions = ReplacementChanges(record).abandon(reason, in: cluster)
            ActionExecutor.perform(actions, of: record.id, &cluster, &outbox)
        case .cancel(let id):
            guard let status = cluster.operations[id], !status.isStoring,
                OperationRunner.obstacleToCancel(status, cluster) == nil
            else { break }
            outbox.decide(
                "operation \(id) is being cancelled: \(reason)", event: .plain(.operationAborting),
                operation: id, in: cluster)
            OperationRunner.startCancel(status, &cluster, &outbox)
        case .endReunion(let table): ColocationChanges.endReunion(of: table, &cluster, &outbox)
        case .endColocation(let table): ColocationChanges.lapse(table, &cluster, &outbox)
        case .hintReplicas(let group, let change):
            HintReplicaChanges.apply(change, to: group, because: reason, &cluster, &outbox)
        case .dissolve(let group):
            GroupDissolution.dissolve(group, because: reason, &cluster, &outbox)
        case .makeSpare(let node): NodeChanges.makeSpare(node, because: reason, &cluster, &outbox)
        case .drill:
            // Refused while another drill runs, or without a table. The rule proposes it again.
            try? RestoreAdmission.drill(
                nil, origin: NightlyDrillRule.origin, reason: reason, nil, &cluster, &outbox)
        case .verify:
            try? VerificationAdmission.start(
                of: nil, origin: VerificationRule.origin, reason: reason, nil, &cluster, &outbox)
        case .persist(let transaction): outbox.store(transaction, then: .nothing)
        case .transferLeader(let group, let node) where mode == .propose:
            ProposalReview.proposeTransfer(
                of: group, to: node, by: origin, because: reason, &cluster, &outbox)
        case .transferLeader(let group, let node):
            LeaderElection.transferLeader(of: group, to: node, because: reason, &cluster, &outbox)
        case .nominate(let group): LeaderElection.nominate(group, &cluster, &outbox)
        }
    }

    /// Logs why a rule takes no action, unless the same refusal was logged recently.
    private static func refuse(
        _ rule: RuleName, _ subject: Refusals.Subject, _ text: String,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        logOnce(rule, subject, "\(rule.rawValue) takes no action: \(text)", &cluster, &outbox)
    }

    /// Writes a rule's message about `subject` to the event log, unless it repeats a message that was logged recently.
    private static func logOnce(
        _ rule: RuleName, _ subject: Refusals.Subject, _ text: String, nodes: [NodeID] = [],
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        guard
            cluster.refusals.record(
                rule, subject, text, decision: outbox.log.next, oldest: outbox.log.oldest,
                now: cluster.now)
        else { return }
        var group = GroupID.none
        var shard = ShardID.none
        var nodes = nodes
        switch subject {
        case .group(let id): group = id
        case .shard(let id):
            shard = id
            group = cluster.shards[id]?.group ?? .none
        case .node(let id): nodes = [id]
        case .cluster: break
        }
        outbox.decide(
            text, event: .plain(.ruleNotice), nodes: nodes, group: group, shard: shard, in: cluster)
    }
}
