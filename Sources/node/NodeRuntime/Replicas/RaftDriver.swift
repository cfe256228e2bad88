import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import WireProtocol

/// Steps the Raft core of one replica, persists and sends its effects, and collects the committed entries in
/// `backlog`. The other parts of a replica read the Raft state here. Confined to the node's event loop.
final class RaftDriver {
    /// A follower applies committed entries once they total this many bytes, or else with the next heartbeat or tick:
    /// one batch costs much less than many.
    private static let followerBatchBytes = 16 << 10
    private static let knownNodesMax = 256
    /// How long a group stays awake after a request that a lease makes faster, so that even rare ones find it.
    private static let leaseDemand = Nanoseconds.seconds(600)

    let store: ReplicaStore
    let disk: Disk
    let context: NodeContext
    @exclusivity(unchecked) private(set) var core: Replica
    /// The effects that the Raft core's last step has emitted. `finishEffects` clears them.
    @exclusivity(unchecked) var effects = Effects()
    @exclusivity(unchecked) var backlog: Backlog
    private lazy var backlogClaim = NodeMemory.Claim(on: context.memory)
    /// Whether the replica is queued to propose and apply entries at the end of this event loop turn.
    @exclusivity(unchecked) var isDirty = false
    /// Why the replica has stopped for good, such as a failed disk or an unknown entry. Nil while it runs.
    @exclusivity(unchecked) var failure: DatabaseError?
    /// Whether the replica has stopped because it holds committed entries that its group lacks.
    var hasDiverged = false
    /// The highest log index known to be committed by the rest of the group since this replica stopped. It comes from
    /// leaders' heartbeats, or from `setAside`.
    var committedElsewhere = LogIndex.none

    private let responder: Responder
    private let controllers: ControllerLinks
    private let turns: TurnQueue
    private let observer: (any NodeObserver)?
    /// The last term in which this replica announced its leadership to routers.
    private var announcedTerm = Term.none
    /// The nodes of replicas that have sent messages to this one and may not be in its membership yet.
    @exclusivity(unchecked) private var knownNodes: [Member] = []
    /// The commands that wait for a membership change, by the token given to the core.
    private var membershipWaiters: [UInt64: Waiter] = [:]
    private var nextMembershipToken: UInt64 = 1
    /// After an append was dropped for lack of capacity, all appends are dropped until this time.
    private var silentUntil = Instant.origin
    /// When the replica's role last changed, which for a leader is its election.
    private(set) var leadingSince = Instant.origin
    private var leaseNeededUntil = Instant.origin
    /// The confirmation that new reads share, until it is passed to the core: at the end of the turn in which no
    /// earlier round is in flight, or before a write.
    @exclusivity(unchecked) private var openConfirmation: UInt32?

    init(
        _ store: ReplicaStore, on disk: Disk, restored: RestoredState, _ context: NodeContext,
        responder: Responder, controllers: ControllerLinks, turns: TurnQueue,
        observer: (any NodeObserver)?
    ) {
        (self.store, self.disk, self.context) = (store, disk, context)
        (self.responder, self.controllers) = (responder, controllers)
        (self.turns, self.observer) = (turns, observer)
        backlog = Backlog(recoveredThrough: restored.entries.last?.index ?? LogIndex(0))
        core = Replica(
            group: store.group, id: store.replica, tuning: context.limits.tuning,
            restored: restored, seed: context.random.next(), now: context.now)
    }

    var isLeader: Bool { core.role == .leader }
    var isFailed: Bool { if case .some = failure { true } else { false } }
    /// Whether this replica leads, runs, and may propose entries.
    var isServing: Bool { isLeader && core.canPropose && !isFailed }
    var leaderHint: LeaderHint { LeaderHint(term: core.term, node: nodeOf(core.leader) ?? .none) }

    func nodeOf(_ replica: ReplicaID) -> NodeID? {
        core.node(of: replica) ?? knownNodes.first { $0.replica == replica }?.node
    }

    /// Like `assert`, but the simulator also checks it in optimized builds.
    @inline(__always)
    func invariant(_ holds: @autoclosure () -> Bool, _ description: StaticString) {
        guard let observer else { return assert(holds(), "\(description)") }
        if !holds() { observer.didViolate(description, at: self) }
    }

    // MARK: Stepping

    /// Passes an event to the Raft core. The caller must then call `persistAndSend` and `finishEffects`.
    func step(_ event: Event, at now: Instant) {
        core.step(event, now: now, into: &effects)
        if openConfirmation != nil, !core.isConfirmingReads { markDirty() }
    }

    /// Stages the Raft core's log records on the disk, sends its messages, and adds its committed entries to `backlog`.
    /// Those entries are applied in this turn if a request may wait for them (`isAwaited`) or `followerBatchBytes` have
    /// accumulated.
    func persistAndSend(isAwaited: Bool) {
        for persist in effects.persists { disk.stage(persist, of: store.replica, in: store.group) }
        for (to, message) in effects.messages {
            guard let node = nodeOf(to) else { continue }
            context.peers.send(message, group: store.group, from: store.replica, to: to, node: node)
            if case .sleep = message { context.peers.didSleep(with: node, at: context.now) }
        }
        guard !effects.committed.isEmpty else { return }
        backlog.append(effects.committed, at: context.now)
        if isAwaited || backlog.byteCount >= Self.followerBatchBytes { markDirty() }
    }

    /// Clears `effects`, and responds to the reads and membership changes that the step has decided. `onRefusal` runs
    /// first if the core has refused a proposal. Returns the followers that need a snapshot, and whether this replica's
    /// role has changed, both for the caller to handle.
    func finishEffects(onRefusal: () -> Void) -> (snapshotsNeeded: [ReplicaID], roleChanged: Bool) {
        let (isRefused, ready, refused) = (
            effects.proposalsRefused, effects.readsReady, effects.readsRefused
        )
        let membershipOutcomes = effects.membershipOutcomes
        let remaining = (effects.snapshotsNeeded, effects.roleChanged)
        for reason in effects.leadershipChanges { context.metrics.countLeaderChange(reason) }
        effects.removeAll()

        if remaining.1 { leadingSince = context.now }
        if isRefused { onRefusal() }
        // A confirmation from a later term would prove nothing about the values that were read in this one.
        if remaining.1, let number = openConfirmation.take() { refuseReads(number) }
        for (token, _) in ready { responder.confirm(UInt32(truncatingIfNeeded: token)) }
        for (token, _) in refused { refuseReads(UInt32(truncatingIfNeeded: token)) }
        for (token, error) in membershipOutcomes {
            guard let waiter = membershipWaiters.removeValue(forKey: token) else { continue }
            controllers.finish(waiter, error: error)
        }
        return remaining
    }

    /// Returns the event that starts a membership change. `waiter` gets the outcome, unless the leadership ends first.
    func event(for change: MembershipChange, _ waiter: Waiter) -> Event {
        defer { nextMembershipToken += 1 }
        membershipWaiters[nextMembershipToken] = waiter
        return .changeMembership(change, token: nextMembershipToken)
    }

    /// Makes the core track when every voter has stored the log up to `index`.
    func awaitAllVoters(through index: LogIndex) { core.awaitAllVoters(through: index) }

    /// Sets whether the idle group may sleep, unless requests have needed its lease lately.
    func allowSleep(_ isAllowed: Bool, at now: Instant) {
        core.maySleep = isAllowed && now >= leaseNeededUntil
    }

    /// Keeps the group from falling asleep for a while, because a request has needed its lease. It does not wake it.
    func keepLease(at now: Instant) {
        (leaseNeededUntil, core.maySleep) = (now + Self.leaseDemand, false)
    }

    /// Limits the entries that later compactions keep in memory.
    func limitRetention(to bytes: Int) { core.retentionShare = bytes }

    /// Returns true once per term, as soon as this replica leads and can serve.
    func shouldAnnounceLeadership() -> Bool {
        guard isLeader, store.isRaftGroup, core.canPropose else { return false }
        return exchange(&announcedTerm, with: core.term) != core.term
    }

    /// Queues the replica to propose and apply at the end of this turn.
    func markDirty() {
        guard !isDirty else { return }
        isDirty = true
        turns.add(store.group)
    }

    /// Queues the replica for the next turn, because this one has no time left for it.
    func postpone() { turns.postpone(store.group) }

    // MARK: Reads

    /// Returns `waiter` such that its response is sent only once a majority has confirmed, after this call, that this
    /// replica leads. Precondition: `core.canRead`.
    @inline(__always)
    func confirming(_ waiter: Waiter) -> Waiter {
        guard waiter.slot >= 0 else { return waiter }
        if openConfirmation == nil {
            openConfirmation = responder.unconfirmed.open(for: store.group)
            markDirty()
        }
        var waiter = waiter
        waiter.confirmation = openConfirmation ?? 0
        return waiter
    }

    /// Returns the event that asks for the confirmation of the new reads, if there are any. It must precede the
    /// proposal of this turn's writes, so that their commit confirms the reads too.
    func takeReadEvent() -> Event? { openConfirmation.take().map { .read(token: UInt64($0)) } }

    /// Refuses all reads that wait for a confirmation, because the replica has stopped.
    func refuseAllReads() {
        openConfirmation = nil
        for number in responder.unconfirmed.pendingNumbers(of: store.group) { refuseReads(number) }
    }

    private func refuseReads(_ number: UInt32) {
        responder.refuse(number, isLeader ? LeaderHint(term: .none, node: .none) : leaderHint)
    }

    // MARK: Incoming messages

    /// Whether to pass a validated message to the Raft core; false for an append that `isUnwanted` drops. A stopped
    /// replica also records the commit index of a heartbeat.
    func accepts(_ message: Message) -> Bool {
        if isFailed, !hasDiverged, case .heartbeat(_, let commit, _, _, _, _) = message {
            committedElsewhere = max(committedElsewhere, commit)
        }
        return !isUnwanted(message)
    }

    /// Counts the backlog against the node's memory, and records whether it is full. Call it every second, since the
    /// backlog also shrinks while no entries arrive.
    func claimBacklog() {
        let fits = backlogClaim.set(to: max(0, backlog.byteCount - context.memory.queueBytes))
        backlog.isFull = !fits || backlog.byteCount > context.limits.backlogBytesMax
    }

    /// Whether an append is dropped, because too much waits for the engine, or because its records would use the disk
    /// space that deletions need. The leader would resend its whole window at once, so later appends are dropped too.
    private func isUnwanted(_ message: Message) -> Bool {
        guard case .append(_, _, let entries, let commit) = message else { return false }
        claimBacklog()
        let isBehind = backlog.isFull
        let lacksSpace =
            disk.isSpent
            && !(holdsDroppedTable && disk.space.canReachDrop(through: entries, commit: commit))
        guard isBehind || lacksSpace else { return false }
        if context.now < silentUntil { return true }
        // Other entries, such as a new leader's first one and membership changes, are accepted.
        guard entries.contains(where: { isBehind ? $0.kind == .command : $0.addsRecords })
        else { return false }
        silentUntil = context.now + .seconds(disk.isSpent ? 10 : 1)
        return true
    }

    /// Whether the store still has a shard of a table that the controller has dropped or is dropping.
    var holdsDroppedTable: Bool {
        guard context.cluster.map.revision != .none, !isFailed else { return false }
        return store.state.shards.elements.contains {
            context.cluster.map.tables[$0.shard.table]?.state ?? .dropping == .dropping
        }
    }

    /// Whether `term` is less than 2^32 above the current one. A broken sender could otherwise use up all terms.
    func isPlausible(_ term: Term) -> Bool {
        term <= core.term || term.rawValue - core.term.rawValue < 1 << 32
    }

    /// Records the node of a replica, for responses. Returns false if the membership has the replica on another node,
    /// since no node may send or vote for another's replica.
    func acceptSender(_ replica: ReplicaID, at sender: NodeID) -> Bool {
        if let node = core.node(of: replica), node != sender { return false }
        let member = Member(replica: replica, node: sender)
        guard !knownNodes.contains(member) else { return true }
        // When the list is full most of it is obsolete, and live replicas are added again by their next message.
        let isFull = knownNodes.count >= Self.knownNodesMax
        knownNodes.removeAll { isFull || $0.replica == replica }
        knownNodes.append(member)
        return true
    }

    // MARK: Refusing requests

    /// Refuses a request that was not applied, so that its router retries it here or at the leader.
    func respondNotLeader(_ waiter: Waiter) {
        if isLeader {
            responder.reply(
                waiter,
                error: DatabaseError(
                    .unavailable,
                    "group \(store.group) is temporarily unable to accept requests; try again"))
        } else {
            responder.respondNotLeader(waiter, leaderHint)
        }
    }

    /// Responds with `error`, and reports it to the disk if it is a storage fault.
    func refuse(_ waiter: Waiter, _ error: DatabaseError) {
        responder.reply(waiter, error: error)
        if error.fault != nil { disk.report(error) }
    }

    // MARK: Followers

    /// Returns the followers that have not responded to this leader for a second, although each gets 20 heartbeats a
    /// second. Returns none unless this replica leads.
    func silentFollowers(now: Instant) -> [ReplicaID] {
        guard isLeader, !core.isAsleep else { return [] }
        return core.progress.filter { follower in
            follower.silence(at: now).map { $0 > .seconds(1) } ?? true
        }.map(\.member.replica)
    }

    /// Whether the other voters can elect a leader and commit without this leader: the followers that are in the
    /// `replicate` state form a majority.
    var othersCanLead: Bool {
        let answering = core.progress.filter { $0.state == .replicate }.map(\.member.replica)
        func isMajority(of voters: [Member]) -> Bool {
            voters.count { answering.contains($0.replica) } > voters.count / 2
        }
        let membership = core.membership
        return isMajority(of: membership.voters)
            && (!membership.isJoint || isMajority(of: membership.outgoing))
    }
}
