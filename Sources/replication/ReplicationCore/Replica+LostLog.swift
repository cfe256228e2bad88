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
        stateAge = StateAge(seed: jitter.next(), now: now)
    }

    /// Keeps the restarted replica out of elections until the controller confirms its log position (`Event.reminded`),
    /// or for at most `fallbackElectionTimeout`.
    mutating func awaitReminder(now: Instant) {
        reminderDue = now + tuning.fallbackElectionTimeout
        resetFallback(now)
    }

    /// Handles `held`, a committed position that the controller knows this replica to have had, since a disk cannot
    /// itself reveal that it is an old copy. If the log ends before `held`, the replica does not campaign, and votes
    /// only for candidates that have reached `held`, which excludes no legitimate leader.
    mutating func remind(of held: LogPosition, now: Instant, into effects: inout Effects) {
        reminderDue = .origin
        guard !electionFloor.isUpToDate(with: held) else { return }
        owed = held
        nomination = nil
        // In its old term it would follow a leader that it has helped to depose.
        becomeFollower(
            term: max(term, held.term), leader: .none, because: .unfit, now: now, into: &effects)
    }
}
