// Making a group's replicas equal again after a revival has disturbed an import (docs/internals/migration.md).
//
// A replica is *suspect* while its records may differ from those of its peers. A suspect leader logs `resync`, which
// makes it the reference and all others suspect. A suspect follower replaces its records by a snapshot transfer.

import KVBase
import ReplicationCore
import ShardCore

extension LogCommand {
    /// Returns true if applying the command with `effect` means that the records of `replica` may differ from those of
    /// its peers, and false if it makes `replica` the reference for the others. Returns nil if the command changes
    /// neither.
    public func makesSuspect(_ replica: ReplicaID, effect: CommandEffect) -> Bool? {
        switch self {
        case .resync(let reference): replica != reference
        // Adopting a partial copy exposes whatever each replica has ingested above the cursor.
        case .shard(.adopt) where effect.finished != nil: true
        default: nil
        }
    }
}

/// Lets only one voter at a time replace its records by a snapshot (a resync), because a voter accepts no entries
/// meanwhile.
public struct ResyncTurns: Sendable {
    /// How long a voter's permission to resync lasts without renewal. It is longer than a follower can hold a
    /// `SnapshotLease` that the leader has given up.
    private static let duration = SnapshotLease.duration + .seconds(2)

    private var holder = ReplicaID.none
    private var until = Instant.origin

    public init() {}

    /// Grants or renews the follower's permission to resync, and returns whether it may proceed. A non-voter always
    /// may. A voter may if no other holds the permission, and the group has a majority without it (`hasMajority`) or at
    /// most two voters.
    public mutating func admit(
        _ follower: ReplicaID, in membership: Membership, hasMajority: Bool, now: Instant
    ) -> Bool {
        guard membership.isVoter(follower) else { return true }
        guard holder == follower || now >= until, hasMajority || membership.voters.count <= 2
        else { return false }
        (holder, until) = (follower, now + Self.duration)
        return true
    }

    /// Revokes the follower's permission to resync if the group now needs the follower to commit. Returns true if its
    /// snapshot transfer must stop.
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
