import KVBase

/// The state of one leadership in one term. It is dropped as a whole when the leadership ends, so
/// that nothing leaks into the next.
struct Leadership: Sendable {
    let id: ReplicaID
    let term: Term
    let since: Instant
    /// The index of the first entry of the term.
    let termStart: LogIndex
    /// The progress of each other member, in order of replica id.
    var followers: [FollowerProgress] = []
    var heartbeatDue: Instant = .distantFuture
    /// The total payload size of the entries above the commit index.
    var uncommittedBytes = 0
    var lease: Lease
    var reads = QuorumReads()
    var transfer: Transfer?
    /// The index that a client is waiting for every voter to store (`ACKS ALL`); `.none` if no client has waited in
    /// this term.
    var awaitedByAll = LogIndex.none
    /// The token of the membership change that this leader has appended, whose outcome is reported once the change is
    /// committed; nil if there is none.
    var pendingChange: UInt64?
    /// The last run of entries sent in this step, cached so that other followers and the log write can share the array.
    var sharedSlice: (first: LogIndex, last: LogIndex, entries: [LogEntry])?

    /// Starts a leadership whose first entry follows all of `log`.
    init(of id: ReplicaID, in term: Term, log: EntryLog, commit: LogIndex, now: Instant) {
        self.id = id
        self.term = term
        since = now
        lease = Lease(since: now)
        termStart = log.lastIndex.next()
        if commit < log.lastIndex {
            uncommittedBytes = log.payloadBytes(from: commit.next(), through: log.lastIndex)
        }
    }

    /// When `tick` is next needed.
    var deadline: Instant { min(heartbeatDue, transfer?.deadline ?? .distantFuture) }

    // MARK: Followers

    func position(of replica: ReplicaID) -> Int? {
        followers.firstIndex { $0.member.replica == replica }
    }

    func match(of replica: ReplicaID) -> LogIndex? {
        position(of: replica).map { followers[$0].match }
    }

    /// Updates `followers` to match `membership`, keeping the progress of those that stay, and recomputes the lease. A
    /// new follower's next entry is `next`.
    mutating func follow(_ membership: Membership, next: LogIndex, now: Instant) {
        let known = followers
        followers = membership.all.filter { $0.replica != id }.map { member in
            known.first { $0.member.replica == member.replica }
                ?? FollowerProgress(member: member, next: next, now: now)
        }
        for index in followers.indices { followers[index].isPrompt = true }
        renewLease(membership)
    }

    // MARK: Majorities

    /// Returns the send time of the latest heartbeats that a majority accepted, or the start of their tracking if that
    /// is later, which gives a new leader and a new member time. Nil if there are no voters.
    func heard(_ membership: Membership, now: Instant) -> Instant? {
        reached(membership, own: now, unknown: since) { $0.heardAt }
    }

    /// Returns the highest index that a majority holds durably, where `own` is the leader's durable index. Nil if there
    /// are no voters.
    func held(_ membership: Membership, own: LogIndex) -> LogIndex? {
        reached(membership, own: own, unknown: .none) { $0.match }
    }

    /// Returns the highest value that a majority of the voters has reached, or nil if there are no voters. The leader
    /// counts as `own`, each follower as its `value`, and a member without progress as `unknown`.
    func reached<Value: Comparable>(
        _ membership: Membership, own: Value, unknown: Value, _ value: (FollowerProgress) -> Value
    ) -> Value? {
        Quorum.reached(membership) { replica in
            if replica == id { return own }
            guard let index = position(of: replica) else { return unknown }
            return value(followers[index])
        }
    }

    // MARK: Heartbeats

    /// Sends a heartbeat to each follower, and schedules the next. With `returnsStamps`, each heartbeat echoes the
    /// follower's last clock reading, so that the follower can bound its staleness. Pass true only if the lease is
    /// valid and `commit` covers all acknowledged writes.
    mutating func sendHeartbeats(
        commit: LogIndex, returnsStamps: Bool, tuning: Tuning, now: Instant,
        into effects: inout Effects
    ) {
        heartbeatDue = tuning.nextHeartbeat(after: now)
        let isBrief = lease.ask(at: now, tuning)
        let round = reads.startRound()
        for follower in followers {
            let heartbeat = Message.heartbeat(
                term: term, commit: commit, sentAt: now, round: round,
                heard: returnsStamps ? follower.stamp : nil, isBrief: isBrief)
            effects.messages.append((follower.member.replica, heartbeat))
        }
    }

    /// Records that `followers[index]` accepted the heartbeat sent at `sentAt`, and recomputes the lease.
    mutating func acknowledged(_ sentAt: Instant, by index: Int, _ membership: Membership) {
        if let newest = followers[index].acknowledgedAt, newest >= sentAt { return }
        followers[index].acknowledgedAt = sentAt
        renewLease(membership)
    }

    // MARK: Appends

    mutating func probeAll(with probe: Message, into effects: inout Effects) {
        for index in followers.indices {
            effects.messages.append((followers[index].member.replica, probe))
            followers[index].isProbing = true
        }
    }

    mutating func sendAppends(
        to index: Int, of log: EntryLog, _ spilled: SpilledLog, commit: LogIndex,
        applied: LogIndex, tuning: Tuning, now: Instant, into effects: inout Effects
    ) {
        let state = followers[index].state
        if state == .snapshot || (state == .probe && followers[index].isProbing) { return }
        let replica = followers[index].member.replica
        while true {
            let next = followers[index].next
            if state == .replicate {
                guard next <= log.lastIndex, followers[index].mayGetMore(tuning) else { return }
            }
            guard
                let previousTerm = log.term(at: next.previous())
                    ?? spilled.term(at: next.previous())
            else {
                return requireSnapshot(for: index, applied: applied, into: &effects)
            }
            let previous = LogPosition(index: next.previous(), term: previousTerm)
            if state == .probe {
                if previous.index == .none, log.compacted.index == .none,
                    applied >= next,
                    log.payloadBytes(from: next, through: applied) > tuning.replayBytesMax
                {
                    return requireSnapshot(for: index, applied: applied, into: &effects)
                }
                followers[index].isProbing = true
                followers[index].activeAt = now
                effects.messages.append(
                    (replica, .append(term: term, previous: previous, entries: [], commit: commit)))
                return
            }
            guard next > log.compacted.index else {
                return requestRead(for: index, from: spilled, tuning: tuning, into: &effects)
            }
            let entries = slice(of: log, from: next, tuning: tuning)
            let last = next.advanced(by: entries.count - 1)
            followers[index].didSend(
                through: last, bytes: log.payloadBytes(from: next, through: last), now: now)
            effects.messages.append(
                (replica, .append(term: term, previous: previous, entries: entries, commit: commit))
            )
        }
    }

    mutating func requireSnapshot(for index: Int, applied: LogIndex, into effects: inout Effects) {
        guard followers[index].state != .snapshot else { return }
        followers[index].awaitSnapshot(of: applied)
        effects.snapshotsNeeded.append(followers[index].member.replica)
    }

    /// Sends an empty append to `followers[index]` if its appends have been unanswered for four heartbeat intervals.
    /// The follower refuses it if they were lost. If its disk is only slow, nothing is sent twice.
    mutating func checkDelivery(
        to index: Int, of log: EntryLog, _ spilled: SpilledLog, commit: LogIndex, tuning: Tuning,
        now: Instant, into effects: inout Effects
    ) {
        guard let last = followers[index].inFlight.last?.last,
            now - followers[index].activeAt > tuning.heartbeatInterval * 4,
            let lastTerm = log.term(at: last) ?? spilled.term(at: last)
        else { return }
        followers[index].activeAt = now
        let check = Message.append(
            term: term, previous: LogPosition(index: last, term: lastTerm), entries: [],
            commit: commit)
        effects.messages.append((followers[index].member.replica, check))
    }

    private mutating func slice(
        of log: EntryLog, from first: LogIndex, tuning: Tuning
    ) -> [LogEntry] {
        if let shared = sharedSlice, shared.first == first,
            shared.last == first.advanced(by: shared.entries.count - 1),
            shared.last == log.lastIndex
        {
            return shared.entries
        }
        let entries = log.slice(
            from: first, countMax: tuning.appendEntriesMax, bytesMax: tuning.appendBytesMax)
        sharedSlice = (first, first.advanced(by: entries.count - 1), entries)
        return entries
    }

    // MARK: Spilled entries

    mutating func presumeMatches(_ index: LogIndex) {
        for position in followers.indices { followers[position].presumedMatch = index }
    }

    /// Returns the index above which some member still needs entries, and announces it to the followers with
    /// `Message.retain`. Members that need entries at or below `oldest` do not count: they will get a snapshot.
    mutating func announceFloor(
        oldest: LogIndex, commit: LogIndex, tuning: Tuning, now: Instant,
        into effects: inout Effects
    ) -> LogIndex {
        var floor = commit
        for follower in followers {
            floor = min(floor, follower.needsAbove(oldest: max(oldest, LogIndex(1))) ?? floor)
        }
        for index in followers.indices {
            if let last = followers[index].announced, last.floor == floor,
                now - last.at < tuning.retainInterval
            {
                continue
            }
            followers[index].announced = (floor, now)
            effects.messages.append(
                (followers[index].member.replica, .retain(term: term, above: floor)))
        }
        return floor
    }

    private mutating func requestRead(
        for index: Int, from spilled: SpilledLog, tuning: Tuning, into effects: inout Effects
    ) {
        let next = followers[index].next
        guard followers[index].reading == nil, let segment = spilled.segment(holding: next)
        else { return }
        followers[index].reading = next
        let read = SpillRead(
            follower: followers[index].member.replica, segment: segment, first: next,
            countMax: tuning.appendEntriesMax, bytesMax: tuning.appendBytesMax)
        effects.spills.append(.read(read))
    }

    /// Completes a read from a spill file by sending `entries` to the follower. They are dropped if the follower now
    /// needs different entries, or is no longer in the `replicate` state.
    mutating func finish(
        _ read: SpillRead, with entries: [LogEntry], commit: LogIndex, now: Instant,
        into effects: inout Effects
    ) {
        guard let index = position(of: read.follower), followers[index].reading == read.first
        else { return }
        followers[index].reading = nil
        guard followers[index].state == .replicate, followers[index].next == read.first,
            let last = entries.last
        else { return }
        var previous = read.segment.previous
        if previous.index != read.first.previous() {
            previous = LogPosition(index: read.first.previous(), term: read.segment.last.term)
        }
        followers[index].didSend(
            through: last.index, bytes: entries.reduce(0) { $0 + $1.payload.count }, now: now)
        let append = Message.append(
            term: term, previous: previous, entries: entries, commit: commit)
        effects.messages.append((read.follower, append))
    }

    mutating func abandonSpillReads() {
        for index in followers.indices { followers[index].reading = nil }
    }
}
