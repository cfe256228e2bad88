// Storing the changes that `HintedHandoffRule` proposes.

import KVBase
import QuorumCore
import ShardCore

extension Controller {
    mutating func changeHintReplicas(
        of id: GroupID, _ change: HintedHandoffRule.Change, because reason: String,
        into effects: inout ControllerEffects
    ) {
        guard var next = groups[id]?.current else { return }
        switch change {
        case .add(var placement):
            placement.replica = IDAllocators.take(&ids.replica)
            // Not `next.place`: it has yet to be created.
            next.others.append(placement)
            store(next, without: nil, reason, now: now, into: &effects)
        case .remove(let placement):
            next.place(next.group.placements, others: next.others.filter { $0 != placement })
            store(next, without: placement, reason, now: now, into: &effects)
        case .updateShards: store(next, without: nil, nil, now: now, into: &effects)
        }
    }

    /// Whether a node has a hint replica, which may keep writes for other replicas.
    public func hasHintReplica(_ node: NodeID) -> Bool {
        groups.elements.contains { group in group.stored.others.contains { $0.node == node } }
    }

    // MARK: Helpers

    /// Stores the group's replicas, and lists every created hint replica in its shards.
    private mutating func store(
        _ next: GroupRecord, without old: Placement?, _ reason: String?, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let id = next.group.id
        let late = lateShards(of: next)
        var transaction = MetadataTransaction()
        transaction.put(next)
        for owners in late { transaction.put(owners) }
        transaction.put(ids)
        let retired = old.map { placement in
            RetiredReplica(
                group: id, replica: placement.replica, node: placement.node,
                reason: "group \(id) no longer needs this hint store")
        }
        if let retired {
            transaction.put(StoreKey.retired(retired.replica)) { retired.encode(into: &$0) }
        }
        if let reason, let placement = old ?? next.others.last {
            decide(
                "\(name(placement.node)) \(reason) in group \(id)", event: .plain(.hintedHandoff),
                nodes: [placement.node], group: id,
                now: now, into: &effects)
        }
        groups.update(id) { $0.isStoring = true }
        store(transaction, then: .hintReplicas(next, late, retired), into: &effects)
    }

    /// Returns updated records for the shards whose hint replicas differ from the group's.
    func lateShards(of group: GroupRecord) -> [OwnerRecord] {
        let wanted = group.hintReplicas
        return owners.of(group.group.id).filter {
            $0.placement.isSettled && $0.placement.hintReplicas != wanted
        }.map { $0.record.with($0.placement.substituting(wanted)) }
    }
}
