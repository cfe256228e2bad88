// What a leader knows about one follower.

import KVBase

/// How far one follower is, as its leader sees it.
public struct FollowerProgress: Sendable {
    public enum State: UInt8, Sendable {
        /// The common prefix is not known: one empty append at a time looks for it.
        case probe = 0
        /// Entries are sent as they come, many messages ahead of the answers.
        case replicate = 1
        /// The next entry is compacted away: a snapshot is on its way, no entries are sent.
        case snapshot = 2
    }

    public internal(set) var member: Member
    /// The highest index known equal to the leader's and durable at the follower. Falls only when the
    /// follower says that it lost entries.
    public internal(set) var match: LogIndex = .none
    public internal(set) var state: State = .probe
    /// Entries of the leader's log above `match`, when the progress was asked for.
    public internal(set) var lag: UInt64 = 0

    /// Invariant: `next > match`.
    var next: LogIndex
    /// An append was sent in the probe state and neither answered nor given up.
    var isProbing = false
    /// Last index and payload bytes of the append messages on their way, oldest first.
    var inFlight: [(last: LogIndex, bytes: Int)] = []
    /// When an append was last sent or answered with progress.
    var activeAt: Instant
    /// The newest of the leader's own instants that came back in an accepted heartbeat; nil: none.
    public internal(set) var acknowledgedAt: Instant?
    /// Since when it answers heartbeats, lacks entries and takes none.
    private(set) var stalledSince: Instant?
    /// While a snapshot is on its way, and until the follower has caught up behind it: entries above it are
    /// kept for this follower. nil: no more are kept for it than for any other.
    private(set) var keptFrom: LogIndex?
    /// What it had at least when this leadership began, according to earlier leaders. Only decides what is retained.
    var presumedMatch = LogIndex.none
    /// The first of the spilled entries that are being read for it.
    var reading: LogIndex?
    /// The last `Message.retain` that it was sent.
    var announced: (floor: LogIndex, at: Instant)?
    /// Its own clock, as it said with its last answer to a heartbeat (`StateAge`).
    var stamp: UInt64?
    /// The newest quorum-read round that came back in an accepted heartbeat.
    var acknowledgedRound: UInt64 = 0

    init(member: Member, next: LogIndex, now: Instant) {
        self.member = member
        self.next = next
        self.activeAt = now
    }

    /// It may ask for the entries above the result. Nil if that is below `oldest`, where the leader's log starts.
    func needsAbove(oldest: LogIndex) -> LogIndex? {
        // One that requested a snapshot may still go on with the log instead.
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

    /// Takes note that the follower's log is durable and equal up to `index`.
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

    /// The follower's log is not known to be equal from `index` on, whatever it acknowledged before.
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

    /// Whether the quorum-read round is a new one.
    mutating func acknowledged(round: UInt64) -> Bool {
        guard acknowledgedRound < round else { return false }
        acknowledgedRound = round
        return true
    }

    /// Accepted a heartbeat, and holds the log up to `match`. `last`: the end of the leader's.
    mutating func heard(match: LogIndex, last: LogIndex, interval: Nanoseconds, now: Instant) {
        matched(match, now: now)
        stalledSince = self.match < last ? stalledSince ?? now : nil
        // One that was restarted says less than before, and commits nothing until an append shows that its log agrees.
        let isWaiting = next <= last || !inFlight.isEmpty || match < self.match
        if state == .replicate, isWaiting, now - activeAt > interval * 4 {
            // Messages were lost, or the follower's disk is slow: the answer to a probe will tell.
            probe(from: self.match.next())
        }
        // An unanswered probe was probably lost.
        if now - activeAt >= interval { isProbing = false }
    }

    /// Accepted an append, and holds `log` up to `index`.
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

    /// Refused an append, and agrees with `log` at `hint` at the furthest. Whether to ask it again at once.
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
        // Late: no faster than heartbeats.
        isProbing = true
        activeAt = now
        return false
    }

    /// What was on its way to it is lost.
    mutating func unreachable() {
        if state == .replicate { probe(from: match.next()) }
    }

    mutating func snapshotAdvanced(to index: LogIndex) {
        if state == .snapshot { keptFrom = index }
    }

    /// The end of a snapshot's way to it; `index` is nil when it did not arrive.
    mutating func snapshotSent(upTo index: LogIndex?, last: LogIndex) {
        guard state == .snapshot else { return }
        probe(from: min(index ?? match, last).next())
        // The next heartbeat's answer starts the probe, so that failures do not spin.
        isProbing = true
        activeAt = .origin
    }

    /// A snapshot is durable in its engine.
    mutating func installed(_ index: LogIndex, now: Instant) {
        matched(index, now: now)
        if state != .replicate { replicate() }
    }

    /// The leader's log is to be compacted up to `index`.
    mutating func endKeeping(ifHolding index: LogIndex) {
        if state != .snapshot, match >= index { keptFrom = nil }
    }

    /// `position`: the snapshot is not older.
    mutating func awaitSnapshot(of position: LogIndex) {
        state = .snapshot
        keptFrom = position
        isProbing = false
        inFlight.removeAll(keepingCapacity: true)
    }
}
