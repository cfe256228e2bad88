// The way in for operations on records: what has to hold before one is logged or answered, and its
// place among the others.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import WireProtocol

extension GroupReplica {
    /// Takes an operation of a router. Writes are logged with this turn's entry; reads are answered now,
    /// or at their place between the writes of their key that are under way.
    ///
    /// Checks what can be checked now, so that a stale request costs no log entry; applying checks
    /// again, since the group's state may change in between. False: enough answers wait, for the router's
    /// connection or for a majority, and the operation has to come again.
    func admit(_ operation: ClientOperation, _ waiter: Waiter) -> Bool {
        guard isRaftGroup else {
            node.responder.reply(
                waiter,
                error: DatabaseError(
                    .refused,
                    "shard \(operation.shard) belongs to a quorum table, which does not support this request"
                ))
            return true
        }
        if operation.code.isProgram { return takeProgram(operation, waiter) }
        guard operation.code.isWrite, !operation.flags.contains(.stale) else {
            return admitRead(operation, waiter)
        }
        guard core.canPropose, !isTooMuch(operation) else {
            respondNotLeader(waiter)
            return true
        }
        if let number = operation.number, !number.isFor(core.term) {
            node.responder.respondNotLeader(waiter, LeaderHint(term: core.term, node: leaderNode))
            return true
        }
        return takeInOrder(operation, waiter)
    }

    private func takeProgram(_ operation: ClientOperation, _ waiter: Waiter) -> Bool {
        if !isLeader || !(operation.number?.isFor(core.term) ?? true) {
            node.responder.respondNotLeader(waiter, LeaderHint(term: core.term, node: leaderNode))
        } else {
            // A program is counted when it runs, which is after its frame was timed.
            if let owned = store.state.shards[operation.shard] {
                node.costs.addToBatch(
                    counter.costRequest(owned, waiter), bytes: operation.value.count)
            }
            do throws(DatabaseError) { try programs.admit(operation, waiter) } catch {
                refuse(waiter, error)
            }
        }
        return true
    }

    /// For any thread, while the loop changes nothing.
    func readAdmission(at now: Instant) -> ReadAdmission {
        let role: ReadAdmission.Role =
            if !isRaftGroup || isFailed || context.refusesRequests {
                .unavailable
            } else if core.canServeReads(at: now) {
                .leaseholder(canPropose: core.canPropose)
            } else if core.canPropose {
                .leader
            } else {
                isLeader ? .suspendedLeader : .follower
            }
        return ReadAdmission(role: role, hasFetches: !copies.fetches.isEmpty)
    }

    private func admitRead(_ operation: ClientOperation, _ waiter: Waiter) -> Bool {
        // The core must see the lease as the decision did.
        let now = context.now
        let decision = readAdmission(at: now).decide(
            operation, key: store.key, locate: { try? store.locate(operation) },
            hasPendingWrite: requests.isWritten(store.key),
            hasUnconfirmedRead: node.responder.unconfirmed.hasRead(ofKey: operation.key))
        switch decision {
        case .notLeader: respondNotLeader(waiter)
        case .stale: return takeStale(operation, waiter)
        case .now(let owned):
            do throws(DatabaseError) {
                guard try takeRead(operation, owned, waiter, isOrdered: false) else { return false }
                counter.count(operation, owned, waiter)
            } catch {
                refuse(waiter, error)
            }
        case .ordered(let isLeased):
            var waiter = waiter
            if let event = node.responder.unconfirmed.ask(
                group, key: operation.key, isLeased: isLeased, &waiter)
            {
                guard core.hasRoomForRead,
                    node.responder.unconfirmed.byteCount <= UnconfirmedResponses.bytesMax
                else {
                    node.responder.unconfirmed.withdraw(waiter)
                    return false
                }
                step(event, at: now)
            }
            return takeInOrder(operation, waiter)
        }
        return true
    }

    private func takeInOrder(_ operation: ClientOperation, _ waiter: Waiter) -> Bool {
        do throws(DatabaseError) {
            if waiter.acks == .all { try checkVoters() }
            // Routers send an operation on several keys only after the client's earlier writes to them are answered.
            let isTaken =
                switch operation.code {
                case .list: try serveList(operation, waiter: waiter)
                case .transact: try takeTransaction(operation, waiter)
                case .lookMany: try takeMultiKeyRead(operation, waiter)
                default: try takeSingle(operation, waiter)
                }
            guard isTaken else {
                node.responder.unconfirmed.withdraw(waiter)
                return false
            }
        } catch {
            refuse(waiter, error)
        }
        return true
    }

    /// The router keeps such a write, and tries again until its deadline. Each group gets one at a time whatever others
    /// do to the disk, and what has waited for a former owner was admitted before.
    private func isTooMuch(_ operation: ClientOperation) -> Bool {
        !requests.isEmpty && !operation.flags.contains(.previousImported)
            && disk.allowance.isUsedUp(unstaged: requests.unloggedBytes, at: context.now)
    }

    private func takeSingle(
        _ operation: ClientOperation, _ waiter: Waiter
    ) throws(DatabaseError) -> Bool {
        let owned = try store.locate(operation)
        if operation.flags.contains(.watches) {
            store.absenceWatches.track(stableHash(store.key.bytes), in: owned)
        }
        var isTaken = try waitsForFormerOwner(operation, owned, waiter)
        if !isTaken { isTaken = try takePlace(operation, owned, waiter) }
        if isTaken { counter.count(operation, owned, waiter) }
        return isTaken
    }

    /// Gives an operation on one record its place behind those that came before it. Precondition:
    /// `store.key` holds its key.
    private func takePlace(
        _ operation: ClientOperation, _ owned: OwnedShard, _ waiter: Waiter
    ) throws(DatabaseError) -> Bool {
        switch operation.code {
        case .put, .delete:
            if operation.code == .put, let lack = disk.lackOfSpace { throw lack }
            let hash = stableHash(store.key.bytes)
            guard waiter.slot < 0 || !programs.reservations.isReserved(hash) else { return false }
            try enqueue(operation.bytes, keyHash: hash, waiter: waiter)
            return true
        case .update, .updateName: return try takeUpdate(operation, waiter)
        case .get, .look, .list, .transact, .lookMany:
            return try takeRead(operation, owned, waiter, isOrdered: true)
        case .execute, .query, .wait, .store, .result:
            throw DatabaseError(
                .invalidRequest, "protocol error: \(operation.code) is not an operation on a record"
            )
        }
    }

    func refuse(_ waiter: Waiter, _ error: DatabaseError) {
        node.responder.reply(waiter, error: error)
        if error.fault != nil { disk.report(error) }
    }
}
