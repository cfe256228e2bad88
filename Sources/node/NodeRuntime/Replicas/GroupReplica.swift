// One replica as the node runs it: the replication core, its store and the requests that wait.

import EventLoop
import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import WireProtocol

/// Feeds events to the core and carries out its effects. Owned by the node's event loop.
///
/// Order of a turn: requests collect in `requests`; `propose` gives the writes to the core as entries;
/// committed entries collect in `backlog`; `applyCommitted` writes them to the engine in one batch
/// and answers the waiters.
final class GroupReplica: HostedReplica {
    /// Before then `tick` has nothing to do. First, beside the reference count: to pass a replica over takes one line
    /// of the processor's cache.
    @exclusivity(unchecked) private(set) var restsUntil = Instant.origin {
        didSet { if restsUntil < oldValue { node.expectWork(at: restsUntil) } }
    }
    let group: GroupID
    let id: ReplicaID
    let disk: Disk
    /// Which lives as long as the process. Not `unowned`: that is counted at each use.
    let node: NodeServer
    let context: NodeContext
    let store: ReplicaStore
    var core: Replica
    var effects = Effects()

    /// A follower applies when it has so many bytes of entries, with a heartbeat, or with the node's next tick: one
    /// batch costs much less than many.
    static let followerBatchBytes = 16 << 10
    static let knownNodesMax = 256
    /// How long a replica that stopped to lead keeps the requests that it logged: the next leader
    /// commits them, or replaces them, within some round trips. Well below the routers' deadline.
    static let orphansKept = Nanoseconds.seconds(1)
    /// The response to the requests in an entry that this leader may not see committed.
    static let leadershipLost = DatabaseError(
        .unknownOutcome, "the leader changed before the request completed")

    static func outcomeUnknown(_ error: DatabaseError) -> DatabaseError {
        DatabaseError(
            .unknownOutcome, "the replica stopped before the request completed: \(error.message)")
    }

    // Leader: requests on their way through the log.
    var clock: SequencerClock
    @exclusivity(unchecked) var requests = RequestQueue()
    @exclusivity(unchecked) var settledWrites: SettledWrites
    var answersForAll = PendingFullAcks()
    /// Until then what was logged may still be answered although another replica leads.
    var orphansUntil = Instant.distantFuture

    @exclusivity(unchecked) var backlog = Backlog()
    @exclusivity(unchecked) var isDirty = false
    /// Why nothing happens here any more: the disk, an unknown entry, or the end of the node
    /// or of the replica.
    @exclusivity(unchecked) private(set) var failure: DatabaseError?
    var isFailed: Bool { if case .some = failure { true } else { false } }
    /// The highest sequencer that applied entries were logged with; `.zero` after a start and a snapshot, until there is one.
    var mark = Sequencer.zero

    /// What leaders have said to be committed since then.
    private(set) var committedElsewhere = LogIndex.none
    /// The last term in which routers were told that this replica leads.
    private var announcedTerm = Term.none
    /// Nodes of replicas that spoke to this one and may not be in its membership yet.
    @exclusivity(unchecked) private var knownNodes: [Member] = []
    /// These two stay nil unless the cluster is at format version 5 or below.
    var pushedSnapshots: PushedSnapshots?
    var chunkedCopy: ChunkedCopy?
    /// Lists that met a record which is over by this leader's clock: they wait until the log says so.
    var listsToRepeat: [(operation: Bytes, waiter: Waiter)] = []
    var conversions = PendingConversions()
    /// Shards that this leader is taking over from other groups.
    @exclusivity(unchecked) var copies = ShardCopies()
    let importProgress: ImportProgress
    private(set) lazy var shardTransfers: ShardTransfers = ShardTransfers(
        self,
        ImportServices(
            context: context, replicas: node.replicas, transfers: node.transfers,
            archiveReads: node.archiveReads, snapshots: snapshots, progress: importProgress,
            importsOnDisk: { [unowned self] in sameDisk.reduce(0) { $0 + $1.shardTransfers.count } }
        ))
    private(set) lazy var programs = ProgramQueue(self)
    private(set) lazy var snapshots: SnapshotTransfers = SnapshotTransfers(
        self, context, transfers: node.transfers, sizes: node.maintenance.sizes,
        otherClaims: { [unowned self] in
            sameDisk.filter { $0 !== self }.map(\.snapshots.space.claimedBytes)
        })
    private(set) lazy var handovers: Handovers = Handovers(self, context, snapshots: snapshots) {
        [replicas = node.replicas] in replicas[$0]?.handovers
    }
    let counter: RequestCounter
    /// Who waits for a change of membership, by the token given to the core.
    var membershipWaiters: [UInt64: Waiter] = [:]
    /// Until then a leader is not answered whose entries were unwanted.
    private var silentUntil = Instant.origin
    private var nextMembershipToken: UInt64 = 1

    init(
        node: NodeServer, disk: Disk, store: ReplicaStore, restored: RestoredState, seed: UInt64,
        now: Instant
    ) {
        self.node = node
        context = node.context
        importProgress = ImportProgress(node.context)
        self.disk = disk
        self.store = store
        group = store.group
        id = store.replica
        counter = RequestCounter(of: store, costs: node.costs)
        settledWrites = SettledWrites(isWhole: store.state.applied == LogPosition())
        clock = SequencerClock(node: node.context.cluster.node)
        clock.observe(store.state.floor)
        core = Replica(
            group: group, id: id, tuning: node.context.limits.tuning, restored: restored,
            seed: seed, now: now)
    }

    var isLeader: Bool { core.role == .leader }
    private var sameDisk: [GroupReplica] { node.replicas.elements.filter { $0.disk === disk } }

    /// Its log is up to date, but it needs a snapshot nevertheless.
    var needsResync: Bool { store.isSuspect || handovers.isStranded }

    /// A request waits for an entry in the log.
    var hasLoggedRequests: Bool { requests.hasLogged }

    /// A request may wait for what is committed to be applied here. Other replicas let it wait on purpose.
    var isAwaited: Bool { isLeader || hasLoggedRequests }

    // MARK: Events

    /// The node has added the replica to its registry.
    func didRegister() { node.expectWork(at: restsUntil) }

    func wake() { restsUntil = .origin }

    func step(_ event: Event) { step(event, at: context.now) }

    func step(_ event: Event, at now: Instant) {
        guard !isFailed else { return }
        core.step(event, now: now, into: &effects)
        node.observer?.didStep(self)
        performEffects()
        if !answersForAll.isEmpty { respondForAll() }
        if restsUntil != .origin { restsUntil = nextWork }
    }

    func tick(_ now: Instant) {
        if core.deadline <= now { step(.tick) }
        if backlog.isDue { markDirty() }
        if orphansUntil <= now, !isFetching { failOrphans() }
        if isLeader { tickCopies(now) }
        pushedSnapshots?.resume()
        restsUntil = nextWork
    }

    /// Imports begin when an entry is applied, so while the backlog keeps it awake.
    private var nextWork: Instant {
        guard !isFailed else { return .distantFuture }
        let isBusy =
            !backlog.entries.isEmpty || pushedSnapshots?.store != nil
            || isLeader && !(store.imports.isEmpty && copies.isIdle && chunkedCopy?.isIdle != false)
        return isBusy ? .origin : min(core.deadline, orphansUntil)
    }

    /// Changes who belongs to the group; the waiter hears how that ended, unless this replica stops to
    /// lead before that.
    func changeMembership(_ change: MembershipChange, _ waiter: Waiter) {
        let token = nextMembershipToken
        nextMembershipToken += 1
        membershipWaiters[token] = waiter
        step(.changeMembership(change, token: token))
    }

    func didPersist(_ ticket: PersistTicket) {
        step(.persisted(ticket))
        if requests.hasAlone { respondAlone() }
    }

    func receive(_ message: Message, from: ReplicaID, node sender: NodeID) {
        guard isPlausible(message.term), isHeard(from, at: sender) else { return }
        if isInstallingSnapshot, snapshots.space.isDroppingRecords { return }
        if isFailed, case .heartbeat(_, let commit, _, _, _, _) = message {
            committedElsewhere = max(committedElsewhere, commit)
        }
        guard !isUnwanted(message) else { return }
        guard let message = admit(message, from: from) else { return }
        step(.message(from: from, message))
        // It proves how old the state is, for stale reads, once that is applied.
        if case .heartbeat = message, backlog.isDue { markDirty() }
        // A replacement waits for the follower's new position.
        if case .snapshotInstalled = message { context.reportSoon() }
    }

    /// Returns the part of a message that the core may see now.
    private func admit(_ message: Message, from leader: ReplicaID) -> Message? {
        guard case .append(let term, _, _, _) = message else { return message }
        // An accepted append would make the leader end the snapshot.
        if needsResync, snapshots.orderedIn == term { return nil }
        return shardTransfers.admit(message, from: leader, term: core.term, last: core.lastPosition)
    }

    /// Whether an append is as good as lost, because too much waits for the engine, or its records would take the room
    /// without which nothing can be deleted here.
    ///
    /// A leader asks again at once whether its entries are welcome now, with all that it may send, so it
    /// gets no answer to that for a while.
    private func isUnwanted(_ message: Message) -> Bool {
        guard case .append(_, _, let entries, let commit) = message else { return false }
        let isBehind = backlog.byteCount > context.limits.backlogBytesMax
        let lacksSpace =
            disk.isSpent
            && !(holdsDroppedTable && disk.space.canReachDrop(through: entries, commit: commit))
        guard isBehind || lacksSpace else { return false }
        if context.now < silentUntil { return true }
        // A new leader's first entry and changes of members are always welcome.
        guard entries.contains(where: { isBehind ? $0.kind == .command : $0.addsRecords })
        else { return false }
        silentUntil = context.now + .seconds(disk.isSpent ? 10 : 1)
        return true
    }

    /// The controller has dropped a table, or is dropping it, and this replica has yet to apply that.
    var holdsDroppedTable: Bool {
        guard context.cluster.map.revision != .none, !isFailed else { return false }
        return store.state.shards.elements.contains {
            context.cluster.map.tables[$0.shard.table]?.state ?? .dropping == .dropping
        }
    }

    /// Whether elections can have led from the own term to this one. A broken sender could otherwise
    /// use up all terms there are.
    func isPlausible(_ term: Term) -> Bool {
        term <= core.term || term.rawValue - core.term.rawValue < 1 << 32
    }

    /// Notes where a replica speaks from, for answers to it. False: it lives elsewhere, and no other node speaks or votes
    /// for it.
    func isHeard(_ replica: ReplicaID, at sender: NodeID) -> Bool {
        if let home = core.node(of: replica), home != sender { return false }
        let speaker = Member(replica: replica, node: sender)
        guard !knownNodes.contains(speaker) else { return true }
        // Most are long gone by then, and the others speak again.
        let isFull = knownNodes.count >= Self.knownNodesMax
        knownNodes.removeAll { isFull || $0.replica == replica }
        knownNodes.append(speaker)
        return true
    }

    /// The disk is gone: nothing more is promised or answered from it. What was proposed may have
    /// reached the followers, so it must not be answered as if it could be repeated.
    func fail(_ error: DatabaseError) {
        end(DatabaseError(.unavailable, "the disk of group \(group) failed: \(error.message)"))
    }

    /// Stops the replica for good, and fails its waiting requests with `error`.
    func end(_ error: DatabaseError) {
        failure = error
        failWaiters(Self.outcomeUnknown(error))
        backlog.removeAll()
        refuseLists()
        abandonCopies()
        pushedSnapshots?.end()
        wake()
        snapshots.end()
    }

    /// Its group is another one now. Nothing waits for the end of its log, which may go when the disk's grows long:
    /// what was answered is in the engine of the former leader.
    func setAside() {
        committedElsewhere = core.lastPosition.index
        end(
            DatabaseError(
                .unavailable,
                "this replica is obsolete: it is no longer a member of group \(group)"
            ))
    }

    /// Nil once the replica has ended.
    func endpoint(_ kind: TransferKind) -> (any TransferEndpoint)? {
        guard !isFailed else { return nil }
        switch kind {
        case .shard: return shardTransfers
        case .replica: return snapshots
        }
    }

    func nodeOf(_ replica: ReplicaID) -> NodeID? {
        core.node(of: replica) ?? knownNodes.first { $0.replica == replica }?.node
    }

    // MARK: Effects

    private func performEffects() {
        for persist in effects.persists { disk.stage(self, persist) }
        for (to, message) in effects.messages {
            if let target = nodeOf(to) {
                context.peers.send(message, group: group, from: id, to: to, node: target)
            }
        }
        if !effects.committed.isEmpty {
            backlog.append(effects.committed, at: context.now)
            if isAwaited || backlog.byteCount >= Self.followerBatchBytes {
                markDirty()
            }
        }
        if let proposed = effects.proposed {
            precondition(proposed.count == requests.unlogged.count)
            requests.didLog(
                from: LogPosition(index: proposed.first, term: proposed.term), at: context.now)
        }
        guard effects.hasOutcomes else { return effects.removeAll() }
        if !effects.spills.isEmpty { disk.spills.perform(effects.spills, of: self) }
        let refusedProposals = effects.proposalsRefused
        let ready = effects.readsReady
        let refused = effects.readsRefused
        let snapshots = effects.snapshotsNeeded
        let roleChanged = effects.roleChanged
        for reason in effects.leadershipChanges { context.metrics.countLeaderChange(reason) }
        let membershipOutcomes = effects.membershipOutcomes
        effects.removeAll()

        if refusedProposals { refusePending() }
        for (token, _) in ready {
            node.responder.majorityConfirmed(UInt32(truncatingIfNeeded: token))
        }
        for (token, _) in refused {
            let waiter = node.responder.unconfirmed.refuse(UInt32(truncatingIfNeeded: token))
            if let waiter { respondNotLeader(waiter) }
        }
        for (token, error) in membershipOutcomes {
            guard let waiter = membershipWaiters.removeValue(forKey: token) else { continue }
            node.controllers.finish(waiter, error: error)
        }
        for replica in snapshots { startSnapshot(to: replica) }
        if roleChanged { didChangeRole() }
    }

    private func didChangeRole() {
        if !isLeader {
            refusePending()
            if requests.hasLogged { orphansUntil = context.now + Self.orphansKept }
            refuseLists()
            abandonCopies()
            pushedSnapshots?.cancelSenders()
        } else {
            orphansUntil = .distantFuture
            clock.observe(store.state.floor)
        }
        context.reportSoon()
    }

    /// Tells routers and controllers once per term that this replica leads and serves.
    func announceLeadership() {
        guard isLeader, isRaftGroup, core.canPropose, announcedTerm != core.term else { return }
        announcedTerm = core.term
        node.announce(self)
    }

    func markDirty() {
        guard !isDirty else { return }
        isDirty = true
        node.dirty.append(self)
    }

}
