// A replica that lacks what it had: its engine or its whole disk was put back from an older copy.
//
// Its group may count on it for entries that only one other replica has. Voting by what is left of its log, it could
// elect a leader without them.

import KVBase

extension Replica {
    /// Whether the replica has lost entries that others may count on it to hold.
    public var hasLostEntries: Bool { owed.map { !log.last.isUpToDate(with: $0) } ?? false }

    /// The log position that a candidate must have reached to get this replica's vote: the end of its log or, if it has
    /// lost entries, `owed`.
    var electionFloor: LogPosition { hasLostEntries ? owed ?? log.last : log.last }

    /// Empties the log of a running replica after its engine was emptied (`Event.recordsDropped`), and steps down if it
    /// leads. The log's former end is kept in `owed`.
    mutating func dropLog(keeping membership: Membership, now: Instant, into effects: inout Effects)
    {
        owed = electionFloor
        nomination = nil
        let known = leader == id ? ReplicaID.none : leader
        becomeFollower(term: term, leader: known, because: .unfit, now: now, into: &effects)
        log.reset(to: LogPosition())
        retention.didShorten(log, into: &effects)
        durability.reset(to: LogPosition())
        memberships.reset(index: .none, membership: membership)
        (commit, applied, delivered, matched) = (.none, .none, .none, .none)
        formerCommit = .none
        stateAge = StateAge(seed: jitter.next(), now: now)
    }

    /// Keeps the restarted replica out of elections until `Event.witnessed`, or for at most `fallbackElectionTimeout`.
    mutating func awaitWitnesses(now: Instant) {
        witnessDue = now + tuning.fallbackElectionTimeout
        resetFallback(now)
    }

    /// Whether the replica's disk was rolled back, and it has yet to apply all writes that were acknowledged until it
    /// learned that.
    public var isRolledBack: Bool { rolledBackAt != nil }

    /// Whether a rollback keeps the replica out of elections. It cannot know what it has lost, so no vote of it is
    /// safe. Of two voters, the other one has every committed entry, and is needed for each election anyway.
    var abstains: Bool {
        guard isRolledBack else { return false }
        return max(memberships.current.voters.count, memberships.current.outgoing.count) > 2
    }

    mutating func didRollBack(now: Instant, into effects: inout Effects) {
        (rolledBackAt, nomination) = (now, nil)
        guard abstains else { return }
        let known = leader == id ? ReplicaID.none : leader
        becomeFollower(term: term, leader: known, because: .unfit, now: now, into: &effects)
    }

    /// The last entry that this replica or an earlier process of it has known to be committed.
    public var lastCommitted: LogPosition {
        let index = max(commit, formerCommit)
        return LogPosition(index: index, term: log.term(at: index) ?? .none)
    }

    /// Whether a leader's entry at `position` contradicts a committed one. Only a leader that was elected with the help
    /// of an undetected rollback has such an entry.
    func contradictsCommit(_ position: LogPosition) -> Bool {
        guard position.index <= max(commit, formerCommit), let own = log.term(at: position.index)
        else { return false }
        return own != position.term
    }
}
