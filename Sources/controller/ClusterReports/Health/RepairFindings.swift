// Findings about automatic repair.

import ControllerCore
import HealthCore
import KVBase
import ShardCore

extension ClusterViews {
    /// Returns the findings about obstacles to automatic repair. `unplaceable`, if set, names a node with a replica
    /// that no other node could take, and gives the reason.
    func repairFindings(unplaceable: (node: NodeID, reason: String)?) -> [Finding] {
        var findings: [Finding] = []
        if let (node, reason) = unplaceable {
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
}
