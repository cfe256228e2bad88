// Leader leases (Ongaro 2014, section 6.4.1; Gray and Cheriton 1989), by explicit promises.
//
// A follower that accepts a heartbeat promises for `leaseDuration` after receipt, on its own clock,
// to vote for no one else. The leader counts from the moment it sent that heartbeat, on its own
// clock, and stops `clockDriftPermille` earlier: sent is before received, so the lease ends before
// a majority of promises can.
//
// A leader whose heartbeats return promptly asks for only a brief promise. A follower whose
// connection to it breaks then waits no longer than that, so a dead leader is replaced sooner.
// Safety does not depend on the broken connection meaning anything.

import KVBase

struct Lease: Sendable {
    /// The send time of the newest heartbeats that a majority accepted, from which the lease runs;
    /// nil before the first. It is `distantFuture` if the leader is a majority by itself.
    var basis: Instant?
    /// Whether the lease was given up for the rest of the term, for a leadership transfer.
    var isForfeited = false
    /// When the newest heartbeat that asked for a brief lease was sent, or nil.
    private var briefAt: Instant?
    /// When the term began, or when a lease renewal was last late. Heartbeats ask for brief (shorter) leases from
    /// `briefLeaseDelay` after this.
    private var troubledAt: Instant

    init(since: Instant) { troubledAt = since }

    /// Returns how long the lease lasts from `basis`. It has the brief length unless the heartbeats at `basis` are
    /// newer than the last that asked for a brief lease.
    func length(_ tuning: Tuning) -> Nanoseconds {
        guard let basis, let briefAt else { return tuning.leaseLength(isBrief: false) }
        return tuning.leaseLength(isBrief: basis <= briefAt)
    }

    /// Sets `troubledAt` if the lease's renewal is late: `basis` is unset, or older than the mean of the heartbeat
    /// interval and the brief lease duration. Call it before `basis` is renewed or requested again.
    mutating func recordLateness(at now: Instant, _ tuning: Tuning) {
        let patience = (tuning.heartbeatInterval + tuning.briefLeaseDuration).count / 2
        if basis.map({ $0 < now && (now - $0).count > patience }) ?? true { troubledAt = now }
    }

    /// Decides whether the heartbeats sent at `now` ask for a brief lease, and records the time if they do. Returns
    /// true if renewals have been prompt for `briefLeaseDelay`.
    mutating func ask(at now: Instant, _ tuning: Tuning) -> Bool {
        recordLateness(at: now, tuning)
        guard now - troubledAt >= tuning.briefLeaseDelay else { return false }
        briefAt = now
        return true
    }
}

extension Leadership {
    /// Recomputes the lease after a follower's acknowledgement or a change of membership.
    mutating func renewLease(_ membership: Membership) {
        // Optional instants do not compare; `origin` stands for "never".
        let newest = reached(membership, own: .distantFuture, unknown: .origin) { follower in
            follower.acknowledgedAt.map { $0 + Nanoseconds(1) } ?? .origin
        }
        switch newest {
        case nil, .some(.origin): lease.basis = nil
        case .some(.distantFuture): lease.basis = .distantFuture
        case .some(let instant): lease.basis = Instant(nanoseconds: instant.nanoseconds - 1)
        }
    }
}

extension Replica {
    /// Whether this replica leads and has applied an entry of its own term. Only then does it know
    /// everything that earlier terms committed.
    var isSettled: Bool {
        guard let termStart = leadership?.termStart else { return false }
        return applied >= termStart
    }

    /// Whether this replica is the leader with a valid lease at `now`, so that no other leader can exist, and has
    /// applied all writes that earlier terms committed.
    func isLeased(at now: Instant) -> Bool {
        guard isSettled, let lease = leadership?.lease, !lease.isForfeited, let basis = lease.basis
        else { return false }
        return now < min(basis, now) + lease.length(tuning)
    }

    /// The time until which a majority has promised not to vote for another leader, as long as no
    /// connection breaks. The promises hold even if the lease is forfeited: a transfer that fails
    /// must not let third parties depose a healthy leader.
    func promisedExpiry(at now: Instant) -> Instant {
        guard let basis = leadership?.lease.basis else { return .origin }
        return min(basis, now) + tuning.leaseLength(isBrief: false)
    }

    /// Returns how much longer a lease promise forbids this replica to vote for `candidate`; zero if none does.
    ///
    /// A promise not to vote protects the lease of a leader from a term below the vote request's. If that leader
    /// released the lease for this election, or is itself the candidate, nothing needs protection.
    func promiseLeft(
        against candidate: ReplicaID, leaseReleased: Bool, now: Instant
    ) -> Nanoseconds {
        if leaseReleased { return .zero }
        var left: Nanoseconds = .zero
        if candidate != promisedTo || promisedTo == .none { left = promiseUntil - now }
        if role == .leader { left = max(left, promisedExpiry(at: now) - now) }
        return left
    }
}
