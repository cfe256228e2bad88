// Reads, which a round of heartbeats to a majority confirms (Ongaro 2014, section 6.4). They depend on no clock.

import KVBase

/// Reads that wait for a majority to confirm the leadership by answering a round of heartbeats. One round is in flight
/// at a time; reads that arrive meanwhile share the next one.
///
/// Invariants: a read's round is sent after the read arrived. A read is released as soon as an entry appended
/// after it commits, because that write must not be acknowledged before the read, which would see the write if it had
/// to be repeated.
struct QuorumReads: Sendable {
    /// A waiting read. `index` is the commit index when it arrived, and `last` the end of the log
    /// then.
    private typealias Read = (token: UInt64, round: UInt64, index: LogIndex, last: LogIndex)

    private var pending: [Read] = []
    /// The newest round that was sent with heartbeats, and the newest that a majority has answered.
    private(set) var sent: UInt64 = 0
    private(set) var confirmed: UInt64 = 0

    var count: Int { pending.count }
    /// The end of the log when the oldest waiting read arrived.
    var oldestLogEnd: LogIndex? { pending.first?.last }
    var isInFlight: Bool { confirmed < sent }
    /// Whether a heartbeat round should start now: reads are waiting for a round that has not been sent, and no round
    /// is in flight.
    var needsRound: Bool { !isInFlight && (pending.last?.round ?? 0) > sent }

    mutating func add(token: UInt64, index: LogIndex, last: LogIndex) {
        pending.append((token, sent + 1, index, last))
    }

    /// Returns the round number for the heartbeats that are sent now. It starts a new round only if reads are waiting
    /// for one.
    mutating func startRound() -> UInt64 {
        if (pending.last?.round ?? 0) > sent { sent += 1 }
        return sent
    }

    mutating func confirm(round: UInt64, into effects: inout Effects) {
        confirmed = max(confirmed, min(round, sent))
        release(into: &effects) { [confirmed] in $0.round <= confirmed }
    }

    /// Releases the reads that arrived before the committed entry at `commit` was appended. Its commit proves that a
    /// majority followed this leader after they arrived.
    mutating func confirm(commit: LogIndex, into effects: inout Effects) {
        release(into: &effects) { $0.last < commit }
    }

    private mutating func release(into effects: inout Effects, while isConfirmed: (Read) -> Bool) {
        var count = 0
        while count < pending.count, isConfirmed(pending[count]) {
            effects.readsReady.append((pending[count].token, pending[count].index))
            count += 1
        }
        pending.removeFirst(count)
    }

    mutating func refuseAll(into effects: inout Effects) {
        for read in pending { effects.readsRefused.append((read.token, .notLeader)) }
        pending.removeAll()
    }
}

extension Leadership {
    /// Sends an additional heartbeat, which starts the next round. It leaves the schedule of the regular heartbeats
    /// alone, since periodic work depends on it.
    ///
    /// Only the voters that confirmed the last round get it. If one of them fails or slows down, the next regular
    /// heartbeat takes the round to the others.
    mutating func sendReadRound(
        commit: LogIndex, to membership: Membership, tuning: Tuning, now: Instant,
        into effects: inout Effects
    ) {
        let heartbeat = Message.heartbeat(
            term: term, commit: commit, sentAt: now, round: reads.startRound(),
            isBrief: lease.ask(at: now, tuning))
        for follower in followers
        where follower.isPrompt && membership.isVoter(follower.member.replica) {
            effects.messages.append((follower.member.replica, heartbeat))
        }
    }

    /// Serves the reads whose round a majority has answered. A round must end even if a commit has released its reads,
    /// or the next one could not start.
    mutating func finishReads(_ membership: Membership, into effects: inout Effects) {
        guard reads.isInFlight else { return }
        let round = reached(membership, own: .max, unknown: 0) { $0.acknowledgedRound } ?? 0
        if round > reads.confirmed {
            for index in followers.indices {
                followers[index].isPrompt = followers[index].acknowledgedRound >= round
            }
        }
        reads.confirm(round: round, into: &effects)
    }
}

extension Replica {
    public var canQueueRead: Bool { (leadership?.reads.count ?? 0) < tuning.quorumReadsMax }

    /// Whether a round is in flight, so that a new read would have to wait for the next one.
    public var isConfirmingReads: Bool { leadership?.reads.isInFlight ?? false }

    /// The last entry that precedes all waiting reads, or nil if none waits. Later writes must not be acknowledged
    /// before they are committed, because a read that has to be repeated could see them.
    public var lastEntryBeforeReads: LogIndex? { leadership?.reads.oldestLogEnd }

    /// A leader that has told its successor to campaign would only make reads wait for its own end.
    var acceptsReads: Bool { isSettled && leadership?.lease.isForfeited == false }

    mutating func read(token: UInt64, now: Instant, into effects: inout Effects) {
        guard role == .leader else { return effects.readsRefused.append((token, .notLeader)) }
        guard isSettled, canQueueRead else {
            return effects.readsRefused.append((token, .notReady))
        }
        let (index, last) = (commit, log.lastIndex)
        leadership?.reads.add(token: token, index: index, last: last)
        startReadRound(now: now, into: &effects)
    }

    /// Serves the reads whose round a majority has answered, then sends the next round.
    mutating func advanceReads(now: Instant, into effects: inout Effects) {
        leadership?.finishReads(memberships.current, into: &effects)
        startReadRound(now: now, into: &effects)
    }

    private mutating func startReadRound(now: Instant, into effects: inout Effects) {
        guard leadership?.reads.needsRound ?? false else { return }
        let (commit, membership) = (answerable, memberships.current)
        leadership?.sendReadRound(
            commit: commit, to: membership, tuning: tuning, now: now, into: &effects)
        leadership?.finishReads(membership, into: &effects)
    }
}
