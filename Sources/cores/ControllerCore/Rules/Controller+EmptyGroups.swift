// Groups that lost all their shards are dissolved: they cost heartbeats, and places on nodes.
//
// The record goes and the replicas are retired in one transaction. From the moment of the decision no
// later one can choose the group, because it is not known any more and the store keeps the order of
// decisions. Before, nothing may name it: a shard that is on its way into a group, or out of it, has an
// operation that does, and a table on its way counts its shards.

import KVBase
import ShardCore

extension Controller {
    /// Dissolves at most one group in a look: of those that have been empty for long enough the one
    /// that was formed last.
    mutating func dissolveEmptyGroups(now: Instant, into effects: inout ControllerEffects) {
        let grace = runtime.time(.groupsEmptyAfter)
        // A group without shards in the map may have the last records of some.
        let isReconciling = operations.open.contains { $0.record.kind == .reconcile }
        var due: GroupStatus?
        for group in groups.elements {
            let id = group.record.id
            // Of its replicas none is left, so that `revive` does not help it either.
            let isLost =
                isGivenUp(id)
                && group.record.placements.allSatisfy { nodes[$0.node]?.isLive != true }
            guard shards.count(in: id) == (isLost ? droppedShards(of: id).count : 0),
                group.record.state == .active, !isNamed(id),
                isLost || !(hasFormerCopy(id) || isWantedSoon(group) || isReconciling)
            else {
                rules.empty.remove(id)
                continue
            }
            guard let since = rules.empty[id] else {
                rules.empty.set(now, for: id)
                continue
            }
            // One that nobody leads any more has nothing to lose either.
            guard now - since >= grace, isLost || isBackedUpWhole(group),
                serves(group) || isGivenUp(id), group.attempt == nil,
                !group.isStoring, rules.leaderMove?.group != id,
                isLost || groups.ids(of: group.kind).count > groupsWanted(of: group.kind)
            else { continue }
            due = group
        }
        guard let due, !isAboutToEvenOut(now: now) else { return }
        dissolve(due, now: now, into: &effects)
    }

    /// The end of its log says where the keys went: without it a backup of the data could not follow them.
    private func isBackedUpWhole(_ group: GroupStatus) -> Bool {
        guard hasDataBackup, group.record.isLed else { return true }
        let leader = group.placementIndex(node: group.leader.node).flatMap { group.reports[$0] }
        return dataBackup[group.record.id]?.stored ?? .none >= leader?.commit ?? .none
    }

    private mutating func dissolve(
        _ group: GroupStatus, now: Instant, into effects: inout ControllerEffects
    ) {
        let id = group.record.id
        let empty = RuntimeSetting.groupsEmptyAfter
        let reason = "group \(id) is dissolved: it had no shards for \(empty.write(runtime[empty]))"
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
        let replicas = group.stored.places.map { placement in
            RetiredReplica(
                group: id, replica: placement.replica, node: placement.node, reason: reason)
        }
        for replica in replicas {
            transaction.put(StoreKey.retired(replica.replica)) { replica.encode(into: &$0) }
        }
        groups.remove(id)
        loads.forget(id)
        rules.empty.remove(id)
        rules.hot.remove(id)
        shards.forget(id)
        rules.repairTriedAt[id] = nil
        decide(
            reason + "; \(left) \(group.record.engine) group\(left == 1 ? "" : "s") of "
                + "\(group.wanted) replicas \(left == 1 ? "is" : "are") left",
            nodes: replicas.map(\.node), group: id, now: now, into: &effects)
        store(
            transaction, then: .dissolved(id, replicas, leader: group.leader.node), into: &effects)
    }

    mutating func dissolved(
        _ id: GroupID, _ replicas: [RetiredReplica], leader: NodeID, now: Instant
    ) {
        for replica in replicas { leftovers.keep(replica) }
        groups.vacate(replicas.map(\.node), id, leader: leader, on: &nodes)
        leftovers.retiredLookAt = now
        outbox.publish(.groupRemoved(id))
    }

    /// Shards of dropped tables that the group has yet to remove. One that is lost never does: they go with it, and
    /// nodes that come back all the same delete its replicas.
    private func droppedShards(of id: GroupID) -> [Shard] {
        tables.procedures.elements.filter { $0.isDrop && $0.phase == .commanding }
            .flatMap { $0.shards.filter { $0.group == id } }
    }

    // MARK: Grounds to keep it

    /// Groups of a kind that are kept, whether they hold shards or not: as many as are formed for the
    /// default kind, and for any other one that a table asks for.
    private func groupsWanted(of kind: GroupKind) -> Int {
        let isAskedFor =
            kind == GroupKind(engine: .lsm, replicas: settings.replicasDefault)
            || (tables.elements + tables.procedures.elements.map(\.table)).contains {
                GroupKind($0) == kind
            }
        guard isAskedFor else { return 0 }
        return groupsFormed(of: kind)
    }

    /// Whether an operation has to do with the group, one on its way to the store and a proposal
    /// included.
    private func isNamed(_ id: GroupID) -> Bool {
        func names(_ record: OperationRecord) -> Bool {
            record.group == id || record.work?.source == id || record.work?.target == id
        }
        return operations.open.contains { names($0.record) } || outbox.isStoring(names)
    }

    private func hasFormerCopy(_ id: GroupID) -> Bool {
        leftovers.former.elements.contains { $0.record.group == id }
    }

    /// Whether a group of its kind is above its rating, so that the rule for hot groups may want it.
    private func isWantedSoon(_ group: GroupStatus) -> Bool {
        guard mode(of: .hotShard) != .off else { return false }
        return rules.hot.elements.contains { hot in
            groups[hot.group]?.kind == group.kind
        }
    }

    /// Whether rebalance waits to move shards.
    private func isAboutToEvenOut(now: Instant) -> Bool {
        guard mode(of: .rebalance) != .off, let since = rules.unevenSince else { return false }
        return now - since < runtime.time(.rebalanceSustain)
    }
}
