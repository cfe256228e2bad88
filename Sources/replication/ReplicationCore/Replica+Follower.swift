// Following a leader: appends, heartbeats and snapshots.

import KVBase

extension Replica {
    mutating func receiveAppend(
        term: Term, previous: LogPosition, entries: [LogEntry], leaderCommit: LogIndex,
        from: ReplicaID, now: Instant, into effects: inout Effects
    ) {
        guard acceptLeader(term: term, from: from, now: now, into: &effects) else {
            let refusal = Message.appendResponse(
                term: hardState.term, accepted: false, match: .none, hint: LogPosition())
            if term < hardState.term { effects.messages.append((from, refusal)) }
            return
        }
        guard isWellFormed(entries, after: previous, term: term) else { return }
        guard !contradictsCommit(previous),
            !entries.contains(where: {
                contradictsCommit(LogPosition(index: $0.index, term: $0.term))
            })
        else {
            effects.hasDiverged = true
            return
        }
        if previous.index > log.compacted.index, log.term(at: previous.index) != previous.term {
            let hint = log.lastPosition(atMost: previous.index, term: previous.term)
            let refusal = Message.appendResponse(
                term: term, accepted: false, match: .none, hint: hint)
            effects.messages.append((from, refusal))
            return
        }
        guard appendFromLeader(entries) else { return }
        matched = max(matched, min(previous.index.advanced(by: entries.count), log.lastIndex))
        commit = max(commit, min(leaderCommit, matched))
        sendWhenDurable(
            .appendResponse(term: term, accepted: true, match: matched, hint: LogPosition()),
            to: from)
    }

    /// Appends the entries that the log lacks, and replaces conflicting ones. Returns false if a membership does not
    /// decode; the whole message must then be ignored.
    private mutating func appendFromLeader(_ entries: [LogEntry]) -> Bool {
        var index = 0
        while index < entries.count, entries[index].index <= log.lastIndex {
            let entry = entries[index]
            if entry.index > log.compacted.index, log.term(at: entry.index) != entry.term { break }
            index += 1
        }
        guard index < entries.count else { return true }
        let first = entries[index].index
        var newMemberships: [(index: LogIndex, membership: Membership)] = []
        for entry in entries[index...] where entry.kind == .membership {
            guard let membership = try? Membership.decode(entry.payload) else { return false }
            newMemberships.append((entry.index, membership))
        }
        if first <= log.lastIndex {
            log.truncate(from: first)
            durability.truncated(from: first)
            memberships.truncate(from: first)
        }
        for entry in entries[index...] { log.append(entry) }
        durability.appended(first)
        for new in newMemberships {
            memberships.append(index: new.index, membership: new.membership)
        }
        return true
    }

    /// Validates a peer's entries: indexes are consecutive, and terms never fall or exceed `term`.
    private func isWellFormed(
        _ entries: [LogEntry], after previous: LogPosition, term: Term
    ) -> Bool {
        guard previous.term <= term else { return false }
        var last = previous
        for entry in entries {
            guard entry.index == last.index.next(), entry.term >= last.term, entry.term <= term
            else { return false }
            last = LogPosition(index: entry.index, term: entry.term)
        }
        return true
    }

    /// Accepts `from` as the leader of `term`, becoming its follower if necessary, and restarts the election timer.
    /// Returns false, and changes nothing, if the term is old or already has a different leader.
    private mutating func acceptLeader(
        term: Term, from: ReplicaID, now: Instant, into effects: inout Effects
    ) -> Bool {
        guard term >= hardState.term else { return false }
        if term == hardState.term, role == .leader || (leader != .none && leader != from) {
            return false
        }
        if leader != from || term > hardState.term || role == .candidate || role == .preCandidate {
            becomeFollower(term: term, leader: from, now: now, into: &effects)
        }
        resetFallback(now)
        return true
    }

    mutating func receiveHeartbeat(
        term: Term, leaderCommit: LogIndex, sentAt: Instant, round: UInt64, heard: UInt64?,
        isBrief: Bool, from: ReplicaID, now: Instant, into effects: inout Effects
    ) {
        guard acceptLeader(term: term, from: from, now: now, into: &effects) else {
            let refusal = Message.heartbeatResponse(
                term: hardState.term, accepted: false, sentAt: sentAt, round: round, match: .none)
            if term < hardState.term { effects.messages.append((from, refusal)) }
            return
        }
        promiseUntil = max(promiseUntil, now + tuning.leaseDuration)
        boundUntil = max(boundUntil, now + tuning.promiseDuration(isBrief: isBrief))
        promisedTo = from
        commit = max(commit, min(leaderCommit, matched))
        if let heard {
            stateAge.hear(heard, upTo: leaderCommit, applied: applied, now: now)
        }
        let response = Message.heartbeatResponse(
            term: term, accepted: true, sentAt: sentAt, round: round,
            match: min(matched, durability.index), stamp: stateAge.stamp(now))
        // After a restart the promise is remembered only by way of the durable term.
        if durability.term == term {
            effects.messages.append((from, response))
        } else {
            sendWhenDurable(response, to: from)
        }
    }

    // MARK: Snapshots and compaction

    mutating func installSnapshot(
        position: LogPosition, membership: Membership, from: ReplicaID, now: Instant,
        into effects: inout Effects
    ) {
        if needsSnapshot(at: position) {
            if log.term(at: position.index) == position.term {
                // The log holds the snapshot's last entry, hence (log matching) all before it; what
                // comes after may have been acknowledged and must stay.
            } else {
                log.reset(to: position)
                retention.didShorten(log, into: &effects)
                durability.reset(to: position)
                memberships.reset(index: position.index, membership: membership)
            }
            commit = max(commit, position.index)
            matched = max(matched, commit)
            applied = position.index
            delivered = position.index
            stateAge.didApply(applied)
        }
        resetFallback(now)
        let target = leader == .none ? from : leader
        if target != id {
            sendWhenDurable(
                .snapshotInstalled(term: hardState.term, position: position), to: target)
        }
    }

    /// Drops entries up to `index` from the log in memory, after spilling those that members still need to files if
    /// that is enabled. It keeps recent entries for lagging followers up to `retainedBytesMax`, or up to
    /// `restoreBytesMax` for a follower that is receiving a snapshot.
    mutating func compact(upTo index: LogIndex, now: Instant, into effects: inout Effects) {
        var tuning = self.tuning
        tuning.retainedBytesMax = min(tuning.retainedBytesMax, retentionShare)
        tuning.restoreBytesMax = min(tuning.restoreBytesMax, retentionShare)
        let limit = min(index, min(applied, durability.index))
        updateRetention(now: now, into: &effects)
        retention.willCompact(log, upTo: limit, tuning: tuning, into: &effects)
        guard limit > log.compacted.index else { return }
        // Entries that every member holds can go at once. Others stay as far as the bound allows.
        var floor = log.compacted.index
        if let followers = leadership?.followers {
            let slowest = followers.reduce(limit) { min($0, $1.match) }
            floor = max(floor, slowest)
            for position in followers.indices {
                leadership?.followers[position].endKeeping(ifHolding: limit)
            }
        }
        if floor < limit {
            var keptBytes = log.payloadBytes(from: floor.next(), through: limit)
            let promised = retainedForSnapshots(now)
            while floor < limit, keptBytes > tuning.retainedBytesMax {
                // Keep a snapshot's later entries, or another snapshot would be needed as soon as it has arrived.
                if let promised, floor >= promised, keptBytes <= tuning.restoreBytesMax { break }
                floor = floor.next()
                keptBytes -= log[floor].payload.count
            }
        }
        log.compact(through: floor)
        memberships.compact(through: floor)
        retention.didShorten(log, into: &effects)
    }

    /// The lowest index above which the followers that are getting a snapshot will need entries;
    /// nil if no responsive follower is getting one.
    private func retainedForSnapshots(_ now: Instant) -> LogIndex? {
        guard let leadership else { return nil }
        return leadership.followers.compactMap { follower in
            guard let from = follower.keptFrom else { return nil }
            let heard = max(follower.acknowledgedAt ?? .origin, follower.activeAt)
            return now - heard <= tuning.restoreTimeout ? max(from, follower.match) : nil
        }.min()
    }
}
