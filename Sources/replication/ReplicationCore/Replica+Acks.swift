// Who holds the log, for writes that a majority is not to decide about.

import KVBase

extension Replica {
    /// Durable here.
    public var stored: LogPosition {
        LogPosition(index: durability.index, term: log.term(at: durability.index) ?? .none)
    }

    /// Durable at every voter, as far as their leader knows; `.none` elsewhere.
    public var storedByAll: LogIndex {
        guard let leadership else { return .none }
        return otherVoters.reduce(durability.index) {
            min($0, leadership.match(of: $1) ?? .none)
        }
    }

    /// A client waits until `storedByAll` reaches `index`. Only this leader can answer it, so a leadership
    /// transfer waits too.
    public mutating func awaitAllVoters(through index: LogIndex) {
        leadership?.awaitedByAll = index
    }

    /// A voter for which a write to all of them would have to wait: it is silent, takes nothing, or is far behind.
    public func straggler(at now: Instant) -> ReplicaID? {
        guard let leadership else { return nil }
        return otherVoters.first { replica in
            guard let place = leadership.place(of: replica) else { return true }
            let follower = leadership.followers[place]
            let heard =
                follower.stalledSince ?? max(leadership.since, follower.acknowledgedAt ?? .origin)
            // Of a new leader's followers nothing is known before their first answer.
            let isBehind =
                follower.match > .none
                && follower.match.advanced(by: Int(tuning.caughtUpEntriesMax)) < commit
            return isBehind || now - heard > tuning.quorumLossTimeout
        }
    }

    /// In joint consensus those of both lists.
    private var otherVoters: [ReplicaID] {
        (membership.voters + membership.outgoing).map(\.replica).filter { $0 != id }
    }
}
