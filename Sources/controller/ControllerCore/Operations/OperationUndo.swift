import KVBase
import ShardCore

/// Says how an operator can undo an operation, in the current state of the cluster.
struct OperationUndo<Cluster: ClusterState> {
    let record: OperationRecord
    let cluster: Cluster

    /// The command that undoes what the operation did or is doing, or nil if there is none.
    var command: String? {
        guard record.step != .proposed, record.kind != .reconcile else { return nil }
        if let swap = record.swap, record.step != .switching {
            return record.step == .done && swap.isInEffect(in: cluster.tables) ? swap.command : nil
        }
        guard record.isFinished else {
            return record.isCancelled ? nil : "kvctl ops cancel \(record.id)"
        }
        guard record.step == .done else { return nil }
        if let alteration = record.alteration {
            let isInEffect = alteration.tables.allSatisfy {
                cluster.tables[$0].map { GroupKind($0) } == alteration.goal
            }
            return isInEffect && alteration.previous != alteration.goal
                ? alteration.undoCommand(in: cluster.tables) : nil
        }
        guard cluster.operations[record.parent]?.record.kind != .alterTables else { return nil }
        if record.kind == .transfer, let former = cluster.nodes[record.old.node]?.record.name {
            return Shell.kvctl("group transfer-leader \(record.group)", former)
        }
        guard let work = record.work, work.neighbour == .none else { return nil }
        guard work.moving != .none else {
            return cluster.shards[work.upper] == nil ? nil : "kvctl shard merge \(work.shard)"
        }
        return cluster.shards[work.moving]?.group == work.target
            ? "kvctl ops reverse \(record.id)" : nil
    }

    /// Returns the shard to move, and the group to move it to, in order to reverse a finished operation. If no move
    /// reverses the operation, throws an error that says what to do instead.
    func reversal() throws(DatabaseError) -> (shard: ShardID, to: GroupID) {
        let id = record.id
        guard record.step == .done else {
            throw DatabaseError(
                .refused, "operation \(id) \(record.step.predicate): there is nothing to undo")
        }
        guard let work = record.work else {
            throw DatabaseError(.refused, "operation \(id) " + advice)
        }
        if work.neighbour != .none {
            throw DatabaseError(
                .refused, "operation \(id) is a merge, which cannot be reversed: \(record.outcome)")
        }
        guard work.moving != .none else {
            throw DatabaseError(
                .refused,
                "operation \(id) moved nothing; merge the halves again with: kvctl shard merge "
                    + "\(work.shard)")
        }
        guard cluster.shards[work.moving]?.group != work.source else {
            throw DatabaseError(
                .refused,
                "shard \(work.moving) is back in group \(work.source): there is nothing to undo")
        }
        guard cluster.shards[work.moving]?.group == work.target else {
            throw DatabaseError(
                .refused,
                "shard \(work.moving) is no longer where operation \(id) put it, so the "
                    + "operation cannot be undone"
                    + (cluster.shards[work.moving].map {
                        ": it is in group \($0.group); move it with: kvctl shard move \(work.moving) "
                            + "--to \(work.source)"
                    } ?? ": it is gone"))
        }
        return (work.moving, work.source)
    }

    private var advice: String {
        let isGone = record.old.node != .none && cluster.nodes[record.old.node] == nil
        return switch record.kind {
        case .replaceReplica where isGone:
            "cannot be reversed, node \(record.old.node) was removed; put the replica elsewhere "
                + "with: kvctl replace --group \(record.group) --replica "
                + "\(Shell.quote(cluster.name(record.new.node)))"
        case .replaceNode where isGone, .drain where isGone, .transfer where isGone:
            "cannot be reversed: node \(record.old.node) was removed"
        case .replaceReplica:
            "cannot be reversed, its old replica is deleted; put one there again with: kvctl "
                + "replace --group \(record.group) --replica "
                + "\(Shell.quote(cluster.name(record.new.node))) --with "
                + Shell.quote(cluster.name(record.old.node))
        case .addReplica:
            "cannot be reversed: the group would be under-replicated; move the replica elsewhere "
                + "with: kvctl replace --group \(record.group) --replica "
                + Shell.quote(cluster.name(record.new.node))
        case .replaceNode, .drain:
            "cannot be reversed; let \(cluster.name(record.old.node)) hold replicas again with: "
                + Shell.kvctl("node drain", cluster.name(record.old.node), flags: ["--end"])
        case .decommission:
            "cannot be reversed; let each node hold replicas again with: kvctl node weight NODE "
                + "\(NodeStatus.defaultWeight), and kvctl node drain NODE --end"
        case .transfer:
            "handed over the leadership; hand it back with: "
                + Shell.kvctl(
                    "group transfer-leader \(record.group)", cluster.name(record.old.node))
        case .backup, .backupData: "wrote a backup: there is nothing to undo"
        case .verifyBackup, .verifyData, .drill: "read a backup: there is nothing to undo"
        case .verifyTables: "only read tables: there is nothing to undo"
        case .restoreTable:
            "restored a table; drop that with: "
                + Shell.kvctl(
                    "table drop",
                    record.restore.flatMap { cluster.tables[$0.table]?.name } ?? "NAME")
        case .swapTables: "swapped two tables; swap them back with: " + (record.swap?.command ?? "")
        case .alterTables:
            "changed the engine or replicas of tables; change them back with: "
                + (record.alteration?.undoCommand(in: cluster.tables) ?? "")
        case .restore: "restored all metadata: there is nothing to undo"
        case .revive:
            "recovered group \(record.group) from quorum loss and cannot be reversed: writes "
                + "held only by the other replicas are lost"
        case .reconcile: "reconciled shards after a quorum recovery: there is nothing to undo"
        case .rebalance:
            "took several steps; reverse each move by its own operation ID: kvctl ops list"
        case .split, .move, .merge: "has nothing to undo"
        }
    }
}

extension ClusterRecords {
    public func rollback(of id: OperationID) -> String? {
        storedOperation(id).flatMap { OperationUndo(record: $0.record, cluster: self).command }
    }
}
