// The plan of `kvctl cluster rebalance`.

import AdminAPI
import ControllerCore
import KVBase
import ShardCore

extension ClusterViews {
    func document(_ plan: RebalancePlan) -> PlanDocument {
        var basis = PlanBasis(cluster: hex(controller.cluster))
        for group in controller.groups.elements {
            let isAboutLeader = plan.steps.contains { step in
                guard case .leader(group.record.id, _, _, _) = step else { return false }
                return true
            }
            basis.groups.append(state(group, withLeader: isAboutLeader))
        }
        var steps: [String] = []
        var replacements: [Replacement] = []
        for step in plan.steps {
            switch step {
            case .replica(let replacement, let reason):
                replacements.append(replacement)
                basis.places.append(
                    PlanBasis.Place(
                        group: replacement.group.rawValue, node: nodeName(replacement.node),
                        disk: replacement.disk))
                steps.append(
                    "the replica of group \(replacement.group) on "
                        + "\(nodeName(replacement.old.node)) moves to "
                        + "\(nodeName(replacement.node)): \(reason)")
            case .shard(let move, let reason):
                // The parts that earlier steps split off do not exist yet.
                if controller.shards[move.shard.id] == move.shard, let state = state(move.shard) {
                    basis.shards.append(state)
                }
                steps.append("\(summary(ofStep: move)): \(reason)")
            case .leader(let group, let from, let to, let reason):
                steps.append(
                    "the leader of group \(group) moves from \(nodeName(from.node)) to "
                        + "\(nodeName(to.node)): \(reason)")
            }
        }
        if plan.isCut { steps.append("and more") }
        return PlanDocument(
            request: API.Rebalance(), basis: basis,
            madeAt: wallClock,
            summary: "balances the cluster in \(count(plan.steps.count, "step"))"
                + (plan.isCut ? " or more" : ""),
            grounds:
                "the cluster is unbalanced; later steps are chosen from new reports, and may differ",
            warning: domains.risks(after: replacements, in: controller.groups).warning,
            steps: steps,
            pause:
                "about 10 ms for a group whose leader moves, under 50 ms for the keys of a shard "
                + "that moves",
            bytes: plan.bytes, seconds: seconds(plan), groups: groups(plan), nodes: nodes(plan))
    }

    private func summary(ofStep plan: ShardPlan) -> String {
        let shard = "shard \(plan.work.shard) of \(plan.table.name)"
        guard plan.moves else { return "\(shard) is split" }
        let subject =
            plan.kind == .split
            ? "the \(plan.movesUpper ? "upper" : "lower") part of \(shard)" : shard
        let target =
            plan.formsOn.isEmpty
            ? "group \(plan.work.target)"
            : "a new group on " + plan.formsOn.map { nodeName($0.node) }.joined(separator: ", ")
        return "\(subject) moves from group \(plan.work.source) to \(target)"
    }

    private func seconds(_ plan: RebalancePlan) -> UInt64? {
        var total: UInt64 = 0
        for step in plan.steps {
            var part: UInt64? = 0
            switch step {
            case .replica(let replacement, _):
                part = controller.records.secondsToCopy(replicas: [replacement])
            case .shard(let move, _):
                part = move.bytes.flatMap { controller.records.secondsToCopy(shardBytes: $0) }
            case .leader: break
            }
            guard let part else { return nil }
            total += part
        }
        return total
    }

    private func groups(_ plan: RebalancePlan) -> [ForecastView] {
        func figures(_ group: GroupForecast) -> ForecastView.Figures {
            ForecastView.Figures(
                operations: Nullable(group.operations), bytes: Nullable(group.bytes),
                shards: group.shards)
        }
        // Groups that the plan forms come last.
        return plan.after.groups.enumerated().map { index, after in
            let before =
                plan.before.groups.dropFirst(index).first
                ?? GroupForecast(group: after.group, operations: 0, bytes: 0, shards: 0)
            return ForecastView(
                group: after.group.rawValue, before: figures(before), after: figures(after))
        }
    }

    private func nodes(_ plan: RebalancePlan) -> [ForecastView] {
        func figures(_ node: NodeBalance) -> ForecastView.Figures {
            ForecastView.Figures(
                operations: Nullable(node.operations), bytes: Nullable(node.bytes),
                replicas: node.replicas,
                leaders: node.leaders)
        }
        return plan.before.nodes.map { before in
            let after = plan.after.nodes.first { $0.node == before.node }
            return ForecastView(
                node: nodeName(before.node), before: figures(before),
                after: figures(after ?? before))
        }
    }
}
