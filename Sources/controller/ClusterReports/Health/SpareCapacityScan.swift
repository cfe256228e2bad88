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
    private var cache = CachedCheck<RepairGap?>()

    /// Scans one batch of groups. After the last batch, returns the number of replicas that no other node could take.
    mutating func advance(_ controller: Controller, now: Instant) -> Int? {
        let found = controller.records.replicaPlanner.unplaceableReplicas(
            after: nextBatch, count: Self.batchSize, now: now)
        if replicasSoFar == 0, found.replicas > 0 { affectedBatch = nextBatch }
        replicasSoFar += found.replicas
        nextBatch = found.last
        return nextBatch == .none ? exchange(&replicasSoFar, with: 0) : nil
    }

    /// Returns a node that could not be repaired promptly, or nil. It rescans only the batch in which a replica without a
    /// successor was first found, so that a new spare ends the finding before the next full pass.
    mutating func example(_ controller: Controller, now: Instant) -> RepairGap? {
        let batch = affectedBatch
        let groups = min(controller.groups.elements.count, Self.batchSize)
        return cache.value(items: groups * controller.nodes.elements.count, now: now) {
            let planner = controller.records.replicaPlanner
            if let (node, reason) = planner.firstUnplaceableReplica(
                after: batch, count: Self.batchSize, now: now)
            {
                return .noSuccessor(node, reason: reason)
            }
            return planner.firstReplicaThatWouldWait(count: Self.batchSize, now: now).map {
                .noSuccessorInZone($0.node, $0.group)
            }
        }
    }
}

/// Why the failure of a node would not be repaired promptly.
enum RepairGap {
    case noSuccessor(NodeID, reason: String)
    /// Every node that could take over the replica would give its zone a majority of the group.
    case noSuccessorInZone(NodeID, GroupID)
}
