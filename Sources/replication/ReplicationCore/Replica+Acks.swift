// Tracks which replicas hold the log, for writes with other acknowledgement levels than a majority.

import KVBase

extension Replica {
    /// The last position that is durable on this replica.
    public var stored: LogPosition {
        LogPosition(index: durability.index, term: log.term(at: durability.index) ?? .none)
    }

    /// The highest index that the leader knows to be durable on every voter; `.none` if this replica is not the leader.
    public var storedByAll: LogIndex {
        guard let leadership else { return .none }
        return otherVoters.reduce(durability.index) {
            min($0, leadership.match(of: $1) ?? .none)
        }
    }

    /// Records that a client waits until `storedByAll` reaches `index`. Only this leader can answer that client, so a
    /// leadership transfer also waits for the index, up to its drain timeout.
    public mutating func awaitAllVoters(through index: LogIndex) {
        leadership?.awaitedByAll = index
    }

    /// Returns a silent, stalled or lagging voter, which would delay a write to all voters. Nil if there is none, or if
    /// this replica is not the leader.
    public func straggler(at now: Instant) -> ReplicaID? {
        guard let leadership else { return nil }
        return otherVoters.first { replica in
            guard let index = leadership.position(of: replica) else { return true }
            let follower = leadership.followers[index]
            let heard = follower.stalledSince ?? follower.heardAt
            // A new leader knows nothing about a follower until its first response.
            let isBehind =
                follower.match > .none
                && follower.match.advanced(by: Int(tuning.caughtUpEntriesMax)) < commit
            return isBehind || now - heard > tuning.quorumLossTimeout
        }
    }

    /// The voters other than this replica, from both lists during joint consensus.
    private var otherVoters: [ReplicaID] {
        (membership.voters + membership.outgoing).map(\.replica).filter { $0 != id }
    }
}
