// The leadership state that each request checks.

import KVBase

/// A summary as of the replica's last step. Querying the replica itself would copy its whole state
/// for every request.
public struct LeaderLeaseState: Sendable {
    /// Whether a proposal made now would be taken and its reads-before-writes are sound.
    public let canPropose: Bool
    /// When the heartbeats were sent on which the lease rests; nil while no read may be served.
    private let leaseBasis: Instant?
    private let leaseLength: Nanoseconds
    /// Whatever was acknowledged before then is applied; `origin`: not known.
    private let provenAt: Instant
    private let driftPermille: UInt64

    static let none = LeaderLeaseState(
        canPropose: false, lease: nil, tuning: Tuning(), provenAt: .origin)

    /// `lease`: of a leader that is settled.
    init(canPropose: Bool, lease: Lease?, tuning: Tuning, provenAt: Instant) {
        self.canPropose = canPropose
        leaseBasis = lease.flatMap { $0.isForfeited ? nil : $0.basis }
        leaseLength = lease?.length(tuning) ?? .zero
        self.provenAt = provenAt
        driftPermille = tuning.clockDriftPermille
    }

    /// Until when no other leader can exist, as far as this one knows; `origin` when it may serve no reads. `now`
    /// counts as its own acknowledgement.
    public func leaseExpiry(at now: Instant) -> Instant {
        leaseBasis.map { min($0, now) + leaseLength } ?? .origin
    }

    /// Whether a read may be served from the local state machine at `now`: settled, lease valid.
    public func canServeReads(at now: Instant) -> Bool { now < leaseExpiry(at: now) }

    /// The state machine has everything that was acknowledged longer ago; nil: nothing is known of its age. The
    /// clock may be slower than others by the drift that leases allow for.
    public func stateAge(at now: Instant) -> Nanoseconds? {
        if canServeReads(at: now) { return .zero }
        guard provenAt > .origin else { return nil }
        let passed = now - provenAt
        return passed + Nanoseconds((passed.count / 1_000 + 1) * driftPermille)
    }
}
