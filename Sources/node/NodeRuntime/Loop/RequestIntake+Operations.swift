// Operations on their way to a replica, and those that wait until their response fits.

import EventLoop
import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import WireProtocol

extension RequestIntake {
    /// Hands an operation to the replica of its group, or keeps it until there is room for the answer.
    func carryOut(_ operation: ClientOperation, _ waiter: Waiter, _ session: RouterSession) {
        guard session.postponed.precede(operation) || !admit(operation, waiter) else { return }
        session.postponed.append(operation, waiter)
        resumeSoon()
    }

    /// Retries an operation that has waited, or runs one of a controller. It does nothing if the router is gone.
    func carryOut(_ operation: Bytes, _ waiter: Waiter) {
        let waiter = responder.unconfirmed.withdraw(waiter)
        let session = sessions[waiter]
        guard session != nil || waiter.slot == Waiter.commandSlot else { return }
        do throws(DatabaseError) {
            try operation.withOperation { (operation) throws(DatabaseError) in
                if let session { return carryOut(operation, waiter, session) }
                guard admit(operation, waiter) else {
                    throw DatabaseError(.overloaded, "too many requests are in flight; try again")
                }
            }
        } catch {
            responder.reply(waiter, error: error)
        }
    }

    /// Runs operations on one key that waited for a former owner, ahead of the postponed ones for that key. If `admit` returns
    /// false for an index, that operation and its router's later ones are postponed.
    func carryOutFirst(_ operations: [(Bytes, Waiter)], by admit: (Int) -> Bool) {
        var busy: Set<Int32> = []
        var left: [(Bytes, Waiter)] = []
        for (index, (operation, waiter)) in operations.enumerated() {
            if sessions[waiter] == nil {
                carryOut(operation, waiter)
            } else if busy.contains(waiter.slot) || !admit(index) {
                busy.insert(waiter.slot)
                left.append((operation, responder.unconfirmed.withdraw(waiter)))
            }
        }
        for (operation, waiter) in left.reversed() {
            sessions[waiter]?.postponed.prepend(operation, waiter)
            resumeSoon()
        }
    }

    private func resumeSoon() {
        guard !isResuming else { return }
        isResuming = true
        context.loop.schedule(after: .milliseconds(1)) { [unowned self] in
            isResuming = false
            let end = now + TurnShares.engineShare
            let waiting = sessions.all.filter { !$0.postponed.isEmpty }
            // In any order, since the first may take all the time.
            for session in waiting.shuffled(using: &context.random) {
                // Each measurement adds to the output, which a congested session would accumulate.
                guard !session.isCongested else {
                    resumeSoon()
                    continue
                }
                costs.measure(session, bytes: 0) { resume(session, until: end) }
            }
        }
    }

    private func resume(_ session: RouterSession, until end: Instant) {
        while let (bytes, waiter) = session.postponed.first {
            guard now <= end, !session.isCongested else { return resumeSoon() }
            guard admit(bytes, waiter) else { return resumeSoon() }
            session.postponed.removeFirst()
        }
    }

    /// Admits an operation that has waited and is now first in line. Returns false if it must wait again.
    func admit(_ operation: Bytes, _ waiter: Waiter) -> Bool {
        (try? operation.withOperation { admit($0, responder.unconfirmed.withdraw(waiter)) }) ?? true
    }

    /// False when the operation has to come again later.
    private func admit(_ operation: ClientOperation, _ waiter: Waiter) -> Bool {
        guard let replica = replicas[operation.group], !replica.isFailed else {
            responder.reply(
                waiter,
                error: DatabaseError(
                    .notLeader, "this node has no replica of group \(operation.group)"))
            return true
        }
        guard context.refusesRequests else { return replica.admit(operation, waiter) }
        replica.raft.respondNotLeader(waiter)
        return true
    }
}
