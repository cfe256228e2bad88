// Plans of operations on shards.

import AdminAPI
import ControllerCore
import KVBase
import ShardCore

extension ClusterViews {
    /// Returns the dry-run plan of a split, move or merge. `target` is the destination that the request named, if any.
    func document(_ plan: ShardPlan, to target: MoveTarget?) -> PlanDocument {
        var basis = PlanBasis(cluster: hex(controller.cluster))
        basis.shards = [plan.shard, plan.neighbour].compactMap { $0 }.compactMap(state)
        for id in [plan.work.source, plan.work.target] {
            guard let group = controller.groups[id],
                !basis.groups.contains(where: { $0.id == id.rawValue })
            else { continue }
            basis.groups.append(state(group, withLeader: false))
        }
        basis.places = plan.formsOn.map {
            PlanBasis.Place(node: nodeName($0.node), disk: $0.disk)
        }
        var document = PlanDocument(
            request: call(for: plan, to: target), basis: basis,
            madeAt: wallClock, summary: summary(plan),
            grounds: plan.grounds.isEmpty ? nil : plan.grounds,
            warning: warning(plan), steps: steps(plan),
            pause: plan.moves
                ? "under 50 ms at the hand-over, for requests to the keys that move" : "none",
            bytes: plan.bytes, records: plan.records,
            seconds: plan.bytes.flatMap { controller.records.secondsToCopy(shardBytes: $0) },
            groups: forecasts(plan.groupsBefore, plan.groupsAfter, plan),
            nodes: forecasts(plan.nodesBefore, plan.nodesAfter, plan),
            skipped: plan.skipped.map {
                SkippedView(group: $0.group.rawValue, reason: $0.reason)
            })
        document.method = plan.method.map { MoveMethodView(of: $0) }
        if plan.work.isHandover {
            (document.bytes.value, document.records, document.seconds.value) = (0, 0, 1)
        }
        return document
    }

    private func warning(_ plan: ShardPlan) -> String? {
        let target = controller.groups[plan.work.target]?.record.placements ?? plan.formsOn
        let risks = plan.moves ? domains.risks(of: [(plan.work.target, target.map(\.node))]) : []
        let warnings = controller.keyspace.warnings(for: plan) + [risks.warning].compactMap(\.self)
        return warnings.isEmpty ? nil : warnings.joined(separator: "; ")
    }

    /// Returns the API request that carries out `plan`, with the planner's choices, such as the split key and target
    /// group, filled in.
    private func call(for plan: ShardPlan, to target: MoveTarget?) -> any PlannableRequest {
        let shard = plan.work.shard.rawValue
        let copy: Bool? = plan.forcesCopy ? true : nil
        if plan.kind == .merge { return API.Merge(shard: shard, copy: copy) }
        let to = !plan.moves ? "none" : plan.formsOn.isEmpty ? "\(plan.work.target)" : "new"
        let chosen = plan.work.target != .none && target != .group(plan.work.target) ? true : nil
        guard plan.kind == .split else {
            return API.Move(shard: shard, to: to, chosen: chosen, copy: copy)
        }
        return API.Split(
            table: plan.table.name, shard: shard,
            at: plan.work.cut.map { KeyText.bound($0, of: plan.table.partitioning) }, to: to,
            chosen: chosen, copy: copy)
    }

    private func summary(_ plan: ShardPlan) -> String {
        let work = plan.work
        let shard = "shard \(work.shard) of \(plan.table.name)"
        let target = plan.formsOn.isEmpty ? "group \(work.target)" : "a new group"
        switch plan.kind {
        case .split:
            let key = work.cut.map { KeyText.bound($0, of: plan.table.partitioning) } ?? ""
            let half = plan.movesUpper ? "upper" : "lower"
            return "splits \(shard) at \(shortened(key))"
                + (plan.moves
                    ? " and moves the \(half) half from group \(work.source) to \(target)"
                    : "; both halves stay in group \(work.source)")
        case .merge:
            return "merges \(shard) with its right neighbour, shard \(work.neighbour)"
                + (plan.moves ? ", which moves from group \(work.source) to \(target) first" : "")
        default: return "moves \(shard) from group \(work.source) to \(target)"
        }
    }

    private func steps(_ plan: ShardPlan) -> [String] {
        let work = plan.work
        var steps: [String] = []
        if !plan.formsOn.isEmpty {
            steps.append("a group is formed on \(nodeNames(plan.formsOn.map(\.node)))")
        }
        if work.cut != nil {
            steps.append("group \(plan.shard.group) splits the shard; no record moves")
        }
        let target = plan.formsOn.isEmpty ? "group \(work.target)" : "the new group"
        if work.isHandover {
            steps += [
                "group \(work.source) stops serving the keys that move",
                "each replica of \(target) takes over the records on its disk",
            ]
        } else if plan.moves {
            steps += [
                "group \(work.source) hands reads and writes over to \(target)",
                "the records are copied; reads query both groups meanwhile",
                "the replicas of \(target) verify that their data matches",
                "group \(work.source) deletes its copy",
            ]
        }
        if plan.kind == .merge { steps.append("group \(plan.shard.group) merges the two shards") }
        return steps
    }

    /// Returns the forecast request rate, size and shard count of a node or group after `plan`. The rate or size is
    /// null if the plan does not know how much load or data moves.
    private func figures(
        after plan: ShardPlan, operations: UInt64, bytes: UInt64, shards: Int? = nil
    ) -> ForecastView.Figures {
        ForecastView.Figures(
            operations: Nullable(plan.operations == nil ? nil : operations),
            bytes: Nullable(plan.bytes == nil ? nil : bytes), shards: shards)
    }

    private func forecasts(
        _ before: [GroupForecast], _ after: [GroupForecast], _ plan: ShardPlan
    ) -> [ForecastView] {
        let groups = Set(before.map(\.group)).union(after.map(\.group)).sorted()
        // The group to be formed has no number yet, and comes last.
        return (groups.filter { $0 != .none } + groups.filter { $0 == .none }).map { id in
            let (now, then) = (before.first { $0.group == id }, after.first { $0.group == id })
            return ForecastView(
                group: id == .none ? nil : id.rawValue,
                before: ForecastView.Figures(
                    operations: Nullable(now?.operations ?? 0), bytes: Nullable(now?.bytes ?? 0),
                    shards: now?.shards ?? 0),
                after: figures(
                    after: plan, operations: then?.operations ?? 0, bytes: then?.bytes ?? 0,
                    shards: then?.shards ?? 0))
        }
    }

    private func forecasts(
        _ before: [NodeForecast], _ after: [NodeForecast], _ plan: ShardPlan
    ) -> [ForecastView] {
        Set(before.map(\.node)).union(after.map(\.node)).sorted().map { id in
            let (now, then) = (before.first { $0.node == id }, after.first { $0.node == id })
            return ForecastView(
                node: nodeName(id),
                before: ForecastView.Figures(
                    operations: Nullable(now?.operations ?? 0), bytes: Nullable(now?.bytes ?? 0)),
                after: figures(
                    after: plan, operations: then?.operations ?? 0, bytes: then?.bytes ?? 0))
        }
    }
}
