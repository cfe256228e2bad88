// Making a group's replicas equal again after a revival has disturbed an import (docs/internals/migration.md).
//
// A replica is *suspect* while its records may differ from those of its peers. A suspect leader logs `resync`, which
// makes it the reference and all others suspect. A suspect follower replaces its records by a snapshot transfer.

import KVBase
import ReplicationCore
import ShardCore

extension LogCommand {
    /// Whether `replica` may differ from its peers after the command was applied with `effect`, or nil if that is
    /// unchanged.
    public func makesSuspect(_ replica: ReplicaID, effect: CommandEffect) -> Bool? {
        switch self {
        case .resync(let reference): replica != reference
        // Adopting a partial copy exposes whatever each replica has ingested above the cursor.
        case .shard(.adopt) where effect.finished != nil: true
        default: nil
        }
    }
}

/// Lets one voter at a time replace its records by a snapshot, because it accepts no entries meanwhile.
public struct ResyncTurns: Sendable {
    /// How long a turn lasts without renewal: longer than a follower can hold a lease that the leader has given up.
    private static let duration = SnapshotLease.duration + .seconds(2)

    private var holder = ReplicaID.none
    private var until = Instant.origin

    public init() {}

    /// Grants or renews the follower's turn, if possible. That needs a majority without it, unless there are only two
    /// voters.
    public mutating func admit(
        _ follower: ReplicaID, in membership: Membership, hasMajority: Bool, now: Instant
    ) -> Bool {
        guard membership.isVoter(follower) else { return true }
        guard holder == follower || now >= until, hasMajority || membership.voters.count <= 2
        else { return false }
        (holder, until) = (follower, now + Self.duration)
        return true
    }

    /// Ends the follower's turn if the group now needs it to commit. True if its snapshot transfer must stop.
    public mutating func revoke(
        from follower: ReplicaID, in membership: Membership, hasMajority: Bool
    ) -> Bool {
        guard holder == follower, !hasMajority, membership.voters.count > 2 else { return false }
        // `until` stays: the follower still holds its lease.
        holder = .none
        return true
    }

    public mutating func didFinish(_ follower: ReplicaID) {
        if holder == follower { self = ResyncTurns() }
    }
}
