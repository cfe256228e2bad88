// Changes of membership: learners one at a time, voters by joint consensus (Ongaro 2014, chapter 4).

import KVBase

extension Replica {
    mutating func changeMembership(
        _ change: MembershipChange, token: UInt64, now: Instant, into effects: inout Effects
    ) {
        do throws(DatabaseError) {
            guard let next = try membership(after: change) else {
                effects.membershipOutcomes.append((token, nil))
                return
            }
            leadership?.pendingChange = token
            appendMembership(next, now: now, into: &effects)
        } catch {
            effects.membershipOutcomes.append((token, error))
        }
    }

    /// Returns the membership to append for a change, or nil if the change is already in effect. Throws if this replica
    /// is not the leader, if it cannot start a change now, or if the change is invalid.
    private func membership(after change: MembershipChange) throws(DatabaseError) -> Membership? {
        guard let leadership else {
            throw DatabaseError(
                .notLeader, "this replica is not the leader; the leader is \(leader)")
        }
        if leadership.transfer != nil {
            throw DatabaseError(
                .refused, "a leadership transfer is in progress; retry when it has finished")
        }
        // Until an entry of the own term is committed an older leader's change may still win
        // (Ongaro 2014, section 4.1, as corrected in 2015).
        guard commit >= leadership.termStart else {
            throw DatabaseError(
                .unavailable, "the new leader's first entry is not committed yet; retry shortly")
        }
        var next = membership
        if next.isJoint || memberships.currentIndex > commit {
            throw DatabaseError(
                .refused, "another membership change is in flight; retry when it has finished")
        }
        switch change {
        case .addLearner(let member):
            if next.learners.contains(member) { return nil }
            if next.contains(member.replica) {
                throw DatabaseError(
                    .refused,
                    "cannot change the group's membership: replica \(member.replica) is already"
                        + " a member on another node or disk, or in another role"
                )
            }
            if next.all.contains(where: { $0.node == member.node }) {
                throw DatabaseError(
                    .refused, "node \(member.node) already holds a replica of the group")
            }
            next = Membership(voters: next.voters, learners: next.learners + [member])
        case .removeLearner(let replica):
            if next.isVoter(replica) {
                throw DatabaseError(
                    .refused,
                    "cannot remove replica \(replica) as a learner: it is a voter; replace the voters instead"
                )
            }
            if !next.contains(replica) { return nil }
            next.learners.removeAll { $0.replica == replica }
        case .replaceVoters(let voters):
            next = try joint(to: voters)
            if next.voters == membership.voters { return nil }
        }
        return next
    }

    private func joint(to voters: [Member]) throws(DatabaseError) -> Membership {
        let current = membership
        let next = Membership(
            voters: voters, outgoing: current.voters,
            learners: current.learners.filter { !voters.contains($0) })
        guard !voters.isEmpty else {
            throw DatabaseError(.refused, "invalid membership change: no voters given")
        }
        for (index, member) in next.voters.enumerated() {
            for other in next.voters[..<index]
            where other.replica == member.replica || other.node == member.node {
                throw DatabaseError(
                    .refused,
                    "invalid membership change: replica \(member.replica) or its node is named twice"
                )
            }
            guard current.voters.contains(member) || current.learners.contains(member) else {
                throw DatabaseError(
                    .refused,
                    "replica \(member.replica) is not a member of the group; add it as learner first"
                )
            }
            guard let match = leadership?.match(of: member.replica) else { continue }
            let lag = log.lastIndex.rawValue - match.rawValue
            if lag > tuning.caughtUpEntriesMax, !current.voters.contains(member) {
                throw DatabaseError(
                    .refused,
                    "replica \(member.replica) is \(lag) entries behind and cannot become a"
                        + " voter yet; wait until it is within \(tuning.caughtUpEntriesMax) entries"
                        + " of the leader")
            }
        }
        return next
    }

    private mutating func appendMembership(
        _ next: Membership, now: Instant, into effects: inout Effects
    ) {
        let index = appendOwn(kind: .membership, payload: next.encoded())
        memberships.append(index: index, membership: next)
        leadership?.follow(next, next: log.lastIndex.next(), now: now)
        sendAppendsToAll(now: now, into: &effects)
    }

    /// Takes the next step once the latest membership is committed: leaves joint consensus, or else reports the change
    /// as finished and, if this leader is no longer a voter, transfers leadership. Call it after the commit index
    /// advances.
    mutating func membershipCommitted(now: Instant, into effects: inout Effects) {
        guard memberships.currentIndex <= commit else { return }
        if membership.isJoint {
            let next = Membership(voters: membership.voters, learners: membership.learners)
            appendMembership(next, now: now, into: &effects)
            return
        }
        if let token = leadership?.pendingChange {
            effects.membershipOutcomes.append((token, nil))
            leadership?.pendingChange = nil
        }
        if !membership.isVoter(id) { retire(now: now, into: &effects) }
    }
}
