// Decides which part of a replica handles a request.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore

extension GroupReplica {
    private var responder: Responder { services.intake.responder }

    /// Admits or refuses an operation. Writes are logged with this turn's entry. Reads are executed now, or in order with
    /// the pending writes of their key. Returns false if the operation must be retried, because too many
    /// responses wait.
    ///
    /// A request for an outdated shard epoch is refused here, so that it costs no log entry. Applying checks again,
    /// since the group's state may change in between.
    func admit(_ operation: ClientOperation, _ waiter: Waiter) -> Bool {
        guard isRaftGroup else {
            responder.reply(
                waiter,
                error: DatabaseError(
                    .refused,
                    "shard \(operation.shard) belongs to a quorum table, which does not support this request"
                ))
            return true
        }
        if operation.code.isProgram { return admitProgram(operation, waiter) }
        if !writes.holds.isEmpty, waitsForHold(operation, waiter) { return true }
        guard operation.code.isWrite, !operation.flags.contains(.stale) else {
            return admitRead(operation, waiter)
        }
        guard raft.core.canPropose, !writes.isLogSaturated(operation) else {
            raft.respondNotLeader(waiter)
            return true
        }
        if let number = operation.number, !number.isFor(raft.core.term) {
            responder.respondNotLeader(waiter, raft.leaderHint)
            return true
        }
        return admitInOrder(operation, waiter)
    }

    /// Queues a request whose shard a program holds, or refuses it if it cannot be queued, and returns true. Returns
    /// false if the request need not wait, as for any stale read.
    private func waitsForHold(_ operation: ClientOperation, _ waiter: Waiter) -> Bool {
        guard isLeader, !operation.flags.contains(.stale) else { return false }
        do throws(DatabaseError) { return try writes.holds.keep(operation, waiter) } catch {
            raft.refuse(waiter, error)
            return true
        }
    }

    /// Admits the waiting requests of the shards that programs no longer hold. Requests that do not fit in this turn's
    /// time are postponed.
    func admitReleased() {
        let requests = writes.holds.takeReleased()
        let (intake, end) = (services.intake, context.now + TurnShares.engineShare)
        intake.carryOutFirst(requests) {
            context.now <= end && intake.admit(requests[$0].operation, requests[$0].waiter)
        }
    }

    private func admitProgram(_ operation: ClientOperation, _ waiter: Waiter) -> Bool {
        if !isLeader || !(operation.number?.isFor(raft.core.term) ?? true) {
            responder.respondNotLeader(waiter, raft.leaderHint)
        } else {
            // A program is counted when it runs, which is after its frame was timed.
            if let owned = store.state.shards[operation.shard] {
                services.intake.costs.addToBatch(
                    writes.counter.costRequest(owned, waiter), bytes: operation.value.count)
            }
            do throws(DatabaseError) { try programs.admit(operation, waiter) } catch {
                raft.refuse(waiter, error)
            }
        }
        return true
    }

    /// Decides how this replica serves reads. Any thread may read this while the event loop changes nothing.
    var readAdmission: ReadAdmission {
        let role: ReadAdmission.Role =
            if !isRaftGroup || isFailed || context.refusesRequests {
                .unavailable
            } else if raft.core.canRead {
                .leader
            } else {
                isLeader ? .suspendedLeader : .follower
            }
        // Read lanes must not overtake the requests that wait for a held shard either.
        return ReadAdmission(role: role, hasFetches: importer.hasFetches || !writes.holds.isEmpty)
    }

    private func admitRead(_ operation: ClientOperation, _ waiter: Waiter) -> Bool {
        let decision = readAdmission.decide(
            operation, key: store.key, locate: { try? store.locate(operation) },
            hasPendingWrite: writes.requests.isWritten(store.key))
        switch decision {
        case .notLeader: raft.respondNotLeader(waiter)
        case .stale: return records.readStale(operation, waiter)
        case .now(let owned):
            let waiter = raft.confirming(waiter)
            do throws(DatabaseError) {
                guard try records.read(operation, owned, waiter, isOrdered: false) else {
                    return false
                }
                writes.counter.count(operation, owned, waiter)
            } catch {
                raft.refuse(waiter, error)
            }
        case .ordered: return admitInOrder(operation, raft.confirming(waiter))
        }
        return true
    }

    private func admitInOrder(_ operation: ClientOperation, _ waiter: Waiter) -> Bool {
        do throws(DatabaseError) {
            if waiter.acks == .all { try writes.checkVoters() }
            // Routers send an operation on several keys only after the client's earlier writes to them are answered.
            switch operation.code {
            case .list: return try lists.serveList(operation, waiter: waiter)
            case .transact: return try admitTransaction(operation, waiter)
            case .readRecords: return try records.readMany(operation, waiter)
            default: return try admitSingle(operation, waiter)
            }
        } catch {
            raft.refuse(waiter, error)
        }
        return true
    }

    private func admitTransaction(_ operation: ClientOperation, _ waiter: Waiter)
        throws(DatabaseError) -> Bool
    {
        let transaction = try writes.transaction(in: operation)
        let end = context.now + TurnShares.engineShare
        if try importer.holds(operation, transaction, waiter, lookingUntil: end) { return true }
        guard let program = transaction.program else {
            return try writes.log(operation, transaction, waiter, lookingUntil: end)
        }
        try programs.admit(
            program, waiter,
            within: EnclosingTransaction(operation, transaction))
        return true
    }

    private func admitSingle(
        _ operation: ClientOperation, _ waiter: Waiter
    ) throws(DatabaseError) -> Bool {
        let owned = try store.locate(operation)
        if operation.flags.contains(.watches) {
            store.absenceWatches.track(stableHash(store.key.bytes), in: owned, for: waiter.user)
        }
        var isAdmitted = try importer.waitsForFormerOwner(operation, owned, waiter)
        if !isAdmitted { isAdmitted = try enqueue(operation, owned, waiter) }
        if isAdmitted { writes.counter.count(operation, owned, waiter) }
        return isAdmitted
    }

    /// Queues an operation on one record, in order with the earlier operations on its key. Returns false if it must be
    /// retried. Precondition: `store.key` holds its storage key.
    private func enqueue(_ operation: ClientOperation, _ owned: OwnedShard, _ waiter: Waiter)
        throws(DatabaseError) -> Bool
    {
        switch operation.code {
        case .put, .delete: return try writes.admitWrite(operation, waiter)
        case .update, .updateKey: return try writes.admitUpdate(operation, waiter)
        case .get, .readRecord, .list, .transact, .readRecords:
            return try records.read(operation, owned, waiter, isOrdered: true)
        case .execute, .query, .wait, .store, .result:
            throw DatabaseError(
                .invalidRequest, "protocol error: \(operation.code) is not an operation on a record"
            )
        }
    }
}
