// The metric of replicas that no other node could take over.

import ControllerCore
import EventLoop
import KVBase
import Metrics

/// The count over the groups checked so far in this pass.
struct UnplaceableReplicaCount {
    var last = GroupID.none
    var lacking = 0
}

extension ControllerServer {
    /// Some groups at a time, since each costs a look at every node.
    private static let groupsAtOnce = 64

    func countUnplaceableReplicas() {
        guard let controller else { return }
        let found = controller.unplaceableReplicas(
            after: heirs.last, count: Self.groupsAtOnce, now: loop.now)
        heirs = UnplaceableReplicaCount(last: found.last, lacking: heirs.lacking + found.replicas)
        guard found.last == .none else { return }
        metrics.irreplaceable.set(Int64(heirs.lacking))
        heirs.lacking = 0
    }
}
