// Finds replicas that no other node could take over.

import ControllerCore
import HealthCore
import KVBase

/// Counts replicas that no other node could take over. Each group costs a scan of all nodes, so it
/// works in batches.
struct SpareCapacityScan {
    private static let batchSize = 64

    /// The last group before the next batch. `affectedBatch` identifies a batch in the same way.
    private var nextBatch = GroupID.none
    private var affectedBatch = GroupID.none
    private var replicasSoFar = 0
    private var cache = CachedCheck<(node: NodeID, reason: String)?>()

    /// Scans one batch. Returns the number of such replicas when a pass is complete.
    mutating func advance(_ controller: Controller, now: Instant) -> Int? {
        let found = controller.records.replicaPlanner.unplaceableReplicas(
            after: nextBatch, count: Self.batchSize, now: now)
        if replicasSoFar == 0, found.replicas > 0 { affectedBatch = nextBatch }
        replicasSoFar += found.replicas
        nextBatch = found.last
        return nextBatch == .none ? exchange(&replicasSoFar, with: 0) : nil
    }

    /// Returns one such replica's node. It rescans the affected batch, so that a new spare ends the
    /// finding before the next pass.
    mutating func example(_ controller: Controller, now: Instant) -> (node: NodeID, reason: String)?
    {
        let batch = affectedBatch
        let groups = min(controller.groups.elements.count, Self.batchSize)
        return cache.value(items: groups * controller.nodes.elements.count, now: now) {
            controller.records.replicaPlanner.firstUnplaceableReplica(
                after: batch, count: Self.batchSize, now: now)
        }
    }
}
