// Findings about copies that do not fit on a disk, now or soon.

import ControllerCore
import HealthCore
import KVBase
import ShardCore

extension ClusterViews {
    func spaceFindings() -> [Finding] {
        var findings: [Finding] = []
        func check(_ report: ReplicaReport?, on node: NodeID, or remedy: @autoclosure () -> String)
        {
            guard let report, let shortage = report.shortage, controller.nodes[node]?.isLive == true
            else { return }
            findings.add(
                .noSpaceForSnapshot, .warning, about: [.group(report.group), subject(node)],
                text: shortage.description(of: report.group, on: nodeName(node)),
                advice: "free space there, or: " + remedy())
        }
        for group in controller.groups.elements {
            for (report, placement) in zip(group.reports, group.record.placements) {
                check(
                    report, on: placement.node,
                    or: "kvctl replace --group \(group.record.id) --replica "
                        + Shell.quote(nodeName(placement.node)))
            }
        }
        for record in openOperations.map(\.record) {
            check(
                controller.groups.joiningReplicas[record.new.replica], on: record.new.node,
                or: "kvctl ops cancel \(record.id)")
        }
        return findings
            + controller.largeGroups.map { large in
                Finding(
                    .groupTooLarge, .notice, about: [.group(large.group)],
                    text: "group \(large.group) \(large.predicate)",
                    advice: controller.groups[large.group]?.record.isRaftGroup == false
                        ? "shards of quorum tables do not move: add a spare with a larger disk"
                        : "split.large moves shards away if other disks have room, see: kvctl cluster why group \(large.group)"
                )
            }
    }
}
