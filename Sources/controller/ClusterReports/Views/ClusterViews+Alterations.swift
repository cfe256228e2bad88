// The plan of `kvctl table set --engine` and `--replicas`.

import AdminAPI
import ControllerCore
import KVBase
import ShardCore

extension ClusterViews {
    func document(_ plan: AlterationPlan) -> PlanDocument {
        var basis = PlanBasis(cluster: hex(controller.cluster))
        var steps: [String] = []
        for batch in plan.batches {
            // A table can have thousands of shards, so one stands for all that leave a group.
            basis.shards += batch.shards.prefix(1).compactMap { state($0) }
            basis.groups += [batch.source, batch.target].compactMap { controller.groups[$0] }
                .map { state($0, withLeader: false) }
            basis.places += batch.formsOn.map {
                PlanBasis.Place(node: nodeName($0.node), disk: $0.disk)
            }
            let target =
                batch.formsOn.isEmpty
                ? "group \(batch.target)"
                : "a new group on \(nodeNames(batch.formsOn.map(\.node)))"
            steps.append(
                "\(target) copies \(count(batch.shards.count, "shard")) (\(quantity(batch.bytes))) "
                    + "from group \(batch.source), one at a time, and serves each during its copy")
        }
        steps.append("the former groups delete their copies, and keep their other tables")
        return PlanDocument(
            request: API.AlterTables(
                names: plan.tables.map(\.name), engine: plan.goal.engine.description,
                replicas: plan.goal.replicas),
            basis: basis, madeAt: wallClock, summary: plan.summary,
            warning: plan.warnings.isEmpty ? nil : plan.warnings.joined(separator: "; "),
            steps: steps, pause: "under 50 ms for the keys of each shard, when its move begins",
            bytes: plan.isMeasured ? plan.bytes : nil,
            seconds: plan.isMeasured
                ? controller.records.secondsToCopy(shardBytes: plan.bytes) : nil)
    }
}
