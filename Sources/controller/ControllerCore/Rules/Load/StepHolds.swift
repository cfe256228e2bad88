// Operators' pins, running operations and unstable nodes, which keep a goal's step from being planned.

import BalanceCore
import KVBase
import ShardCore

struct StepHolds {
    private let input: BalanceInput
    private var cluster: any ClusterView { input.cluster }
    private lazy var fixedLeaders = input.requested?.leaders ?? cluster.pinnedLeaders
    private lazy var fixedReplicas =
        input.requested?.groups
        ?? cluster.pinnedReplicas + cluster.stops(of: .rebalance, now: cluster.now).map(\.group)

    init(_ input: BalanceInput) { self.input = input }

    /// Returns why the step must not be planned now, as a response to the planner, or nil if it may be.
    mutating func hold(on step: GoalStep) -> StepResponse? {
        guard let group = cluster.groups[step.group] else { return .held }
        let (id, isRequested) = (step.group, input.requested != nil)
        if step.goal == .space, !hasTurn(step) { return .held }
        switch (step.goal, step.action) {
        case (.cost, _): return cluster.operations.isBusy(id) ? .held : nil
        case (_, .moveReplica(_, let from, let to)):
            guard !fixedReplicas.contains(id), cluster.operations.working(on: id) == nil,
                let receiver = cluster.nodes[to]
            else { return .held }
            let found =
                step.isUrgent
                ? cluster.obstacle(in: group, isUrgent: true)
                : obstacle(toMoving: group, from: from, to: receiver)
            return found.map(StepResponse.blocked)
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
        case (.space, .splitAndMove) where cluster.mode(of: .largeShard) == .off: return .skip
        case (.space, _) where !step.isUrgent:
            return (cluster.obstacle(in: group) ?? cluster.rules.repair.pauseReason).map(
                StepResponse.blocked)
        case (.nodeBytes, _):
            return (obstacle(toFormingGroupFor: step) ?? cluster.rules.repair.pauseReason).map(
                StepResponse.blocked)
        case (.groupBytes, _):
            return step.isUrgent ? nil : cluster.rules.repair.pauseReason.map(StepResponse.blocked)
        default: return nil
        }
    }

    /// Returns whether a step that frees disk space may start now. An urgent step may run alongside other operations,
    /// but leaves some slots for repair. Any other step waits until the cluster is free to rebalance.
    private func hasTurn(_ step: GoalStep) -> Bool {
        guard step.isUrgent else { return cluster.isFreeToRebalance }
        guard !cluster.isProposed(.rebalance, where: { $0.group == step.group }) else {
            return false
        }
        guard case .moveReplica = step.action else { return cluster.hasFreeSlot(.rebalance) }
        let slots = cluster.runtime.plannedCopiesMax
        return Repair.slotsUsed(by: cluster.runningReplacements)
            < (cluster.rules.repair.hasWork ? slots / 2 : max(1, slots - 1))
    }

    /// Returns why the step's new group must wait, or nil if it may be formed or the step needs none.
    private func obstacle(toFormingGroupFor step: GoalStep) -> String? {
        guard case .newOn(let members) = step.target else { return nil }
        if input.requested == nil, SpareReturn.proposal(in: cluster) != nil {
            return "an empty node is about to become a spare"
        }
        return members.compactMap { cluster.nodes[$0] }.compactMap {
            cluster.obstacle(on: $0) ?? cluster.unrest(on: $0, within: input.quiet)
        }.first
    }

    private func obstacle(toMoving group: GroupStatus, from: NodeID, to: NodeStatus) -> String? {
        // A node that keeps failing need not be stable to give its own replica away.
        let unrest = cluster.unrest(in: group, within: input.quiet) {
            $0.record.id == from && $0.probation.isActive
        }
        if let found = cluster.obstacle(in: group) ?? unrest { return found }
        // An empty node may have a failed disk beside good ones.
        if to.replicas > 0, let found = cluster.obstacle(on: to) { return found }
        return cluster.unrest(on: to, within: input.quiet) ?? cluster.rules.repair.pauseReason
    }
}
