// One search of the planner for one goal: takes the first step that the controller can carry out now.

import BalanceCore
import KVBase
import ShardCore

struct GoalTurn {
    private let input: BalanceInput
    private var cluster: any ClusterView { input.cluster }
    private lazy var placer = cluster.placer(now: cluster.now)

    private(set) var step: (wanted: GoalStep, planned: RebalanceStep)?
    private(set) var impasses: [Impasse] = []
    /// The shard whose move to even out bytes was refused, with the reason, or nil if no such move was refused.
    private(set) var refusal: (shard: ShardID, text: String)?

    init(_ goal: GoalName, of planner: Planner, _ input: BalanceInput) {
        self.input = input
        var holds = StepHolds(input)
        let found = planner.search(
            goal, in: input, hold: { holds.hold(on: $0) }, offer: { respond(to: $0) })
        impasses = found
    }

    private mutating func respond(to wanted: GoalStep) -> StepResponse {
        let movesReplicas = wanted.goal == .replicaCount || wanted.goal == .space
        do throws(DatabaseError) {
            let planned = try cluster.plan(wanted, among: movesReplicas ? placer : nil)
            if movesReplicas, case .replica(let plan, _) = planned,
                wanted.isUrgent ? sharesMoreDomains(plan) : endangersAnotherDomain(plan)
            {
                return .skip
            }
            step = (wanted, planned)
            return .stop
        } catch {
            guard wanted.goal == .groupBytes || wanted.goal == .nodeBytes,
                let shard = wanted.action.shard
            else {
                return movesReplicas ? .skip : .blocked(error.message)
            }
            // Each plan walks over all shards, so no other is tried.
            refusal = (shard, "\(wanted.reason); \(error.message)")
            return .stop
        }
    }

    /// Whether the move makes the group share more zones or hosts. The planner cannot check this,
    /// because it does not know the locations of spares.
    private mutating func sharesMoreDomains(_ plan: Replacement) -> Bool {
        let others = (cluster.groups[plan.group]?.record.placements ?? []).map(\.node)
            .filter { $0 != plan.old.node }
        return placer.overlap(of: plan.node, among: others)
            > placer.overlap(of: plan.old.node, among: others)
    }

    /// Returns whether the move would avoidably concentrate the group's majority in a zone or host other than the one
    /// that has it now. While a zone is drained, each group has its majority in another zone, and moving some of these
    /// majorities would make two zones critical instead of one.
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
