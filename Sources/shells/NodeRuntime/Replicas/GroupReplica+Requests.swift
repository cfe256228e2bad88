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
    ///
    /// `ReadLane` answers plain reads without coming here: what holds a read back has to hold it back there too.
    func take(_ operation: ClientOperation, _ waiter: Waiter) -> Bool {
        guard isLed else {
            node.answer(
                waiter,
                error: DatabaseError(
                    .refused,
                    "shard \(operation.shard) belongs to a quorum table, which does not support this request"
                ))
            return true
        }
        if operation.flags.contains(.stale), !needsDualRead(operation) {
            return takeStale(operation, waiter)
        }
        let isRead = !operation.code.isWrite
        // One moment for both looks at the lease; writes are spared the clock.
        let now = isRead ? node.now : .origin
        let isLeased =
            isRead && !operation.flags.contains(.quorumRead) && core.canServeReads(at: now)
        guard isLeased || core.canPropose, !isTooMuch(operation) else {
            answerNotLeader(waiter)
            return true
        }
        if let number = operation.number, !number.isFor(core.term) {
            node.answerNotLeader(waiter, LeaderHint(term: core.term, node: leaderNode))
            return true
        }
        var waiter = waiter
        if isRead,
            let event = node.unconfirmed.ask(group, key: operation.key, isLeased: isLeased, &waiter)
        {
            guard core.hasRoomForRead, node.unconfirmed.byteCount <= UnconfirmedAnswers.bytesMax
            else {
                node.unconfirmed.withdraw(waiter)
                return false
            }
            step(event, at: now)
        }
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
                node.unconfirmed.withdraw(waiter)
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
        operation.code.isWrite && !requests.isEmpty && !operation.flags.contains(.previousImported)
            && disk.allowance.isUsedUp(unstaged: requests.unloggedBytes, at: node.now)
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
        if isTaken { count(operation, owned) }
        return isTaken
    }

    /// Gives an operation on one record its place behind those that came before it. Precondition:
    /// `store.key` holds its key.
    private func takePlace(
        _ operation: ClientOperation, _ owned: OwnedShard, _ waiter: Waiter
    ) throws(DatabaseError) -> Bool {
        switch operation.code {
        case .put, .delete:
            if operation.code == .put, let lack = disk.lackOfRoom { throw lack }
            try enqueue(
                operation.bytes, keyHash: stableHash(store.key.bytes), waiter: waiter)
            return true
        case .update, .updateName: return try takeUpdate(operation, waiter)
        case .get, .look, .list, .transact, .lookMany: return try takeRead(operation, owned, waiter)
        }
    }

    func refuse(_ waiter: Waiter, _ error: DatabaseError) {
        node.answer(waiter, error: error)
        if error.fault != nil { disk.report(error) }
    }
}
