import KVBase

/// The leadership and lease state that each request checks, as of the replica's last step. Querying the replica itself
/// would copy its whole state for every request.
public struct LeaderLeaseState: Sendable {
    /// Whether this replica leads, has applied an entry of its own term, and would accept a proposal now.
    public let canPropose: Bool
    /// Whether this replica leads and would ask a majority to confirm a read now.
    public let canRead: Bool
    /// When the heartbeats that support the lease were sent. Nil without a lease.
    private let leaseBasis: Instant?
    private let leaseLength: Nanoseconds
    /// An instant such that every write acknowledged before it has been applied on this replica; `.origin` if none is
    /// known.
    private let provenAt: Instant
    private let driftPermille: UInt64

    static let none = LeaderLeaseState(
        canPropose: false, canRead: false, lease: nil, tuning: Tuning(), provenAt: .origin)

    /// Creates the state. `lease` must be nil unless the replica is a leader that has applied an entry of its own term.
    init(canPropose: Bool, canRead: Bool, lease: Lease?, tuning: Tuning, provenAt: Instant) {
        (self.canPropose, self.canRead) = (canPropose, canRead)
        leaseBasis = lease.flatMap { $0.isForfeited ? nil : $0.basis }
        leaseLength = lease?.length(tuning) ?? .zero
        self.provenAt = provenAt
        driftPermille = tuning.clockDriftPermille
    }

    /// The time until which no other leader can exist; `origin` without a lease.
    /// The leader counts as having acknowledged itself at `now`.
    public func leaseExpiry(at now: Instant) -> Instant {
        leaseBasis.map { min($0, now) + leaseLength } ?? .origin
    }

    /// Whether the leader has applied an entry of its term, and its lease is valid at `now`. That relies on clocks,
    /// which a paused machine stops, so a linearizable read needs `Event.read` instead.
    public func holdsLease(at now: Instant) -> Bool { now < leaseExpiry(at: now) }

    /// Returns an upper bound on how stale this replica's state is: every write acknowledged longer ago than that has
    /// been applied here. Nil if no bound is known. It allows for the same clock drift as leases do.
    public func stateAge(at now: Instant) -> Nanoseconds? {
        if holdsLease(at: now) { return .zero }
        guard provenAt > .origin else { return nil }
        let passed = now - provenAt
        return passed + Nanoseconds((passed.count / 1_000 + 1) * driftPermille)
    }
}
