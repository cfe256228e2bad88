// Dissolving a group that has no shards.
//
// One transaction deletes the record and retires the replicas. No later decision can choose the
// group, because it is forgotten at once and the store keeps decisions in order. Nothing may refer
// to it beforehand: a moving shard's operation names its groups, and a table being created counts
// its shards.

import KVBase
import ShardCore

extension Controller {
    mutating func dissolve(
        _ id: GroupID, because reason: String, into effects: inout ControllerEffects
    ) {
        guard let group = groups[id] else { return }
        let left = groups.ids(of: group.kind).count - 1
        var transaction = MetadataTransaction()
        for shard in droppedShards(of: id) {
            if transaction.changes.count >= settings.deletionsMax {
                store(transaction, then: .nothing, into: &effects)
                transaction = MetadataTransaction()
            }
            transaction.changes.append(.delete(key: StoreKey.shard(shard.id)))
            if owners[shard.id] != nil {
                transaction.changes.append(.delete(key: StoreKey.owners(shard.id)))
            }
            forgetHistory(of: shard.id, in: &transaction)
            shards.remove(shard.id)
            owners.remove(shard.id)
            loads.forget(shard.id)
        }
        tables.wake(waitingFor: id)
        for procedure in tables.procedures.elements where procedure.isDrop {
            tables.update(procedure.table.id) { procedure in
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
        for replica in replicas {
            transaction.put(StoreKey.retired(replica.replica)) { replica.encode(into: &$0) }
        }
        groups.remove(id)
        loads.forget(id)
        leaderTransfers.forget(id)
        shards.forget(id)
        rules.observe(.groupDissolved(id), now: now)
        decide(
            reason + "; \(left) \(group.record.engine) group\(left == 1 ? "" : "s") of "
                + "\(group.wanted) replicas \(left == 1 ? "is" : "are") left",
            event: .plain(.groupDissolved),
            nodes: replicas.map(\.node), group: id, now: now, into: &effects)
        store(
            transaction, then: .dissolved(id, replicas, leader: group.leader.node), into: &effects)
    }

    mutating func dissolved(
        _ id: GroupID, _ replicas: [RetiredReplica], leader: NodeID, now: Instant
    ) {
        for replica in replicas { pendingDeletions.keep(replica) }
        groups.vacate(replicas.map(\.node), id, leader: leader, on: &nodes)
        pendingDeletions.retiredLookAt = now
        outbox.publish(.groupRemoved(id))
    }

    /// The shards of dropped tables that the group has yet to remove. A lost group never does, so
    /// they are dropped with it, and nodes that return delete its replicas.
    func droppedShards(of id: GroupID) -> [Shard] {
        tables.procedures.elements.filter { $0.isDrop && $0.phase == .commanding }
            .flatMap { $0.shards.filter { $0.group == id } }
    }

    /// Whether any operation involves the group, including proposed and not yet stored ones.
    func isNamedByOperation(_ id: GroupID) -> Bool {
        func names(_ record: OperationRecord) -> Bool {
            record.group == id || record.work?.source == id || record.work?.target == id
        }
        return operations.open.contains { names($0.record) } || outbox.isStoring(names)
    }
}
