// Going on without a majority, because an operator said that it is gone for good.

import KVBase

extension Replica {
    /// Makes `voters`, this replica among them, all members that the group has, and stands for election above
    /// `term`. What only the others had is lost, and so is what they take when they lead on unheard; so
    /// nothing but an operator's word may ask for it. Ignored while a leader is heard, and by one.
    ///
    /// The new membership is in force from the moment it is in the log, like any other. It needs no majority of
    /// the old one; all else goes as in every election.
    mutating func reform(
        _ voters: [Member], term: Term, now: Instant, into effects: inout Effects
    ) {
        guard term > hardState.term, role != .leader, now >= promiseUntil,
            voters.contains(where: { $0.replica == id })
        else { return }
        becomeFollower(term: term, leader: .none, now: now, into: &effects)
        let next = Membership(voters: voters)
        let index = appendOwn(kind: .membership, payload: next.encoded())
        memberships.append(index: index, membership: next)
        campaign(term: term.next(), because: .nominated, now: now, into: &effects)
    }
}
