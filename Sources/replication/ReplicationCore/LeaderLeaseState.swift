import KVBase

/// The leadership and lease state that each request checks, as of the replica's last step. Querying the replica itself
/// would copy its whole state for every request.
public struct LeaderLeaseState: Sendable {
    /// Whether this replica leads, has applied an entry of its own term, and would accept a proposal now.
    public let canPropose: Bool
    /// When the heartbeats that support the lease were sent. Nil while no read may be served.
    private let leaseBasis: Instant?
    private let leaseLength: Nanoseconds
    /// An instant such that every write acknowledged before it has been applied on this replica; `.origin` if none is
    /// known.
    private let provenAt: Instant
    private let driftPermille: UInt64

    static let none = LeaderLeaseState(
        canPropose: false, lease: nil, tuning: Tuning(), provenAt: .origin)

    /// Creates the state. `lease` must be nil unless the replica is a leader that has applied an entry of its own term.
    init(canPropose: Bool, lease: Lease?, tuning: Tuning, provenAt: Instant) {
        self.canPropose = canPropose
        leaseBasis = lease.flatMap { $0.isForfeited ? nil : $0.basis }
        leaseLength = lease?.length(tuning) ?? .zero
        self.provenAt = provenAt
        driftPermille = tuning.clockDriftPermille
    }

    /// The time until which no other leader can exist; `origin` if this replica may serve no reads.
    /// The leader counts as having acknowledged itself at `now`.
    public func leaseExpiry(at now: Instant) -> Instant {
        leaseBasis.map { min($0, now) + leaseLength } ?? .origin
    }

    /// Whether a read may be served locally at `now`: the leader has applied an entry of its term,
    /// and its lease is valid.
    public func canServeReads(at now: Instant) -> Bool { now < leaseExpiry(at: now) }

    /// Returns an upper bound on how stale this replica's state is: every write acknowledged longer ago than that has
    /// been applied here. Nil if no bound is known. It allows for the same clock drift as leases do.
    public func stateAge(at now: Instant) -> Nanoseconds? {
        if canServeReads(at: now) { return .zero }
        guard provenAt > .origin else { return nil }
        let passed = now - provenAt
        return passed + Nanoseconds((passed.count / 1_000 + 1) * driftPermille)
    }
}
