// The finding for a node that keeps failing.

import ControllerCore
import KVBase
import ShardCore

extension FindingView {
    static func probation(of node: NodeStatus) -> FindingView? {
        guard node.probation.isActive else { return nil }
        let name = node.record.name
        let isToBeReplaced = node.probation.isReplacementDue && node.replicas > 0
        return FindingView(
            code: "RK035", severity: node.probation.isRepeated ? "warning" : "notice",
            text: "\(name) is on probation after \(node.probation.summary): it gets no leaders"
                + (isToBeReplaced ? ", and its replicas are due for replacement" : ""),
            advice: "look for the cause in its log; once that is fixed: "
                + Shell.kvctl("node probation", name, flags: ["--end"]))
    }
}
