// Requests on their way into the group's log, and the end of those that will not be answered from it.

import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import WireProtocol

extension GroupReplica {
    /// Queues a write for this turn's entry. `keyHash` is that of the storage key, nil for commands
    /// of the controller. `recordBytes`: of records that it reads and rewrites.
    func enqueue(
        _ operation: UnsafeRawBufferPointer, keyHash: UInt64?, waiter: Waiter, recordBytes: Int = 0
    ) throws(DatabaseError) {
        guard requests.write(operation, keyHash: keyHash, waiter, recordBytes: recordBytes) else {
            throw queueIsFull()
        }
        markDirty()
    }

    /// Queues a command. Throws if the format version or the queue does not allow it.
    func enqueue(_ command: LogCommand, waiter: Waiter) throws(DatabaseError) {
        let isTaken = try command.encoded(for: group, at: context.formatVersion).withUnsafeBytes {
            bytes in
            HandoverStep(command) == nil
                ? requests.write(bytes, keyHash: nil, waiter) : requests.writeAlone(bytes, waiter)
        }
        guard isTaken else { throw queueIsFull() }
        markDirty()
    }

    /// Sees to it that this turn logs an entry. `waiter` hears when that is committed.
    func logMark(_ waiter: Waiter? = nil) {
        requests.mark(waiter)
        markDirty()
    }

    /// The entry that has the last queued write.
    var lastQueuedEntry: LogIndex {
        LogIndex(core.lastPosition.index.rawValue + UInt64(requests.unlogged.count))
    }

    func queueIsFull() -> DatabaseError {
        context.metrics.groupQueueFull.increment()
        return DatabaseError(.overloaded, "the write queue of group \(group) is full")
    }

    /// Gives the turn's batches to the core. Their sequencers are issued here, in log order.
    func propose() {
        defer { counter.unchargedWrites.removeAll() }
        guard requests.hasUnlogged || programs.hasWaiting else { return }
        // Each turn gets a timestamp of its own, also while the wall clock is behind. A database is restored to
        // the end of a timestamp, which then includes no later turn.
        let wallClock = max(context.versionTime, clock.floor.time + 1)
        if programs.hasWaiting { programs.evaluate(wallClock: wallClock) }
        guard requests.hasUnlogged else { return }
        guard core.canPropose else {
            refusePending()
            return
        }
        var payloads: [Bytes] = []
        var writes = 0
        let now = context.now
        for index in requests.unlogged.indices {
            let count = UInt32(requests.unlogged[index].count)
            if let oldest = requests.unlogged[index].waiters.first, oldest.slot >= 0 {
                context.metrics.proposeWait.observe(oldest.age(at: now))
            }
            // An empty one is a mark, which has a sequencer too.
            let base = clock.issue(max(1, count), wallClock: wallClock)
            invariant(base > store.state.floor, "new sequencers are above all applied ones")
            payloads.append(requests.takePayload(of: index, base: base))
            context.metrics.proposedOperations.increment(by: UInt64(count))
            writes += Int(count)
        }
        node.costs.charge(
            counter.unchargedWrites, entries: payloads, writes: writes,
            followers: max(0, core.membership.voters.count - 1))
        step(.propose(payloads))
    }

    // MARK: Ending

    /// None of the queued writes was logged: the router may repeat them.
    func refusePending() {
        counter.unchargedWrites.removeAll()
        for batch in requests.removeUnlogged() { refuse(batch) }
        abandonTransactions()
        programs.abandon()
    }

    /// The batch is applied nowhere.
    func refuse(_ batch: RequestQueue.Batch) {
        context.metrics.proposalsRefused.increment()
        for waiter in batch.waiters + batch.marks { respondNotLeader(waiter) }
        for read in batch.reads { respondNotLeader(read.waiter) }
    }

    /// Whether the batch is committed, or will be, is not known here.
    func leaveUnknown(_ batch: RequestQueue.Batch, _ error: DatabaseError) {
        context.metrics.proposalsUnknown.increment()
        for waiter in batch.waiters + batch.marks { node.responder.reply(waiter, error: error) }
        for read in batch.reads { respondNotLeader(read.waiter) }
    }

    func respondNotLeader(_ waiter: Waiter) {
        if isLeader {
            node.responder.reply(
                waiter,
                error: DatabaseError(
                    .unavailable,
                    "group \(group) is temporarily unable to accept requests; try again"))
        } else {
            node.responder.respondNotLeader(waiter, LeaderHint(term: core.term, node: leaderNode))
        }
    }

    /// Ends every request that waits here: logged ones with `error`, the others as not applied.
    func failWaiters(_ error: DatabaseError) {
        for response in answersForAll.takeAll() { send(response, []) }
        failLogged(error)
        refusePending()
        for waiter in node.responder.unconfirmed.refuseAll(of: group) { respondNotLeader(waiter) }
    }

    /// Gives up on requests that were logged in a leadership which is over: no later entry has shown what became
    /// of them.
    func failOrphans() { failLogged(Self.leadershipLost) }

    private func failLogged(_ error: DatabaseError) {
        orphansUntil = .distantFuture
        for batch in requests.removeLogged() { leaveUnknown(batch, error) }
    }
}
