import KVBase
import ShardCore

/// Stores the changes of hint replicas that `HintedHandoffRule` proposes.
enum HintReplicaChanges {
    static func apply(
        _ change: HintedHandoffRule.Change, to id: GroupID, because reason: String,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        guard var next = cluster.groups[id]?.current else { return }
        switch change {
        case .add(var placement):
            placement.replica = IDAllocators.take(&cluster.ids.replica)
            // Do not use `next.setReplicas`, because the replica has yet to be created.
            next.others.append(placement)
            store(next, without: nil, reason, &cluster, &outbox)
        case .remove(let placement):
            next.setReplicas(next.group.placements, others: next.others.filter { $0 != placement })
            store(next, without: placement, reason, &cluster, &outbox)
        case .updateShards: store(next, without: nil, nil, &cluster, &outbox)
        }
    }

    /// Stores the group record `next`, together with the placements of shards whose hint replicas no longer match it.
    /// `old` is a hint replica to retire, and `reason` is the text to log.
    private static func store(
        _ next: GroupRecord, without old: Placement?, _ reason: String?,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let id = next.group.id
        let late = cluster.lateShards(of: next)
        var transaction = MetadataTransaction()
        transaction.put(next)
        for owners in late { transaction.put(owners) }
        transaction.put(cluster.ids)
        let retired = old.map { placement in
            RetiredReplica(
                group: id, replica: placement.replica, node: placement.node,
                reason: "group \(id) no longer needs this hint store")
        }
        if let retired { transaction.put(retired) }
        if let reason, let placement = old ?? next.others.last {
            outbox.decide(
                "\(cluster.name(placement.node)) \(reason) in group \(id)",
                event: .plain(.hintedHandoff), nodes: [placement.node], group: id, in: cluster)
        }
        cluster.groups.update(id) { $0.isStoring = true }
        outbox.store(transaction, then: .hintReplicas(next, late, retired))
    }
}
