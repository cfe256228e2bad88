// A replica that lacks what it had: its engine or its whole disk was put back from an older copy.
//
// Its group may count on it for entries that only one other replica has. Voting by what is left of its log, it could
// elect a leader without them.

import KVBase

extension Replica {
    /// Lacks entries that it may count as holding.
    public var owesEntries: Bool { owed.map { !log.last.isUpToDate(with: $0) } ?? false }

    /// Whom this replica votes for has a log at least as complete as this.
    var electionFloor: LogPosition { owesEntries ? owed ?? log.last : log.last }

    /// What a restart with an empty engine does (`Restart.engineBehind`), in place.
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

    /// For as long as a controller has to nominate somebody.
    mutating func awaitReminder(now: Instant) {
        reminderDue = now + tuning.fallbackElectionTimeout
        resetFallback(now)
    }

    /// Nothing on a disk shows that all of it is old, so it takes a witness. `held` is committed, so every rightful
    /// leader has it: to ask that of candidates keeps none of them out.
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
