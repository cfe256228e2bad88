// Elections (Ongaro 2014, sections 3.4, 3.6, 9.6): by nomination at a given term, by a leader's
// transfer, or, when neither leader nor controller was heard for long, by a pre-vote first.

import KVBase

/// The state of another voter's vote, as a candidate tracks it.
struct Ballot: Sendable {
    enum State: Sendable { case open, granted, refused }
    let replica: ReplicaID
    var state: State = .open
    /// When to send or resend the vote request.
    var requestAt: Instant
}

struct VoteRequest {
    var term: Term
    var last: LogPosition
    var isPreVote: Bool
    var leaseReleased: Bool
}

struct VoteResponse {
    var term: Term
    var isPreVote: Bool
    var granted: Bool
    var retryAfter: Nanoseconds
}

extension Replica {
    // MARK: Candidates

    mutating func nominate(_ term: Term, now: Instant, into effects: inout Effects) {
        guard term > hardState.term, role != .leader, isElectable else { return }
        resetFallback(now)
        nomination = (term, now + tuning.electionTimeout)
        maybeStartNominated(now: now, into: &effects)
    }

    /// Starts the election that the controller asked for, once the nominee's own lease promise has
    /// expired. A mistaken nomination thus cannot depose a leader that the nominee still hears.
    mutating func maybeStartNominated(now: Instant, into effects: inout Effects) {
        guard let pending = nomination else { return }
        if pending.term <= hardState.term || now > pending.until {
            nomination = nil
        } else if now >= promiseUntil {
            nomination = nil
            campaign(term: pending.term, because: .nominated, now: now, into: &effects)
        }
    }

    mutating func tickFollower(now: Instant, into effects: inout Effects) {
        maybeStartNominated(now: now, into: &effects)
        if role == .follower, now >= fallbackDeadline, now >= promiseUntil {
            preCampaign(now: now, into: &effects)
        }
    }

    mutating func tickCandidate(now: Instant, into effects: inout Effects) {
        if now >= electionDeadline {
            becomeFollower(term: hardState.term, leader: .none, now: now, into: &effects)
        } else {
            maybeStartNominated(now: now, into: &effects)
            requestVotes(now: now, into: &effects)
        }
    }

    private mutating func preCampaign(now: Instant, into effects: inout Effects) {
        startElection(as: .preCandidate, now: now, into: &effects)
        requestVotes(now: now, into: &effects)
        maybeWin(now: now, into: &effects)
    }

    /// Starts a real election, rather than a pre-vote, at `term`, which must be above the current
    /// one.
    mutating func campaign(
        term: Term, because reason: LeadershipReason, now: Instant, into effects: inout Effects
    ) {
        precondition(term > hardState.term)
        abandonLeadership(because: reason, into: &effects)
        hardState = HardState(term: term, vote: id)
        durability.hardStateChanged = true
        matched = commit
        nomination = nil
        startElection(as: .candidate, now: now, into: &effects)
        candidacy = reason
        requestVotes(now: now, into: &effects)
    }

    private mutating func startElection(
        as newRole: Role, now: Instant, into effects: inout Effects
    ) {
        role = newRole
        leader = .none
        effects.roleChanged = true
        electionDeadline = now + tuning.electionTimeout
        ballots.removeAll(keepingCapacity: true)
        for member in membership.all
        where member.replica != id && membership.isVoter(member.replica) {
            ballots.append(Ballot(replica: member.replica, requestAt: now))
        }
    }

    /// Sends the vote requests that are due. A real request leaves only once this replica's term,
    /// its vote and all entries up to its last position are durable.
    private mutating func requestVotes(now: Instant, into effects: inout Effects) {
        let isPreVote = role == .preCandidate
        let request = Message.voteRequest(
            term: isPreVote ? hardState.term.next() : hardState.term, lastPosition: log.last,
            isPreVote: isPreVote, leaseReleased: !isPreVote && candidacy == .transfer)
        for index in ballots.indices
        where ballots[index].state == .open && now >= ballots[index].requestAt {
            ballots[index].requestAt = now + tuning.voteRetryInterval
            if isPreVote {
                effects.messages.append((ballots[index].replica, request))
            } else {
                sendWhenDurable(request, to: ballots[index].replica)
            }
        }
    }

    mutating func receive(
        _ response: VoteResponse, from: ReplicaID, now: Instant, into effects: inout Effects
    ) {
        guard let index = ballots.firstIndex(where: { $0.replica == from }),
            response.isPreVote == (role == .preCandidate)
        else { return }
        if !response.granted, response.term > hardState.term {
            becomeFollower(term: response.term, leader: .none, now: now, into: &effects)
            return
        }
        if response.granted {
            let asked = role == .preCandidate ? hardState.term.next() : hardState.term
            guard response.term == asked else { return }
            ballots[index].state = .granted
            maybeWin(now: now, into: &effects)
        } else if response.retryAfter > .zero {
            // The voter's term may be lower, since its lease promise kept it from adopting ours.
            if ballots[index].state == .open {
                ballots[index].requestAt = now + response.retryAfter
            }
        } else if response.term == hardState.term, ballots[index].state == .open {
            ballots[index].state = .refused
            let canWin = Quorum.isReached(membership) { replica in
                !ballots.contains { $0.replica == replica && $0.state == .refused }
            }
            if !canWin {
                becomeFollower(term: hardState.term, leader: .none, now: now, into: &effects)
            }
        }
    }

    /// If a majority has granted its vote, becomes the leader or, after a pre-vote, starts the real election. In a real
    /// election, the candidate's own vote counts only once it is durable, like any other.
    mutating func maybeWin(now: Instant, into effects: inout Effects) {
        let isPreVote = role == .preCandidate
        let ownVote = isPreVote || durability.term == hardState.term
        let won = Quorum.isReached(membership) { replica in
            replica == id
                ? ownVote : ballots.contains { $0.replica == replica && $0.state == .granted }
        }
        guard won else { return }
        if isPreVote {
            campaign(
                term: hardState.term.next(), because: .silence, now: now, into: &effects)
        } else if ownVote {
            becomeLeader(now: now, into: &effects)
        }
    }

    // MARK: Voters

    mutating func receive(
        _ request: VoteRequest, from: ReplicaID, now: Instant, into effects: inout Effects
    ) {
        // Ignore the request while this replica's log may be older than it was. The candidate asks again.
        guard now >= witnessDue, !abstains else { return }
        let left = promiseLeft(against: from, leaseReleased: request.leaseReleased, now: now)
        let isUpToDate = request.last.isUpToDate(with: electionFloor)
        if request.isPreVote {
            let granted = request.term > hardState.term && isUpToDate && left == .zero
            let response = Message.voteResponse(
                term: granted ? request.term : hardState.term, isPreVote: true, granted: granted,
                retryAfter: granted || !isUpToDate ? .zero : left)
            effects.messages.append((from, response))
            return
        }
        // While the promise runs not even the term is taken up: that would cut off the leader it
        // was given to.
        if request.term < hardState.term || (left > .zero && request.term > hardState.term) {
            let response = Message.voteResponse(
                term: hardState.term, isPreVote: false, granted: false, retryAfter: left)
            effects.messages.append((from, response))
            return
        }
        if request.term > hardState.term {
            becomeFollower(term: request.term, leader: .none, now: now, into: &effects)
        }
        let isFree =
            hardState.vote == from || (hardState.vote == .none && leader == .none)
        guard isFree, isUpToDate, left == .zero else {
            let response = Message.voteResponse(
                term: hardState.term, isPreVote: false, granted: false,
                retryAfter: isFree && isUpToDate ? left : .zero)
            effects.messages.append((from, response))
            return
        }
        if hardState.vote != from {
            hardState.vote = from
            durability.hardStateChanged = true
        }
        resetFallback(now)
        sendWhenDurable(
            .voteResponse(
                term: hardState.term, isPreVote: false, granted: true, retryAfter: .zero),
            to: from)
    }
}
