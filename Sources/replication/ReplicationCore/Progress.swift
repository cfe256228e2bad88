import KVBase

/// The replication progress of one follower, as its leader sees it.
public struct FollowerProgress: Sendable {
    public enum State: UInt8, Sendable {
        /// The common prefix is not known: one empty append at a time looks for it.
        case probe = 0
        /// Entries are pipelined: they are sent as they come, without waiting for responses.
        case replicate = 1
        /// The next entry is compacted, so the follower gets a snapshot instead of entries.
        case snapshot = 2
    }

    public internal(set) var member: Member
    /// The highest index that is durable at the follower and known to equal the leader's. It falls
    /// only if the follower reports lost entries.
    public internal(set) var match: LogIndex = .none
    public internal(set) var state: State = .probe
    /// The number of leader entries above `match`, as of when the progress was requested.
    public internal(set) var lag: UInt64 = 0

    /// The index of the next entry to send. Invariant: `next > match`.
    var next: LogIndex
    /// Whether an append was sent in the probe state and has been neither answered nor abandoned.
    var isProbing = false
    /// The last index and payload size of each append message in flight, oldest first.
    var inFlight: [(last: LogIndex, bytes: Int)] = []
    /// When an append was last sent to the follower, or `match` last advanced.
    var activeAt: Instant
    /// The send time, by the leader's clock, of the latest heartbeat that the follower accepted.
    var acknowledgedAt: Instant?
    /// The time until which the follower is presumed to have responded: when this leader began to track it, or when the
    /// group last woke. It is `distantFuture` while the group sleeps.
    var presumedAt: Instant
    /// The time since which the follower has been behind and has answered heartbeats without its `match` advancing; nil
    /// if it is not stalled.
    private(set) var stalledSince: Instant?
    /// Entries above this index are retained for the follower while it receives a snapshot and
    /// catches up after it. Nil means normal retention.
    private(set) var keptFrom: LogIndex?
    /// An index up to which the follower is presumed to have the log, based on what earlier leaders announced. It
    /// affects only which entries are retained.
    var presumedMatch = LogIndex.none
    /// The first index of the spilled entries that are being read from disk for the follower; nil if no read is
    /// running.
    var reading: LogIndex?
    /// The index in the last `Message.retain` that was sent to the follower, and when it was sent.
    var announced: (floor: LogIndex, at: Instant)?
    /// The follower's clock in its latest heartbeat response, which is echoed so that it can bound its staleness.
    var stamp: UInt64?
    /// The newest quorum-read round that came back in an accepted heartbeat.
    var acknowledgedRound: UInt64 = 0
    /// Whether the follower is asked to confirm reads: it was in the majority that confirmed the last round, or no
    /// round has been confirmed under this membership.
    var isPrompt = true

    init(member: Member, next: LogIndex, now: Instant) {
        self.member = member
        self.next = next
        self.activeAt = now
        self.presumedAt = now
    }

    /// The time from which the follower's silence is measured. A new follower may become a voter before it has been
    /// sent a heartbeat, so the time before `presumedAt` does not count. Leases must use `acknowledgedAt` instead.
    var heardAt: Instant { max(presumedAt, acknowledgedAt ?? .origin) }

    /// Returns how long the follower has not responded, or nil if it has never accepted a heartbeat of this leader.
    public func silence(at now: Instant) -> Nanoseconds? {
        acknowledgedAt == nil ? nil : now - heardAt
    }

    /// Returns the index above which the follower may need entries, or nil if that is below
    /// `oldest`, where the leader's log starts.
    func needsAbove(oldest: LogIndex) -> LogIndex? {
        // A follower that requested a snapshot may still continue from the log instead.
        let index = max(match, presumedMatch, match >= oldest ? LogIndex.none : keptFrom ?? .none)
        return index >= oldest ? index : nil
    }

    mutating func didSend(through last: LogIndex, bytes: Int, now: Instant) {
        next = last.next()
        inFlight.append((last, bytes))
        activeAt = now
    }

    func mayGetMore(_ tuning: Tuning) -> Bool {
        inFlight.count < tuning.appendsInFlightMax
            && inFlight.reduce(0) { $0 + $1.bytes } < tuning.bytesInFlightMax
    }

    /// Records that the follower's log is durable and equal to the leader's up to `index`.
    mutating func matched(_ index: LogIndex, now: Instant) {
        guard index > match else { return }
        match = index
        activeAt = now
        stalledSince = nil
        if next <= match { next = match.next() }
        var answered = 0
        while answered < inFlight.count, inFlight[answered].last <= index { answered += 1 }
        inFlight.removeFirst(answered)
    }

    /// Lowers `match` to below `index`, because the follower's log may differ from there on, whatever it acknowledged
    /// before.
    mutating func retreated(below index: LogIndex) {
        if match >= index { match = index > .none ? index.previous() : .none }
    }

    mutating func probe(from index: LogIndex) {
        state = .probe
        next = max(index, match.next())
        isProbing = false
        inFlight.removeAll(keepingCapacity: true)
    }

    mutating func replicate() {
        state = .replicate
        // It may have restarted.
        announced = nil
        next = match.next()
        isProbing = false
        inFlight.removeAll(keepingCapacity: true)
    }

    // MARK: Answers

    /// Records that the follower acknowledged a heartbeat of this quorum-read round. Returns false if it had already
    /// acknowledged that round or a later one.
    mutating func acknowledged(round: UInt64) -> Bool {
        guard acknowledgedRound < round else { return false }
        acknowledgedRound = round
        return true
    }

    /// Handles a heartbeat response that reports `match`, and probes the follower again if appends have stalled. `last`
    /// is the leader's last index, and `interval` the heartbeat interval.
    mutating func heard(match: LogIndex, last: LogIndex, interval: Nanoseconds, now: Instant) {
        matched(match, now: now)
        stalledSince = self.match < last ? stalledSince ?? now : nil
        // A restarted follower reports a lower index, and commits nothing until an append shows
        // that its log agrees.
        let isWaiting = next <= last || !inFlight.isEmpty || match < self.match
        if state == .replicate, isWaiting, now - activeAt > interval * 4 {
            // Messages were lost, or the follower's disk is slow: the answer to a probe will tell.
            probe(from: self.match.next())
        }
        // An unanswered probe was probably lost.
        if now - activeAt >= interval { isProbing = false }
    }

    /// Handles an accepted append, after which the follower has the leader's log up to `index`. Switches to the
    /// `replicate` state after a probe, or if the follower no longer needs its snapshot.
    mutating func accepted(
        upTo index: LogIndex, of log: EntryLog, _ spilled: SpilledLog, now: Instant
    ) {
        let hasAdvanced = index > match
        matched(index, now: now)
        switch state {
        case .probe: replicate()
        case .snapshot:
            if match >= (hasAdvanced ? spilled.start(with: log) : log.compacted.index) {
                replicate()
            }
        case .replicate: break
        }
    }

    /// Handles a refused append by probing from the last position that the logs may share, which is at most `hint`.
    /// Returns whether to send that probe now; false if the refusal is outdated or the follower awaits a snapshot.
    mutating func refused(
        _ hint: LogPosition, of log: EntryLog, _ spilled: SpilledLog, now: Instant
    ) -> Bool {
        guard state != .snapshot, hint.index < next else { return false }
        var common = log.lastPosition(atMost: hint.index, term: hint.term)
        if common.index > hint.index || common.term > hint.term {
            common = spilled.lastPosition(atMost: hint.index, term: hint.term) ?? common
        }
        // When the logs part below the oldest entry that is kept, only a snapshot helps.
        let isKnown = common.index <= hint.index && common.term <= hint.term
        let before = next
        // A refusal that comes late costs a probe; a disk that lost what it had acknowledged must
        // get it again.
        let start = isKnown ? common.index.next() : min(hint.index, spilled.start(with: log))
        retreated(below: start)
        probe(from: start)
        if next < before { return true }
        // The refusal is outdated, so probe no more often than heartbeats are sent.
        isProbing = true
        activeAt = now
        return false
    }

    /// Treats all messages in flight to the follower as lost.
    mutating func unreachable() {
        if state == .replicate { probe(from: match.next()) }
    }

    mutating func snapshotAdvanced(to index: LogIndex) {
        if state == .snapshot { keptFrom = index }
    }

    /// Ends a snapshot transfer, and returns to probing the follower. `index` is the snapshot's index, or nil if the
    /// snapshot did not arrive; `last` is the leader's last index.
    mutating func snapshotSent(upTo index: LogIndex?, last: LogIndex) {
        guard state == .snapshot else { return }
        probe(from: min(index ?? match, last).next())
        // The next heartbeat's answer starts the probe, so that failures do not spin.
        isProbing = true
        activeAt = .origin
    }

    /// Records that a snapshot up to `index` is durable in the follower's engine, and resumes sending entries.
    mutating func installed(_ index: LogIndex, now: Instant) {
        matched(index, now: now)
        if state != .replicate { replicate() }
    }

    /// Ends the extra log retention for a snapshot if the follower has the log up to `index`, the
    /// compaction target.
    mutating func endKeeping(ifHolding index: LogIndex) {
        if state != .snapshot, match >= index { keptFrom = nil }
    }

    /// Stops sending entries to the follower until it has a snapshot at least as new as `position`, and retains the
    /// entries above `position` for it.
    mutating func awaitSnapshot(of position: LogIndex) {
        state = .snapshot
        keptFrom = position
        isProbing = false
        inFlight.removeAll(keepingCapacity: true)
    }
}
