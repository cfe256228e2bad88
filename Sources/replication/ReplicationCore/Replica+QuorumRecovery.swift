// Unsafe quorum recovery: continues without a majority that an operator has declared lost.

import KVBase

extension Replica {
    /// Makes `voters`, which must include this replica, the whole group, and campaigns in the term after `term`. Writes
    /// that only the other members had or later accept are lost, so only an operator may request this. It is ignored by
    /// a leader, while a leader is heard, and unless `term` is above the current term.
    ///
    /// Like any membership, the new one takes effect as soon as it is in the log. It needs no majority of the old one;
    /// the election is otherwise normal.
    mutating func reform(
        _ voters: [Member], term: Term, now: Instant, into effects: inout Effects
    ) {
        guard term > hardState.term, role != .leader, now >= promiseUntil,
            voters.contains(where: { $0.replica == id })
        else { return }
        rolledBackAt = nil
        becomeFollower(term: term, leader: .none, now: now, into: &effects)
        let next = Membership(voters: voters)
        let index = appendOwn(kind: .membership, payload: next.encoded())
        memberships.append(index: index, membership: next)
        campaign(term: term.next(), because: .nominated, now: now, into: &effects)
    }
}
