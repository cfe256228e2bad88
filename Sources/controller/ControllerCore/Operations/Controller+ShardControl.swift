// Cancel, pause, resume and reverse, as far as operations on shards are concerned.

import KVBase
import ShardCore

extension Controller {
    // MARK: Cancel

    /// Why a cancellation would undo nothing any more, or nil.
    func obstacleToCancel(_ status: OperationStatus) -> DatabaseError? {
        let record = status.record
        if let machine = status.machine ?? record.makeMachine() {
            return machine.obstacleToCancel(snapshot(of: status, now: stepTime), in: self)
        }
        if record.step == .swapping, groups[record.group]?.record.isLed == false {
            return DatabaseError(
                .refused,
                "the new replica on \(name(record.new.node)) already serves reads: operation "
                    + "\(record.id) can no longer be cancelled")
        }
        guard record.work != nil, !record.isCancelled else { return nil }
        switch record.step {
        case .merging:
            return DatabaseError(
                .refused,
                "operation \(record.id) is merging the shards already; once it is done, its outcome "
                    + "says how to split them again: kvctl ops show \(record.id)")
        default: return nil
        }
    }

    /// `record` is marked as cancelled and not stored yet.
    mutating func cancelShards(
        _ status: OperationStatus, _ record: OperationRecord, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard let work = record.work else { return }
        switch record.step {
        case .proposed:
            finish(
                OperationChange(record: record), as: .cancelled, "the proposal was withdrawn",
                now: now, into: &effects)
        case .forming,
            .splitting where !status.mayHaveSent:
            let actions = ShardMoveRollback(record, work).cancelUnstarted(in: self)
            perform(actions, of: record.id, now: now, into: &effects)
        case .splitting:
            // The cut may be in the log: it is seen through, then the operation ends.
            save(OperationChange(record: record), now: now, into: &effects)
        default: cancelMove(status, record, now: now, into: &effects)
        }
    }

    // MARK: Pause

    mutating func pause(
        _ id: OperationID, _ isPaused: Bool, _ request: RequestID
    ) throws(DatabaseError) {
        let record = try find(id).record
        guard !record.isFinished else {
            throw DatabaseError(.refused, "operation \(id) has ended: \(record.step)")
        }
        if isPaused {
            guard record.step != .proposed else {
                throw DatabaseError(
                    .refused,
                    "operation \(id) is only proposed: start it with kvctl ops apply \(id), or "
                        + "withdraw it with kvctl ops cancel \(id)")
            }
            let restless: [OperationRecord.Kind] = [
                .transfer, .backup, .verifyBackup, .backupData, .verifyData, .revive, .reconcile,
                .swapTables,
            ]
            guard !restless.contains(record.kind) else {
                throw DatabaseError(
                    .refused,
                    "operation \(id) cannot be paused; stop it with: kvctl ops cancel \(id)"
                )
            }
            guard !record.isCancelled else {
                throw DatabaseError(.refused, "operation \(id) is being cancelled")
            }
        }
        operations.update(id) { $0.pauses.append((request, isPaused)) }
        operations.wake(id)
    }

    /// Stores the newest of the wishes that wait.
    mutating func storePause(
        _ status: OperationStatus, now: Instant, into effects: inout ControllerEffects
    ) {
        let id = status.record.id
        guard let wish = status.pauses.last?.isPaused else { return }
        operations.update(id) { $0.pauses = [] }
        guard wish != status.record.isPaused else {
            for (request, _) in status.pauses { outbox.answer(request, .success(id)) }
            return pump(id, now: now, into: &effects)
        }
        operations.update(id) { $0.requests += status.pauses.map(\.request) }
        var record = status.record
        record.isPaused = wish
        decide(
            "operation \(id) is \(wish ? "paused" : "resumed") while \(record.step.words) by the "
                + "operator", event: .plain(wish ? .operationPaused : .operationResumed),
            group: record.group, operation: id, shard: record.work?.shard ?? .none, now: now,
            into: &effects)
        save(OperationChange(record: record), now: now, into: &effects)
    }

    // MARK: Reverse

    /// One under way is cancelled; a move that is done goes back by a new one.
    mutating func reverse(
        _ id: OperationID, _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        let record = try find(id).record
        guard record.isFinished else { return try cancel(id, request) }
        guard record.step == .done else {
            throw DatabaseError(
                .refused, "operation \(id) \(record.step.predicate): there is nothing to undo")
        }
        guard let work = record.work else {
            throw DatabaseError(.refused, "operation \(id) " + adviceToUndo(record))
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
        guard shards[work.moving]?.group != work.source else {
            throw DatabaseError(
                .refused,
                "shard \(work.moving) is back in group \(work.source): there is nothing to undo")
        }
        guard shards[work.moving]?.group == work.target else {
            throw DatabaseError(
                .refused,
                "shard \(work.moving) is no longer where operation \(id) put it, so the "
                    + "operation cannot be undone"
                    + (shards[work.moving].map {
                        ": it is in group \($0.group); move it with: kvctl shard move \(work.moving) "
                            + "--to \(work.source)"
                    } ?? ": it is gone"))
        }
        let plan = try plan(moveOf: work.moving, to: .group(work.source), now: now)
        start(
            plan, reason: "reverses operation \(id)", request: request,
            now: now, into: &effects)
    }

    private func adviceToUndo(_ record: OperationRecord) -> String {
        let isGone = record.old.node != .none && nodes[record.old.node] == nil
        return switch record.kind {
        case .replaceReplica where isGone:
            "cannot be reversed, node \(record.old.node) was removed; put the replica elsewhere "
                + "with: kvctl replace --group \(record.group) --replica "
                + "\(Shell.quote(name(record.new.node)))"
        case .replaceNode where isGone, .drain where isGone, .transfer where isGone:
            "cannot be reversed: node \(record.old.node) was removed"
        case .replaceReplica:
            "cannot be reversed, its old replica is deleted; put one there again with: kvctl "
                + "replace --group \(record.group) --replica "
                + "\(Shell.quote(name(record.new.node))) --with "
                + Shell.quote(name(record.old.node))
        case .addReplica:
            "cannot be reversed: the group would be under-replicated; move the replica elsewhere "
                + "with: kvctl replace --group \(record.group) --replica "
                + Shell.quote(name(record.new.node))
        case .replaceNode, .drain:
            "cannot be reversed; let \(name(record.old.node)) hold replicas again with: "
                + Shell.kvctl("node drain", name(record.old.node), flags: ["--end"])
        case .transfer:
            "handed over the leadership; hand it back with: "
                + Shell.kvctl("group transfer-leader \(record.group)", name(record.old.node))
        case .backup, .backupData: "wrote a backup: there is nothing to undo"
        case .verifyBackup, .verifyData, .drill: "read a backup: there is nothing to undo"
        case .verifyTables: "only read tables: there is nothing to undo"
        case .restoreTable:
            "restored a table; drop that with: "
                + Shell.kvctl(
                    "table drop", record.restore.flatMap { tables[$0.table]?.name } ?? "NAME")
        case .swapTables: "swapped two tables; swap them back with: " + (record.swap?.command ?? "")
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

    // MARK: Words

    private static let printedKeyBytesMax = 1_024

    /// A routed key as operators write it: printable ASCII as it is, other bytes as \xNN; a virtual
    /// range of a HASH table as `hash:N`.
    func keyText(_ key: Bytes, of table: TableID) -> String {
        if case .hash = tables[table]?.partitioning, key.count == 2 {
            return "hash:\(UInt16(key[0]) << 8 | UInt16(key[1]))"
        }
        return KeyText.text(key.prefix(64)) + (key.count > 64 ? "..." : "")
    }

    /// The whole key, so that it can be given in a command, unless that is too much for an operation: its
    /// words are stored, and hundreds of them are listed.
    public func cutText(_ key: Bytes, of table: TableID) -> String {
        guard key.count <= Self.printedKeyBytesMax else { return keyText(key, of: table) }
        return tables[table].map { KeyText.bound(key, of: $0.partitioning) } ?? KeyText.text(key)
    }

    func splitAdvice(_ key: Bytes, of table: TableID, flags: [String] = []) -> String {
        Shell.kvctl(
            "split", tables[table]?.name ?? "", flags: ["--at", cutText(key, of: table)] + flags)
    }

    /// A command with a shortened key would split elsewhere, so a long key gets none.
    func adviceToUndoMerge(at key: Bytes, of table: TableID) -> String {
        key.count <= Self.printedKeyBytesMax
            ? "to undo: " + splitAdvice(key, of: table, flags: ["--to", "none"])
            : "to undo, split at the long key " + Shell.quote(keyText(key, of: table))
    }
}
