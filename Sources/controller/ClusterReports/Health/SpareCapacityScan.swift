import ControllerCore
import HealthCore
import KVBase

/// Counts the replicas that no other node could take over if their node failed. Checking a group takes a scan of all
/// nodes, so the groups are checked in batches.
struct SpareCapacityScan {
    private static let batchSize = 64

    /// The ID of the group after which the next batch starts. `affectedBatch` likewise marks the first batch in which a
    /// replica could not be placed elsewhere.
    private var nextBatch = GroupID.none
    private var affectedBatch = GroupID.none
    private var replicasSoFar = 0
    private var cache = CachedCheck<(node: NodeID, reason: String)?>()

    /// Scans one batch of groups. After the last batch, returns the number of replicas that no other node could take.
    mutating func advance(_ controller: Controller, now: Instant) -> Int? {
        let found = controller.records.replicaPlanner.unplaceableReplicas(
            after: nextBatch, count: Self.batchSize, now: now)
        if replicasSoFar == 0, found.replicas > 0 { affectedBatch = nextBatch }
        replicasSoFar += found.replicas
        nextBatch = found.last
        return nextBatch == .none ? exchange(&replicasSoFar, with: 0) : nil
    }

    /// Returns a node with a replica that no other node could take, and the reason, or nil. It rescans only the batch
    /// in which such a replica was first found, so that a new spare ends the finding before the next full pass.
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
