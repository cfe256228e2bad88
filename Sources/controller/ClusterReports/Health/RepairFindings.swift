// Findings about automatic repair.

import ControllerCore
import HealthCore
import KVBase
import ShardCore

extension ClusterViews {
    /// Returns the findings about obstacles to automatic repair, including `gap`.
    func repairFindings(gap: RepairGap?) -> [Finding] {
        var findings: [Finding] = []
        switch gap {
        case nil: break
        case .noSuccessorInZone(let node, let group):
            let zone = controller.nodes[node]?.record.zone ?? ""
            findings.add(
                .noSpareCapacity, .notice, related: [subject(node)],
                text:
                    "if \(nodeName(node)) failed, repair would first wait for repair.grace: no other "
                    + "node in zone \(zone) can take over group \(group)",
                advice: "add a spare or a node in zone \(zone)")
        case .noSuccessor(let node, let reason):
            let excluded = controller.nodes.elements.first {
                $0.isLive && $0.weight == 0 && $0.replicas == 0
            }
            let caveat =
                excluded.map {
                    "; \($0.record.name) also needs a weight above 0: "
                        + Shell.kvctl("node weight", $0.record.name, "10")
                } ?? ""
            findings.add(
                .noSpareCapacity, .notice, related: [subject(node)],
                text: "if \(nodeName(node)) failed, \(reason)",
                advice:
                    "start a node with spare = true, or make an empty node a spare: kvctl node spare NODE"
                    + caveat)
        }
        if let (reason, advice) = controller.repairWait {
            findings.add(
                .repairSuspended, .warning,
                text: "repair waits: \(reason)",
                advice: advice)
        }
        for delay in controller.repairDelays {
            findings.add(
                .repairSuspended, .notice, about: [subject(delay.node)],
                related: delay.groups.map(Subject.group), text: "repair waits: \(delay.reason)",
                advice: "if it will not return: " + Shell.kvctl("replace", nodeName(delay.node)))
        }
        if controller.records.mode(of: .repair) == .off {
            findings.append(
                Finding(
                    .repairOff, .notice,
                    text: "automatic repair is off",
                    advice: "kvctl config set repair auto"))
        }
        return findings
    }

    /// Describes the running repair of the node's replicas, or returns nil if there is none.
    func repairSummary(of node: NodeID) -> String? {
        controller.records.repairProgress(of: node).map { progress in
            "repair is copying \(progress.copying) of them"
                + (progress.queued > 0 ? ", with \(progress.queued) more queued" : "")
                + ": \(quantity(progress.bytesLeft)) left"
                + (progress.secondsLeft.map { ", about \($0) s" } ?? "")
        }
    }
}
