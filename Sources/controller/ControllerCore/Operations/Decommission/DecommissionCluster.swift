// What a decommission can read of the cluster, and the controller's handling of the request for one.

import KVBase
import ShardCore

/// A decommission reads the same state as the drains that it starts.
typealias DecommissionCluster = NodeDrainCluster

extension NodeDrainCluster {
    /// Returns nil once the node's removal has begun, because a later write would bring its records back.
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

extension Controller {
    /// Returns how many nodes of a decommission need no drain any more.
    public func emptiedNodeCount(of record: OperationRecord) -> Int { emptiedCount(of: record) }

    /// If a running decommission includes all the nodes, the response names that one, so a client can repeat its request.
    mutating func beginDecommission(
        of names: [String], _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        try requireFormatVersion(.decommissions, for: "decommission operations")
        var ids: [NodeID] = []
        for name in names { ids.append(try nodes.find(name).record.id) }
        var others: [NodeID] = []
        for running in operations.open where running.record.kind == .decommission {
            let (id, leaving) = (running.record.id, running.record.leaving.map(\.id))
            others += leaving.filter { member($0) != nil }
            guard let shared = ids.first(where: leaving.contains) else { continue }
            guard ids.allSatisfy(leaving.contains), !running.record.isCancelled else {
                throw isWorkedOn(name(shared), running)
            }
            guard !running.isStored else { return outbox.respond(request, .success(id)) }
            return operations.update(id) { $0.requests.append(request) }
        }
        let plan = try DecommissionPlan(names, in: self, now: now)
        // Each of two decommissions may be possible alone, although there are too few targets for both.
        if !others.isEmpty {
            _ = try DecommissionPlan(others.map(name) + names, in: self, now: now)
        }
        perform(
            Decommission.start(plan.nodes, in: self), request: request, now: now, into: &effects)
    }
}
