// One search of the planner for one goal: takes the first step that the controller can carry out now.

import BalanceCore
import KVBase
import ShardCore

struct GoalTurn {
    private let input: BalanceInput
    private var cluster: any ClusterView { input.cluster }
    private lazy var places = cluster.places(now: cluster.now)
    private lazy var fixedLeaders = input.requested?.leaders ?? cluster.pinnedLeaders
    private lazy var fixedReplicas =
        input.requested?.groups
        ?? cluster.pinnedReplicas + cluster.stops(of: .rebalance, now: cluster.now).map(\.group)

    private(set) var step: (wanted: GoalStep, planned: RebalanceStep)?
    private(set) var impasses: [Impasse] = []
    /// A move for bytes whose plan was refused.
    private(set) var refusal: (shard: ShardID, text: String)?

    init(_ goal: GoalName, of planner: Planner, _ input: BalanceInput) {
        self.input = input
        let found = planner.search(goal, in: input) { respond(to: $0) }
        impasses = found
    }

    private mutating func respond(to wanted: GoalStep) -> StepResponse {
        if let response = hold(on: wanted) { return response }
        do throws(DatabaseError) {
            let planned = try cluster.plan(
                wanted, among: wanted.goal == .replicaCount ? places : nil)
            if wanted.goal == .replicaCount, case .replica(let plan, _) = planned,
                endangersAnotherDomain(plan)
            {
                return .skip
            }
            step = (wanted, planned)
            return .stop
        } catch {
            guard wanted.goal == .groupBytes, case .moveShard(let shard, _) = wanted.action else {
                return wanted.goal == .replicaCount ? .skip : .blocked(error.message)
            }
            // Each plan walks over all shards, so no other is tried.
            refusal = (shard, "\(wanted.reason); \(error.message)")
            return .stop
        }
    }

    /// What keeps the step from being planned at all, or nil.
    private mutating func hold(on step: GoalStep) -> StepResponse? {
        guard let group = cluster.groups[step.group] else { return .skip }
        let (id, isRequested) = (step.group, input.requested != nil)
        switch (step.goal, step.action) {
        case (.cost, _): return cluster.operations.isBusy(id) ? .skip : nil
        case (_, .moveReplica(_, let from, let to)):
            guard !fixedReplicas.contains(id), cluster.operations.working(on: id) == nil,
                let receiver = cluster.nodes[to]
            else { return .skip }
            return obstacle(toMoving: group, from: from, to: receiver).map(StepResponse.blocked)
        case (_, .transferLeader(_, let to)):
            // A node on probation gets no leaders, so there is no point in waiting for it.
            let isRestless =
                isRequested
                ? cluster.operations.working(on: id) != nil
                : cluster.unrest(
                    in: group, within: cluster.settings.rebalanceAfter,
                    ignoring: \.probation.isActive) != nil
            let isReady =
                !fixedLeaders.contains(id) && !isRestless
                && cluster.successors(in: group).contains { $0.node == to }
            return isReady ? nil : .blocked("\(cluster.name(to)) cannot take over group \(id) yet")
        case (.groupBytes, _): return cluster.rules.repair.brake.map(StepResponse.blocked)
        default:
            guard case .newOn(let nodes) = step.target else { return nil }
            return nodes.contains { cluster.nodes[$0]?.isClockAhead == true } ? .skip : nil
        }
    }

    private func obstacle(toMoving group: GroupStatus, from: NodeID, to: NodeStatus) -> String? {
        // A node that keeps failing need not be stable to give its own replica away.
        let unrest = cluster.unrest(in: group, within: input.quiet) {
            $0.record.id == from && $0.probation.isActive
        }
        if let found = cluster.obstacle(in: group) ?? unrest { return found }
        // An empty node may have a failed disk beside good ones.
        if to.replicas > 0, let found = cluster.obstacle(on: to) { return found }
        return cluster.unrest(on: to, within: input.quiet) ?? cluster.rules.repair.brake
    }

    /// While a zone is drained, each group has its majority in another. Moving some majorities would make two zones
    /// critical in place of one. A cluster with too few zones has no other way to even out.
    private func endangersAnotherDomain(_ plan: Replacement) -> Bool {
        guard cluster.nodes[plan.old.node]?.weight != 0, let group = cluster.groups[plan.group]
        else {
            return false
        }
        let domains = FailureDomains(cluster.nodes)
        let before = domains.risks(of: [(plan.group, group.record.placements.map(\.node))])
        return domains.risks(after: [plan], in: cluster.groups).contains { risk in
            risk.isAvoidable && !before.contains(risk)
                && before.contains { $0.domain.kind == risk.domain.kind }
        }
    }
}
