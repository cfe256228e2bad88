import KVBase
import ShardCore

/// Dissolves a group that has no shards.
///
/// One transaction deletes the group's record and retires its replicas. No later decision can choose the group, because
/// the controller forgets it at once and stores decisions in order. The caller must ensure that nothing refers to the
/// group, including shard moves and the shards of tables that are being created.
enum GroupDissolution {
    static func dissolve(
        _ id: GroupID, because reason: String, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        guard let group = cluster.groups[id] else { return }
        let left = cluster.groups.ids(of: group.kind).count - 1
        var transaction = MetadataTransaction()
        for shard in cluster.droppedShards(of: id) {
            if transaction.changes.count >= cluster.settings.deletionsMax {
                outbox.store(transaction, then: .nothing)
                transaction = MetadataTransaction()
            }
            transaction.changes.append(.delete(key: StoreKey.shard(shard.id)))
            if cluster.owners[shard.id] != nil {
                transaction.changes.append(.delete(key: StoreKey.owners(shard.id)))
            }
            ShardHistories.forget(shard.id, in: &transaction, &cluster)
            cluster.shards.remove(shard.id)
            cluster.owners.remove(shard.id)
            cluster.loads.forget(shard.id)
        }
        cluster.tables.wake(waitingFor: id)
        for procedure in cluster.tables.procedures.elements where procedure.isDrop {
            cluster.tables.update(procedure.table.id) { procedure in
                procedure.pending.removeAll { $0.shard.group == id }
                procedure.shards.removeAll { $0.group == id }
            }
        }
        transaction.changes += [
            .delete(key: StoreKey.group(id)), .delete(key: StoreKey.nomination(id)),
        ]
        let replicas = group.stored.members.map { placement in
            RetiredReplica(
                group: id, replica: placement.replica, node: placement.node, reason: reason)
        }
        for replica in replicas { transaction.put(replica) }
        cluster.groups.remove(id)
        cluster.loads.forget(id)
        cluster.leaderTransfers.forget(id)
        cluster.shards.forget(id)
        cluster.rules.observe(.groupDissolved(id), now: cluster.now)
        outbox.decide(
            reason + "; \(left) \(group.record.engine) group\(left == 1 ? "" : "s") of "
                + "\(group.wanted) replicas \(left == 1 ? "is" : "are") left",
            event: .plain(.groupDissolved), nodes: replicas.map(\.node), group: id, in: cluster)
        outbox.store(
            transaction, then: .dissolved(id, replicas, leader: group.leader.node))
    }

    static func didStore(
        _ id: GroupID, _ replicas: [RetiredReplica], leader: NodeID,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        for replica in replicas { cluster.pendingDeletions.add(replica) }
        cluster.groups.vacate(replicas.map(\.node), id, leader: leader, on: &cluster.nodes)
        cluster.pendingDeletions.retiredSweepAt = cluster.now
        outbox.publish(.groupRemoved(id))
    }
}
