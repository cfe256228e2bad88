import KVBase
import ShardCore

/// A decommission reads the same state as the drains that it starts.
typealias DecommissionCluster = NodeDrainCluster

extension NodeDrainCluster {
    /// Returns the node's status, or nil if the node is unknown or being removed. Writing the records of a node that is
    /// being removed would recreate them.
    func member(_ id: NodeID) -> NodeStatus? { nodes[id].flatMap { $0.isBeingRemoved ? nil : $0 } }

    /// Returns whether the node has replicas or hints, or a drain that has not ended.
    func isOccupied(_ node: NodeStatus) -> Bool {
        let id = node.record.id
        return !node.groups.isEmpty || hasHintReplica(id) || operations.emptying(id) != nil
    }

    func emptiedCount(of decommission: OperationRecord) -> Int {
        decommission.leaving.count { member($0.id).map(isOccupied) != true }
    }
}

extension ClusterRecords {
    /// Returns how many nodes of a decommission operation are already drained or removed.
    public func emptiedNodeCount(of record: OperationRecord) -> Int { emptiedCount(of: record) }
}
