// Decides how a replica serves a read. The event loop and the read lanes both call it.

import ShardCore

/// A snapshot of the replica state that determines how reads are served.
public struct ReadAdmission: Sendable {
    public enum Role: Sendable {
        /// The replica has failed, belongs to a quorum table, or its node is stopping.
        case unavailable
        case follower
        /// The replica leads, but has not applied its predecessors' entries yet, or has told its successor to campaign.
        case suspendedLeader
        /// The replica leads, and can have a majority confirm that for a read.
        case leader
    }

    public enum Decision {
        /// The value is read at once from the engine. Read lanes serve only reads with this decision.
        case now(OwnedShard)
        /// The read goes through the ordered path, where it may wait for earlier requests or for the shard's former
        /// owner.
        case ordered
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

    /// Decides how the replica serves the read `operation`. After `.now` and `.ordered`, the response must wait for a
    /// majority's confirmation.
    ///
    /// - Parameter locate: Sets `key` and returns the operation's shard, or returns nil if the request is invalid here.
    /// - Parameter hasPendingWrite: Whether a write of `key` is pending. It is evaluated after `locate`.
    @inlinable @inline(__always)
    public func decide(
        _ operation: ClientOperation, key: StorageKey, locate: () -> OwnedShard?,
        hasPendingWrite: @autoclosure () -> Bool
    ) -> Decision {
        if operation.flags.contains(.stale) {
            switch role {
            case .unavailable: return .notLeader
            case .follower: return .stale
            case .suspendedLeader, .leader:
                // No replica has a key that is not copied yet, so the leader reads it from the former owner.
                guard operation.code == .get, let owned = locate(), !owned.isFinal(key.routedKey)
                else { return .stale }
            }
        }
        guard case .leader = role else { return .notLeader }
        guard operation.isPlainRead, !hasFetches, let owned = locate(), case .owned = owned.phase,
            !hasPendingWrite()
        else { return .ordered }
        return .now(owned)
    }
}

extension ClientOperation {
    /// A read of one record at the default consistency level, without side effects.
    @inlinable
    public var isPlainRead: Bool {
        (code == .get || code == .readRecord) && flags.isSubset(of: [.withoutValue, .quorumRead])
    }
}
