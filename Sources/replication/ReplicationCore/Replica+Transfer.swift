// Handing leadership to a chosen voter (Ongaro 2014, section 3.10), or to any once this leader is no
// voter any more.
//
// Deviation: a leader that hands over takes no more proposals and first waits until all earlier ones
// are applied, so that a planned change of leaders costs their proposers time and never the answer.

import KVBase

struct Transfer: Sendable {
    /// The new leader. Nil selects the most up-to-date voter, because this leader is no longer a
    /// voter.
    var target: ReplicaID?
    /// The latest time until which the leader waits for its proposals to be applied.
    var drainDeadline: Instant
    /// The time at which the transfer is abandoned, and proposals are accepted again.
    var deadline: Instant

    init(target: ReplicaID?, tuning: Tuning, now: Instant) {
        self.target = target
        drainDeadline = now + tuning.transferDrainTimeout
        deadline = now + tuning.transferTimeout
    }
}

extension Replica {
    mutating func startTransfer(
        to target: ReplicaID, now: Instant, into effects: inout Effects
    ) {
        guard role == .leader, leadership?.transfer == nil, target != id,
            membership.voters.contains(where: { $0.replica == target })
        else { return }
        leadership?.transfer = Transfer(target: target, tuning: tuning, now: now)
        maybeCompleteTransfer(now: now, into: &effects)
    }

    /// Starts a leadership transfer to the most up-to-date voter. It is called once a membership in which this leader
    /// is not a voter is committed.
    mutating func retire(now: Instant, into effects: inout Effects) {
        leadership?.transfer = Transfer(target: nil, tuning: tuning, now: now)
        // Tells followers that their own removal or promotion is committed.
        sendHeartbeats(now: now, into: &effects)
        maybeCompleteTransfer(now: now, into: &effects)
    }

    /// Tells the transfer's target to start an election, once this leader's proposals have been applied or the wait for
    /// them has timed out, and the target has the whole log. The lease is first given up for the rest of the term,
    /// because the target may then win without waiting for it. Without a target, it picks the most up-to-date voter and
    /// steps down.
    mutating func maybeCompleteTransfer(now: Instant, into effects: inout Effects) {
        guard let transfer = leadership?.transfer, isDrained || now >= transfer.drainDeadline
        else { return }
        guard let target = transfer.target else {
            return transferToFurthest(now: now, into: &effects)
        }
        guard leadership?.match(of: target) == log.lastIndex else { return }
        leadership?.lease.isForfeited = true
        effects.messages.append((target, .timeoutNow(term: term)))
    }

    /// Whether all entries are applied, and all voters have those for which an `ACKS ALL` client waits.
    private var isDrained: Bool {
        applied == log.lastIndex && storedByAll >= leadership?.awaitedByAll ?? .none
    }

    private mutating func transferToFurthest(now: Instant, into effects: inout Effects) {
        var successor: FollowerProgress?
        for follower in leadership?.followers ?? []
        where membership.isVoter(follower.member.replica) {
            if successor.map({ $0.match < follower.match }) ?? true { successor = follower }
        }
        sendHeartbeats(now: now, into: &effects)
        if let successor {
            effects.messages.append((successor.member.replica, .timeoutNow(term: term)))
        }
        becomeFollower(term: term, leader: .none, because: .transfer, now: now, into: &effects)
    }

    mutating func tickTransfer(now: Instant, into effects: inout Effects) {
        guard let pending = leadership?.transfer, let due = leadership?.heartbeatDue else { return }
        // A transfer without a target never times out: it always ends in `maybeCompleteTransfer`.
        if now < pending.deadline || pending.target == nil {
            if now >= due { maybeCompleteTransfer(now: now, into: &effects) }
            return
        }
        leadership?.transfer = nil
        // The lease is forfeited for this term, so start the next one; no lease promise prevents that election.
        if leadership?.lease.isForfeited ?? false {
            campaign(term: term.next(), because: .transfer, now: now, into: &effects)
        }
    }

    mutating func receiveTimeoutNow(
        term: Term, from: ReplicaID, now: Instant, into effects: inout Effects
    ) {
        guard term == hardState.term, role == .follower, leader == from || leader == .none else {
            return
        }
        campaign(term: term.next(), because: .transfer, now: now, into: &effects)
    }
}
