// Leading: proposals, pipelined appends, heartbeats and commit.

import KVBase

extension Replica {
    // MARK: Term of office

    mutating func becomeLeader(now: Instant, into effects: inout Effects) {
        role = .leader
        leader = id
        effects.roleChanged = true
        effects.leadershipChanges.append(candidacy)
        ballots.removeAll(keepingCapacity: true)
        nomination = nil
        leadership = Leadership(of: id, in: term, log: log, commit: commit, now: now)
        leadership?.follow(memberships.current, next: log.lastIndex.next(), now: now)
        leadership?.presumeMatches(retention.start(with: log))
        let previous = log.last
        let first = appendOwn(kind: .noop, payload: [])
        sendHeartbeats(now: now, into: &effects)
        // The first probe carries the new entry: most followers hold everything before it.
        let probe = Message.append(
            term: term, previous: previous, entries: [log[first]], commit: answerable)
        leadership?.probeAll(with: probe, into: &effects)
    }

    /// Ends the leadership, if there is one: refuses its waiting reads, and reports an unknown outcome for a pending
    /// membership change. The caller sets the new role. A nil `reason` is reported as `.transfer` if the lease was
    /// given up for a transfer, and otherwise as `.superseded`.
    mutating func abandonLeadership(
        because reason: LeadershipReason?, into effects: inout Effects
    ) {
        guard var ended = leadership else { return }
        lastStoredByAll = storedByAll
        leadership = nil
        effects.leadershipChanges.append(
            reason ?? (ended.lease.isForfeited ? .transfer : .superseded))
        ended.reads.refuseAll(into: &effects)
        if let token = ended.pendingChange {
            let error = DatabaseError(
                .unknownOutcome, "the leader stepped down before the change was committed")
            effects.membershipOutcomes.append((token, error))
        }
    }

    /// The leader's view of each other member, in order of replica id; empty if this replica is not
    /// the leader.
    public var progress: [FollowerProgress] {
        guard let leadership else { return [] }
        return leadership.followers.map { follower in
            var follower = follower
            follower.lag = log.lastIndex.rawValue - follower.match.rawValue
            return follower
        }
    }

    // MARK: Time

    mutating func tickLeader(now: Instant, into effects: inout Effects) {
        if let heard = leadership?.heard(memberships.current, now: now),
            now - heard > tuning.quorumLossTimeout
        {
            becomeFollower(
                term: term, leader: .none, because: .quorumLost, now: now, into: &effects)
            return
        }
        tickTransfer(now: now, into: &effects)
        if let due = leadership?.heartbeatDue, now >= due {
            sendHeartbeats(now: now, into: &effects)
            updateRetention(now: now, into: &effects)
            sleepIfIdle(now: now, into: &effects)
        }
    }

    /// The commit index that is sent to followers, capped at the index that is durable on this leader. If this leader
    /// fails before it can acknowledge a write, its successor then applies that write as leader, and can report the
    /// outcome.
    var answerable: LogIndex { min(commit, durability.index) }

    mutating func sendHeartbeats(now: Instant, into effects: inout Effects) {
        let commit = answerable
        let holdsLease = isLeased(at: now)
        // This leader has applied every write that it may have acknowledged so far.
        if holdsLease { stateAge.learn(now, upTo: applied, applied: applied) }
        leadership?.sendHeartbeats(
            commit: commit, returnsStamps: holdsLease, tuning: tuning, now: now, into: &effects)
        leadership?.finishReads(memberships.current, into: &effects)
    }

    mutating func receiveHeartbeatResponse(
        term: Term, accepted: Bool, sentAt: Instant, round: UInt64, match: LogIndex,
        stamp: UInt64?, from: ReplicaID, now: Instant, into effects: inout Effects
    ) {
        guard
            let index = answeringFollower(term: term, from: from, now: now, into: &effects),
            accepted, sentAt <= now, match <= log.lastIndex
        else { return }
        leadership?.followers[index].stamp = stamp
        leadership?.lease.recordLateness(at: now, tuning)
        leadership?.acknowledged(sentAt, by: index, memberships.current)
        if leadership?.followers[index].acknowledged(round: round) ?? false {
            advanceReads(now: now, into: &effects)
        }
        if retention.isEnabled {
            let commit = answerable
            leadership?.checkDelivery(
                to: index, of: log, retention.spilled, commit: commit, tuning: tuning, now: now,
                into: &effects)
        }
        leadership?.followers[index].heard(
            match: match, last: log.lastIndex, interval: tuning.heartbeatInterval, now: now)
        sendAppends(to: index, now: now, into: &effects)
        maybeCommit(now: now, into: &effects)
    }

    /// Returns the index of `from` in `followers`, or nil if `from` is not a follower or its response has a different
    /// term. A response with a higher term also deposes this leader.
    private mutating func answeringFollower(
        term: Term, from: ReplicaID, now: Instant, into effects: inout Effects
    ) -> Int? {
        guard let index = leadership?.position(of: from) else { return nil }
        if term > hardState.term {
            becomeFollower(term: term, leader: .none, now: now, into: &effects)
            // That term may have no leader, if its candidate lost. The other voters' lease promises still allow a vote
            // for this replica, so it campaigns soon.
            let interval = tuning.heartbeatInterval
            fallbackDeadline = now + interval + Nanoseconds(jitter.below(max(1, interval.count)))
            return nil
        }
        return term == hardState.term ? index : nil
    }

    // MARK: Proposals

    /// Whether this replica leads, is not transferring, and is below the uncommitted bytes limit.
    var acceptsProposals: Bool {
        guard let bytes = leadership?.uncommittedBytes else { return false }
        return leadership?.transfer == nil && bytes < tuning.uncommittedBytesMax
    }

    mutating func propose(_ payloads: [Bytes], now: Instant, into effects: inout Effects) {
        guard !payloads.isEmpty else { return }
        guard acceptsProposals else {
            effects.proposalsRefused = true
            return
        }
        let first = log.lastIndex.next()
        for payload in payloads { _ = appendOwn(kind: .command, payload: payload) }
        effects.proposed = (term, first, payloads.count)
        sendAppendsToAll(now: now, into: &effects)
    }

    mutating func appendOwn(kind: LogEntry.Kind, payload: Bytes) -> LogIndex {
        let index = log.lastIndex.next()
        log.append(LogEntry(term: term, index: index, kind: kind, payload: payload))
        durability.appended(index)
        leadership?.uncommittedBytes += payload.count
        return index
    }

    // MARK: Appends

    mutating func sendAppendsToAll(now: Instant, into effects: inout Effects) {
        for index in 0..<(leadership?.followers.count ?? 0) {
            sendAppends(to: index, now: now, into: &effects)
        }
    }

    private mutating func sendAppends(
        to index: Int, now: Instant, into effects: inout Effects
    ) {
        let commit = answerable
        leadership?.sendAppends(
            to: index, of: log, retention.spilled, commit: commit, applied: applied, tuning: tuning,
            now: now, into: &effects)
    }

    mutating func receiveAppendResponse(
        term: Term, accepted: Bool, match: LogIndex, hint: LogPosition, from: ReplicaID,
        now: Instant, into effects: inout Effects
    ) {
        guard
            let index = answeringFollower(term: term, from: from, now: now, into: &effects),
            match <= log.lastIndex
        else { return }
        if accepted {
            leadership?.followers[index].accepted(upTo: match, of: log, retention.spilled, now: now)
            maybeCommit(now: now, into: &effects)
            // Commit may have ended the leadership or the follower's membership.
            guard let index = leadership?.position(of: from) else { return }
            sendAppends(to: index, now: now, into: &effects)
            maybeCompleteTransfer(now: now, into: &effects)
        } else if leadership?.followers[index].refused(hint, of: log, retention.spilled, now: now)
            ?? false
        {
            sendAppends(to: index, now: now, into: &effects)
        }
    }

    // MARK: Spilled entries

    mutating func updateRetention(now: Instant, into effects: inout Effects) {
        guard retention.isEnabled else { return }
        let (oldest, commit) = (retention.spilled.start(with: log), answerable)
        let floor = leadership?.announceFloor(
            oldest: oldest, commit: commit, tuning: tuning, now: now, into: &effects)
        if let floor { retention.setFloor(floor, into: &effects) }
    }

    mutating func handle(_ event: SpillEvent, now: Instant, into effects: inout Effects) {
        switch event {
        case .recovered(let segments): retention.recover(segments, log: log, into: &effects)
        case .limit(let bytes): retention.limit(to: bytes, into: &effects)
        case .read(let read, let entries):
            let commit = answerable
            leadership?.finish(read, with: entries, commit: commit, now: now, into: &effects)
            guard let index = leadership?.position(of: read.follower) else { return }
            sendAppends(to: index, now: now, into: &effects)
        case .failed:
            retention.discardFiles(into: &effects)
            leadership?.abandonSpillReads()
        }
    }

    // MARK: Snapshots

    mutating func snapshotSent(to replica: ReplicaID, position: LogPosition, succeeded: Bool) {
        guard let index = leadership?.position(of: replica) else { return }
        leadership?.followers[index].snapshotSent(
            upTo: succeeded ? position.index : nil, last: log.lastIndex)
    }

    mutating func receiveSnapshotInstalled(
        term: Term, position: LogPosition, from: ReplicaID, now: Instant,
        into effects: inout Effects
    ) {
        guard
            let index = answeringFollower(term: term, from: from, now: now, into: &effects),
            position.index <= log.lastIndex
        else { return }
        leadership?.followers[index].installed(position.index, now: now)
        sendAppends(to: index, now: now, into: &effects)
        maybeCommit(now: now, into: &effects)
    }

    // MARK: Commit

    /// Commits the entries that a majority holds durably, but only up to one of the current term
    /// (Ongaro 2014, section 3.6.2).
    mutating func maybeCommit(now: Instant, into effects: inout Effects) {
        while let reached = leadership?.held(memberships.current, own: durability.index),
            reached > commit, log.term(at: reached) == term
        {
            leadership?.uncommittedBytes -= log.payloadBytes(from: commit.next(), through: reached)
            commit = reached
            leadership?.reads.confirm(commit: reached, into: &effects)
            membershipCommitted(now: now, into: &effects)
        }
    }
}
