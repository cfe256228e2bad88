// Decides how a replica serves a read. The event loop and the read lanes both call it.

import ShardCore

/// A snapshot of the replica state that determines how reads are served.
public struct ReadAdmission: Sendable {
    public enum Role: Sendable {
        /// The replica has failed, belongs to a quorum table, or its node is stopping.
        case unavailable
        case follower
        /// Still the leader, but without a lease and unable to propose, as during a transfer.
        case suspendedLeader
        /// The replica leads without a lease, but can have a majority confirm its leadership for a read.
        case leader
        case leaseholder(canPropose: Bool)
    }

    public enum Decision {
        /// The read is answered at once from the engine. Read lanes serve only reads with this decision.
        case now(OwnedShard)
        /// The read goes through the ordered path, where it may wait for earlier requests, for the shard's former owner
        /// or, without a lease, for a majority.
        case ordered(isLeased: Bool)
        /// The read is served from the applied state, if that is recent enough.
        case stale
        case notLeader
    }

    public let role: Role
    /// Whether requests are waiting for records from a shard's former owner. Such requests can outlast the import.
    public let hasFetches: Bool

    @inlinable
    public init(role: Role, hasFetches: Bool) {
        self.role = role
        self.hasFetches = hasFetches
    }

    /// Decides how the replica serves the read `operation`.
    ///
    /// - Parameter locate: Sets `key` and returns the operation's shard, or returns nil if the request is invalid here.
    /// - Parameter hasPendingWrite: Whether a write of `key` is pending. It is evaluated after `locate`.
    /// - Parameter hasUnconfirmedRead: Whether an earlier read of the key is waiting for a majority.
    @inlinable @inline(__always)
    public func decide(
        _ operation: ClientOperation, key: StorageKey, locate: () -> OwnedShard?,
        hasPendingWrite: @autoclosure () -> Bool, hasUnconfirmedRead: @autoclosure () -> Bool
    ) -> Decision {
        if operation.flags.contains(.stale) {
            switch role {
            case .unavailable: return .notLeader
            case .follower: return .stale
            case .suspendedLeader, .leader, .leaseholder:
                // No replica has a key that is not copied yet, so the leader reads it from the former owner.
                guard operation.code == .get, let owned = locate(), !owned.isFinal(key.routedKey)
                else { return .stale }
            }
        }
        switch role {
        case .unavailable, .follower, .suspendedLeader: return .notLeader
        case .leader: return .ordered(isLeased: false)
        case .leaseholder(let canPropose):
            if operation.flags.contains(.quorumRead) {
                return canPropose ? .ordered(isLeased: false) : .notLeader
            }
        }
        guard operation.isPlainRead, !hasFetches, let owned = locate(), case .owned = owned.phase,
            !hasPendingWrite(), !hasUnconfirmedRead()
        else { return .ordered(isLeased: true) }
        return .now(owned)
    }
}

extension ClientOperation {
    /// A read of one record at the default consistency level, without side effects.
    @inlinable
    public var isPlainRead: Bool {
        (code == .get || code == .readRecord) && flags.isSubset(of: .withoutValue)
    }
}
