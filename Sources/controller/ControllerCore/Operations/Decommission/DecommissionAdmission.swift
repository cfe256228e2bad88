import KVBase
import ShardCore

/// Checks a request to decommission nodes, and starts a `Decommission` unless one already covers them.
enum DecommissionAdmission {
    /// Starts decommissioning the named nodes. If a running decommission already includes them all, responds with its
    /// operation ID instead, so a client can repeat its request.
    static func start(
        of names: [String], _ request: RequestID, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) throws(DatabaseError) {
        var ids: [NodeID] = []
        for name in names { ids.append(try cluster.nodes.find(name).record.id) }
        var others: [NodeID] = []
        for running in cluster.operations.open where running.record.kind == .decommission {
            let (id, leaving) = (running.record.id, running.record.leaving.map(\.id))
            others += leaving.filter { cluster.member($0) != nil }
            guard let shared = ids.first(where: leaving.contains) else { continue }
            guard ids.allSatisfy(leaving.contains), !running.record.isCancelled else {
                throw cluster.isWorkedOn(cluster.name(shared), running)
            }
            guard !running.isStored else { return outbox.respond(request, .success(id)) }
            return cluster.operations.update(id) { $0.requests.append(request) }
        }
        let plan = try DecommissionPlan(names, in: cluster, now: cluster.now)
        // Each of two decommissions may be possible alone, although there are too few targets for both.
        if !others.isEmpty {
            _ = try DecommissionPlan(
                others.map(cluster.name) + names, in: cluster, now: cluster.now)
        }
        ActionExecutor.perform(
            Decommission.start(plan.nodes, in: cluster), request: request, &cluster, &outbox)
    }
}
