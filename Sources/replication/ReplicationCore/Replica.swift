// One replica of one group: the Raft state machine (Ongaro 2014), with elections nominated by a
// controller, leader leases carried by heartbeats, pipelined append, and the disk as a peer that
// answers. docs/internals/replication.md lists the departures from the paper and why they are safe.

import KVBase

/// The Raft state machine of one replica. Events enter through `step`, and leave as `Effects`. It
/// is deterministic: time is an argument that never decreases, and randomness is seeded.
public struct Replica: Sendable {
    public enum Role: UInt8, Sendable {
        case follower = 0
        case preCandidate = 1
        case candidate = 2
        case leader = 3
        /// The replica receives the log, but is not a voter and never campaigns.
        case learner = 4
    }

    public let group: GroupID
    public let id: ReplicaID
    public let tuning: Tuning
    /// The replica's part of its node's memory for compactable entries, in bytes. It caps `Tuning.retainedBytesMax` and
    /// `Tuning.restoreBytesMax`.
    public var retentionShare = Int.max
    /// Whether this replica puts its idle group to sleep while it leads. The runtime must then send `Event.silent`.
    public var maySleep = false
    public internal(set) var isAsleep = false
    /// When an event last showed that the group is in use.
    var usedAt: Instant
    public internal(set) var role: Role = .learner
    /// The leader of `term`; `.none` when unknown.
    public internal(set) var leader: ReplicaID = .none
    /// The commit index. It never exceeds the part of the log known to equal the leader's.
    public internal(set) var commit: LogIndex
    /// The last applied index. Invariant: `compacted <= applied <= delivered <= commit`.
    public internal(set) var applied: LogIndex

    @usableFromInline var hardState: HardState
    @usableFromInline var log: EntryLog
    @usableFromInline var memberships: MembershipHistory
    /// The last index that was handed to the state machine to apply.
    var delivered: LogIndex
    var stateAge: StateAge
    var jitter: SeededRandom
    var durability: Durability
    public internal(set) var retention = Retention()
    /// The last position of a log that this replica lost, or nil; see `RestoredState.owed`.
    public internal(set) var owed: LogPosition?
    /// The replica stays out of elections until this time, unless `Event.witnessed` arrives first.
    var witnessDue = Instant.origin
    /// When the replica learned that its disk was rolled back; nil if it was not, or has caught up since.
    var rolledBackAt: Instant?
    /// The commit index that an earlier process had reached, as far as that is known.
    var formerCommit = LogIndex.none

    // Follower: promises and timers.
    /// The index up to which this replica's log is known to match the current leader's log.
    var matched: LogIndex
    /// Until this time, the replica votes only for `promisedTo`; see `Lease`.
    var promiseUntil: Instant
    /// The time until which a leader may rely on this replica's promise not to vote. It is earlier than `promiseUntil`
    /// if heartbeats asked for brief leases. If the connection to the leader breaks, `promiseUntil` is lowered to this
    /// time.
    var boundUntil: Instant
    var promisedTo: ReplicaID = .none
    /// When the replica starts a pre-vote by itself, unless it hears from a leader or a controller first.
    var fallbackDeadline: Instant
    /// A nomination by the controller that waits until this replica's own lease promise has
    /// expired.
    var nomination: (term: Term, until: Instant)?

    // Candidate.
    var ballots: [Ballot] = []
    var electionDeadline: Instant = .distantFuture
    /// Why the replica campaigns. If the reason is `.transfer`, its vote requests say that the former leader has
    /// released its lease.
    var candidacy = LeadershipReason.silence

    /// The leader's state, which is set exactly while `role` is `.leader`.
    var leadership: Leadership?
    /// The index that was durable on all voters when this replica last stopped leading.
    public internal(set) var lastStoredByAll = LogIndex.none
    public private(set) var leaseState = LeaderLeaseState.none
    /// When `tick` is needed next; `distantFuture` for a replica that only responds to messages.
    public private(set) var deadline = Instant.distantFuture

    /// Starts a replica from its recovered state, which the caller must first have checked with `Restart`.
    public init(
        group: GroupID, id: ReplicaID, tuning: Tuning, restored: RestoredState, seed: UInt64,
        now: Instant
    ) {
        self.group = group
        self.id = id
        self.tuning = tuning
        hardState = restored.hardState
        owed = restored.owed
        log = EntryLog(compacted: restored.compacted)
        for entry in restored.entries { log.append(entry) }
        let applied = restored.applied
        // The log starts over where the engine stands when the two do not meet (`Restart`).
        let needsReset = log.term(at: applied.index) != applied.term
        if needsReset { log.reset(to: applied) }
        commit = applied.index
        self.applied = applied.index
        delivered = applied.index
        matched = applied.index
        memberships = MembershipHistory(index: applied.index, membership: restored.membership)
        durability = Durability(term: restored.hardState.term, index: log.lastIndex)
        if needsReset { durability.reset(to: applied) }
        jitter = SeededRandom(seed: seed)
        stateAge = StateAge(seed: seed, now: now)
        // The promises given before a restart are forgotten; assume the latest possible one.
        promiseUntil =
            restored.hardState.term > .none ? now + tuning.leaseDuration : .origin
        boundUntil = promiseUntil
        (fallbackDeadline, usedAt) = (now, now)
        if applied.index < log.lastIndex {
            for entry in log.slice(from: applied.index.next(), through: log.lastIndex)
            where entry.kind == .membership {
                guard let membership = try? Membership.decode(entry.payload) else {
                    preconditionFailure(
                        "corrupt log: cannot decode membership entry \(entry.index)")
                }
                memberships.append(index: entry.index, membership: membership)
            }
        }
        role = isElectable ? .follower : .learner
        resetFallback(now)
        deadline = nextDeadline
    }

    @inlinable public var term: Term { hardState.term }
    @inlinable public var canPropose: Bool { leaseState.canPropose }
    @inlinable public var canRead: Bool { leaseState.canRead }
    @inlinable public func holdsLease(at now: Instant) -> Bool {
        leaseState.holdsLease(at: now)
    }
    @inlinable public var lastPosition: LogPosition { log.last }
    /// The position of the last entry that was compacted out of memory.
    public var compacted: LogPosition { log.compacted }
    /// The index after which entries are still available to send to followers, from memory or from spill files.
    public var logStart: LogIndex { retention.spilled.start(with: log) }
    /// The membership in effect, which is the latest one in the log, committed or not.
    public var membership: Membership { memberships.current }
    /// The total payload size of the entries held in memory.
    public var retainedBytes: Int { log.payloadBytes }

    /// Looks up a member's node without copying the membership, since each message needs it.
    @inlinable public func node(of replica: ReplicaID) -> NodeID? { memberships.node(of: replica) }

    /// The membership in force at an applied index that is not compacted.
    public func membership(at index: LogIndex) -> Membership { memberships.membership(at: index) }

    /// Whether a snapshot at `position` is ahead of the entries already handed to the state machine. The runtime checks
    /// this right before a received snapshot replaces the engine's state, and drops the snapshot if it is not.
    public func needsSnapshot(at position: LogPosition) -> Bool { position.index > delivered }

    /// Handles one event, and appends to `effects`, which the runtime must drain before the next
    /// `propose`. Precondition: `now` never decreases.
    public mutating func step(_ event: Event, now: Instant, into effects: inout Effects) {
        stir(for: event, now: now, into: &effects)
        switch event {
        case .message(let from, let message):
            guard from != id, !ignores(message, from: from, now: now) else { break }
            receive(message, from: from, now: now, into: &effects)
        case .tick:
            tick(now: now, into: &effects)
        case .persisted(let ticket):
            persisted(ticket, now: now, into: &effects)
        case .propose(let payloads):
            propose(payloads, now: now, into: &effects)
        case .changeMembership(let change, let token):
            changeMembership(change, token: token, now: now, into: &effects)
        case .nominate(let term):
            nominate(term, now: now, into: &effects)
        case .transferLeadership(let target):
            startTransfer(to: target, now: now, into: &effects)
        case .reform(let voters, let term):
            reform(voters, term: term, now: now, into: &effects)
        case .restarted:
            awaitWitnesses(now: now)
        case .witnessed:
            witnessDue = .origin
        case .rolledBack:
            didRollBack(now: now, into: &effects)
        case .wasCommitted(let position):
            if log.term(at: position.index) == position.term { formerCommit = position.index }
        case .stepDown:
            guard role == .leader else { break }
            becomeFollower(
                term: term, leader: .none, because: .unfit, now: now, into: &effects)
        case .read(let token):
            read(token: token, now: now, into: &effects)
        case .applied(let index):
            applied = max(applied, min(index, delivered))
            stateAge.didApply(applied)
            if leadership?.transfer != nil, leadership?.lease.isForfeited == false {
                maybeCompleteTransfer(now: now, into: &effects)
            }
        case .compact(let index):
            compact(upTo: index, now: now, into: &effects)
        case .snapshotInstalled(let position, let membership, let from):
            installSnapshot(
                position: position, membership: membership, from: from, now: now, into: &effects)
        case .unreachable(let replica):
            unreachable(replica, now: now)
        case .wake, .silent: break
        case .snapshotAdvanced(let replica, let index):
            guard let slot = leadership?.position(of: replica) else { break }
            leadership?.followers[slot].snapshotAdvanced(to: index)
        case .snapshotSent(let replica, let position, let succeeded):
            snapshotSent(to: replica, position: position, succeeded: succeeded)
        case .snapshotRequested(let replica):
            guard let slot = leadership?.position(of: replica) else { break }
            leadership?.requireSnapshot(for: slot, applied: applied, into: &effects)
        case .recordsDropped(let membership):
            dropLog(keeping: membership, now: now, into: &effects)
        case .spill(let event):
            handle(event, now: now, into: &effects)
        }
        if let since = rolledBackAt, stateAge.provenAt > since { rolledBackAt = nil }
        updateRole(now: now, into: &effects)
        flush(into: &effects)
        deadline = nextDeadline
        leaseState = LeaderLeaseState(
            canPropose: isSettled && acceptsProposals, canRead: acceptsReads,
            lease: isSettled ? leadership?.lease : nil, tuning: tuning,
            provenAt: stateAge.provenAt)
    }

    /// Whether a request comes from outside a group that has a working leader. After an unsafe recovery, the excluded
    /// replicas may be a majority of the former members. A refusal would tell them the new term, and they would elect a
    /// leader above it. A leader that this replica does not know yet is heard once the former one has gone silent.
    private func ignores(_ message: Message, from: ReplicaID, now: Instant) -> Bool {
        switch message {
        case .voteRequest, .append, .heartbeat:
            from != leader && !membership.contains(from) && membership.isVoter(id)
                && (role == .leader || leader != .none && now < promiseUntil)
        default: false
        }
    }

    private mutating func receive(
        _ message: Message, from: ReplicaID, now: Instant, into effects: inout Effects
    ) {
        switch message {
        case .voteRequest(let term, let last, let isPreVote, let leaseReleased):
            let request = VoteRequest(
                term: term, last: last, isPreVote: isPreVote, leaseReleased: leaseReleased)
            receive(request, from: from, now: now, into: &effects)
        case .voteResponse(let term, let isPreVote, let granted, let retryAfter):
            let response = VoteResponse(
                term: term, isPreVote: isPreVote, granted: granted, retryAfter: retryAfter)
            receive(response, from: from, now: now, into: &effects)
        case .append(let term, let previous, let entries, let commit):
            receiveAppend(
                term: term, previous: previous, entries: entries, leaderCommit: commit, from: from,
                now: now, into: &effects)
        case .appendResponse(let term, let accepted, let match, let hint):
            receiveAppendResponse(
                term: term, accepted: accepted, match: match, hint: hint, from: from, now: now,
                into: &effects)
        case .heartbeat(let term, let commit, let sentAt, let round, let heard, let isBrief):
            receiveHeartbeat(
                term: term, leaderCommit: commit, sentAt: sentAt, round: round, heard: heard,
                isBrief: isBrief, from: from, now: now, into: &effects)
        case .heartbeatResponse(
            let term, let accepted, let sentAt, let round, let match, let stamp):
            receiveHeartbeatResponse(
                term: term, accepted: accepted, sentAt: sentAt, round: round, match: match,
                stamp: stamp, from: from, now: now, into: &effects)
        case .timeoutNow(let term):
            receiveTimeoutNow(term: term, from: from, now: now, into: &effects)
        case .snapshotInstalled(let term, let position):
            receiveSnapshotInstalled(
                term: term, position: position, from: from, now: now, into: &effects)
        case .retain(let term, let floor):
            if term == hardState.term, from == leader { retention.setFloor(floor, into: &effects) }
        case .sleep(let term): receiveSleep(term: term, from: from, now: now, into: &effects)
        case .wake: break
        }
    }

    private mutating func tick(now: Instant, into effects: inout Effects) {
        switch role {
        case .leader: tickLeader(now: now, into: &effects)
        case .candidate, .preCandidate: tickCandidate(now: now, into: &effects)
        case .follower: tickFollower(now: now, into: &effects)
        case .learner: break
        }
    }

    private var nextDeadline: Instant {
        switch role {
        case .leader:
            return leadership?.deadline ?? .distantFuture
        case .candidate, .preCandidate:
            let retry = ballots.reduce(Instant.distantFuture) {
                $1.state == .open ? min($0, $1.requestAt) : $0
            }
            return min(electionDeadline, retry, nominationDue)
        case .follower:
            return min(max(fallbackDeadline, promiseUntil), nominationDue)
        case .learner:
            return .distantFuture
        }
    }

    private var nominationDue: Instant { nomination == nil ? .distantFuture : promiseUntil }

    // MARK: Becoming a follower

    /// Becomes a follower in `term`, or a learner if this replica may not stand for election. `term` must not be lower
    /// than the current term, and `leader` is `.none` if unknown. If this ends a leadership, `reason` is passed to
    /// `abandonLeadership`.
    mutating func becomeFollower(
        term: Term, leader: ReplicaID, because reason: LeadershipReason? = nil, now: Instant,
        into effects: inout Effects
    ) {
        isAsleep = false
        let wasActive = role != .follower && role != .learner
        abandonLeadership(because: reason, into: &effects)
        if term > hardState.term {
            hardState = HardState(term: term, vote: .none)
            durability.hardStateChanged = true
            matched = commit
            effects.roleChanged = true
        }
        if wasActive {
            ballots.removeAll(keepingCapacity: true)
            resetFallback(now)
        }
        let newRole: Role = isElectable ? .follower : .learner
        if newRole != role || leader != self.leader { effects.roleChanged = true }
        role = newRole
        self.leader = leader
        if let pending = nomination, pending.term <= hardState.term { nomination = nil }
    }

    /// Whether this replica may stand for election: it is a voter, and has lost no entries.
    var isElectable: Bool {
        memberships.isVoter(id, sinceCommit: commit) && !hasLostEntries && !abstains
    }

    /// Switches between follower and learner after memberships changed or were committed.
    mutating func updateRole(now: Instant, into effects: inout Effects) {
        guard role == .follower || role == .learner, isElectable == (role == .learner) else {
            return
        }
        role = role == .learner ? .follower : .learner
        effects.roleChanged = true
        resetFallback(now)
    }

    mutating func resetFallback(_ now: Instant) {
        let base = tuning.fallbackElectionTimeout
        fallbackDeadline = now + base + Nanoseconds(jitter.below(max(1, base.count)))
    }

    private mutating func unreachable(_ replica: ReplicaID, now: Instant) {
        if role == .leader {
            guard let index = leadership?.position(of: replica) else { return }
            leadership?.followers[index].unreachable()
        } else if replica == leader {
            promiseUntil = boundUntil
            // A pre-vote guards the earlier election; the controller usually still comes first.
            let base = tuning.fallbackElectionTimeout.count
            let earlier = now + tuning.leaseDuration + Nanoseconds(jitter.below(max(1, base)))
            fallbackDeadline = min(fallbackDeadline, max(earlier, witnessDue))
        }
    }
}
