import KVBase
import NodeCore
import ReplicationCore
import SystemdSupport

/// Creates the parts of one replica and passes events between them. Confined to the node's event loop.
///
/// In a turn, requests collect in `writes`, `propose` gives them to `raft` as entries, and `applyCommitted` has `applier`
/// write the committed ones to the engine in one batch.
final class GroupReplica: HandoverReplica, ImportingReplica {
    /// The time before which `tick` has nothing to do. It grows with almost every message, so the node's schedule
    /// hears only when it falls.
    @exclusivity(unchecked) private var restsUntil = Instant.origin {
        didSet {
            guard restsUntil < oldValue else { return }
            services.replicas.schedule.hurryTick(to: restsUntil, for: group)
            services.ticker.expectWork(at: restsUntil)
        }
    }
    /// Whether the replica sleeps with nothing left to do, so that its report does not change.
    @exclusivity(unchecked) private var isDormant = false {
        didSet {
            guard isDormant != oldValue, services.replicas[group] === self else { return }
            services.replicas.schedule.setAsleepSince(
                isDormant ? context.now : .distantFuture, for: group)
        }
    }
    let services: ReplicaServices
    let context: NodeContext
    let store: ReplicaStore
    let disk: Disk
    let raft: RaftDriver
    let writes: WritePipeline
    let records: RecordReader
    let importer: ShardImporter
    let lists: ListServer
    let programs: ProgramQueue
    let applier: LogApplier
    private(set) lazy var shardTransfers: ShardTransfers = ShardTransfers(
        self,
        ImportServices(
            context: context, replicas: services.replicas, transfers: services.transfers,
            archiveReads: services.archiveReads, snapshots: snapshots, writes: writes,
            progress: importer.progress,
            importsOnDisk: { [replicas = services.replicas, disk] in
                replicas.on(disk).reduce(0) { $0 + $1.shardTransfers.count }
            }))
    private(set) lazy var snapshots: SnapshotTransfers = SnapshotTransfers(
        self, context, transfers: services.transfers, sizes: services.maintenance.sizes,
        otherClaims: { [replicas = services.replicas, disk, store] in
            replicas.on(disk).filter { $0.store !== store }.map(\.snapshots.space.claimedBytes)
        })
    private(set) lazy var handovers: Handovers = Handovers(self, context, snapshots: snapshots) {
        [replicas = services.replicas] in replicas[$0]?.handovers
    }

    init(_ store: ReplicaStore, on disk: Disk, restored: RestoredState, _ services: ReplicaServices)
    {
        (self.services, context, self.store, self.disk) = (services, services.context, store, disk)
        let intake = services.intake
        let (responder, sessions, costs) = (intake.responder, intake.sessions, intake.costs)
        raft = RaftDriver(
            store, on: disk, restored: restored, context, responder: responder,
            controllers: services.controllers, turns: services.turns, observer: services.observer)
        writes = WritePipeline(raft, responder: responder, sessions: sessions, costs: costs)
        records = RecordReader(
            raft, writes: writes, responder: responder, sessions: sessions, costs: costs)
        importer = ShardImporter(
            raft, writes: writes, records: records, intake: intake, shardReads: services.shardReads)
        lists = ListServer(
            raft, writes: writes, records: records, importer: importer, intake: intake)
        programs = ProgramQueue(
            raft, writes: writes, importer: importer, intake: intake,
            workers: services.programWorkers)
        applier = LogApplier(raft, writes: writes, records: records, intake: intake)
        // A weak reference would slow down every use of the replica.
        records.didFindDamage = { [replicas = services.replicas] in
            guard let replica = replicas[store.group], replica.store === store else { return }
            replica.stop(because: "a record is damaged")
        }
        if !store.retained.isEmpty { watchRetainedRanges() }
    }

    /// The replica's Raft state machine. It is borrowed, because a copy would retain each of its arrays.
    var core: Replica { _read { yield raft.core } }
    var isLeader: Bool { raft.isLeader }
    var isFailed: Bool { raft.isFailed }
    var backlog: Backlog { raft.backlog }
    var mark: Sequencer { applier.mark }
    var lastQueuedEntry: LogIndex { writes.lastQueuedEntry }
    var holdsDroppedTable: Bool { raft.holdsDroppedTable }

    /// Whether the replica needs a snapshot even though its log is up to date.
    var needsResync: Bool { store.isSuspect || handovers.isStranded }

    func nodeOf(_ replica: ReplicaID) -> NodeID? { raft.nodeOf(replica) }
    func logMark(_ waiter: Waiter?) { writes.logMark(waiter) }
    func enqueue(unawaited operation: Bytes) throws(DatabaseError) {
        try writes.enqueue(unawaited: operation)
    }
    func logExpiry(of routedKey: Bytes, _ hash: UInt64, in owned: OwnedShard, recordBytes: Int)
        throws(DatabaseError)
    {
        try writes.logExpiry(of: routedKey, hash, in: owned, recordBytes: recordBytes)
    }

    /// Returns the component that handles transfers of this kind, shard copies or snapshots; nil once the replica has
    /// stopped.
    func endpoint(_ kind: TransferKind) -> (any TransferEndpoint)? {
        guard !isFailed else { return nil }
        switch kind {
        case .shard: return shardTransfers
        case .replica: return snapshots
        }
    }

    // MARK: Events

    /// Schedules the replica's first tick. Call it once the node has added the replica to its registry.
    func didRegister() { services.ticker.expectWork(at: restsUntil) }

    func step(_ event: Event) { step(event, at: context.now) }

    func step(_ event: Event, at now: Instant) {
        guard !isFailed else { return }
        raft.step(event, at: now)
        services.observer?.didStep(self)
        performEffects()
        writes.respondForAll()
        if restsUntil != .origin { restsUntil = nextWork }
        isDormant = raft.core.isAsleep && restsUntil != .origin
    }

    private func performEffects() {
        raft.persistAndSend(isAwaited: writes.isAwaited)
        if let (term, first, count) = raft.effects.proposed {
            writes.didLog(count, from: LogPosition(index: first, term: term))
        }
        guard raft.effects.hasOutcomes else { return raft.effects.removeAll() }
        if !raft.effects.spills.isEmpty { disk.spills.perform(raft.effects.spills, of: self) }
        let hasDiverged = raft.effects.hasDiverged
        let (snapshotsNeeded, roleChanged) = raft.finishEffects(onRefusal: { refusePending() })
        if hasDiverged { return stopDiverged() }
        for replica in snapshotsNeeded { snapshots.start(for: replica) }
        // Confirmed reads may have held back later writes.
        guard roleChanged else { return writes.respondAlone() }
        if isLeader {
            writes.didBecomeLeader()
        } else {
            refusePending()
            writes.didLoseLeadership()
            abandonLeaderWork()
        }
        context.reportSoon()
    }

    /// Does the work that is due, and schedules the next tick.
    func tick(_ now: Instant) {
        defer { services.replicas.schedule.setTickDue(restsUntil, for: group) }
        guard restsUntil <= now else { return }
        if raft.core.deadline <= now { step(.tick) }
        if raft.backlog.isDue { raft.markDirty() }
        if writes.orphansUntil <= now, !applier.isFetching { writes.failOrphans() }
        if isLeader {
            importer.tick(now)
            shardTransfers.poll()
        }
        restsUntil = nextWork
    }

    /// The time at which `tick` is next needed, or `.origin` for every tick. That is the case during imports, and
    /// while there is a backlog, since applying it may begin an import.
    private var nextWork: Instant {
        guard !isFailed else { return .distantFuture }
        let isBusy =
            !raft.backlog.entries.isEmpty || isLeader && !(store.imports.isEmpty && importer.isIdle)
        return isBusy ? .origin : min(raft.core.deadline, writes.orphansUntil)
    }

    func didPersist(_ ticket: PersistTicket) {
        step(.persisted(ticket))
        writes.respondAlone()
    }

    func receive(_ message: Message, from: ReplicaID, node sender: NodeID) {
        guard raft.isPlausible(message.term), raft.acceptSender(from, at: sender) else { return }
        if isInstallingSnapshot, snapshots.space.isDroppingRecords { return }
        guard raft.accepts(message), let message = admit(message, from: from) else { return }
        step(.message(from: from, message))
        if case .sleep = message { context.peers.didSleep(with: sender, at: context.now) }
        // For stale reads, a heartbeat proves the age of the state only once the backlog is applied.
        if case .heartbeat(_, _, _, _, .some, _) = message, raft.backlog.isDue { raft.markDirty() }
        // A replacement waits for the follower's new position.
        if case .snapshotInstalled = message { context.reportSoon() }
    }

    /// Returns the part of a message that the Raft core may process now, or nil if there is none. Appends are withheld
    /// while their copied records are not ingested, or while a snapshot that resynchronizes this replica is under way.
    private func admit(_ message: Message, from leader: ReplicaID) -> Message? {
        guard case .append(let term, _, _, _) = message else { return message }
        // An accepted append would make the leader end the snapshot.
        if needsResync, snapshots.orderedIn == term { return nil }
        return shardTransfers.admit(
            message, from: leader, term: raft.core.term, last: raft.core.lastPosition)
    }

    /// Passes records from a shard's former owner to the program, request or list that asked for them.
    func receive(_ response: ShardRecords) {
        if programs.receive(response) { return }
        if let page = importer.receive(response) { lists.finish(page) }
    }

    /// Evaluates the waiting programs, asks a majority to confirm the turn's reads, and proposes its queued writes to
    /// the Raft core as log entries.
    func propose() {
        defer { writes.counter.unchargedWrites.removeAll() }
        if writes.holds.hasReleased { admitReleased() }
        if !programs.log.commits.isIdle { programs.log.commits.advance() }
        guard writes.requests.hasUnlogged || programs.hasWaiting else {
            // The next round cannot start yet, so later reads may still join it.
            if !raft.core.isConfirmingReads { confirmReads() }
            return
        }
        let wallClock = writes.beginTurn()
        if programs.hasWaiting { programs.evaluate(wallClock: wallClock) }
        confirmReads()
        guard writes.requests.hasUnlogged else { return }
        guard raft.core.canPropose else { return refusePending() }
        step(.propose(writes.makePayloads(wallClock: wallClock)))
    }

    private func confirmReads() {
        if let event = raft.takeReadEvent() { step(event) }
    }

    // MARK: Stopping

    /// Stops this replica alone. The other replicas of its group and of its disk go on.
    func stop(because reason: String) {
        context.log.error(
            "replica stopped and must be replaced",
            [LogField("group", group), LogField("reason", reason)],
            event: .replicaStopped)
        end(DatabaseError(.unavailable, "the replica of group \(group) stopped: \(reason)"))
        context.reportSoon()
    }

    /// Stops a replica that holds committed entries which its group lacks. Only an operator can have it deleted.
    func stopDiverged() {
        raft.hasDiverged = true
        guard !isFailed else { return }
        stop(
            because: "it holds acknowledged writes that its group lacks, and is kept: see "
                + "Runbooks/RK014.md")
    }

    /// Stops a replica that is no longer a member of its group. Its log may then be discarded when the disk's log grows
    /// long, because every acknowledged write is in the engine of the former leader.
    func setAside() {
        raft.committedElsewhere = raft.core.lastPosition.index
        end(
            DatabaseError(
                .unavailable,
                "this replica is obsolete: it is no longer a member of group \(group)"
            ))
    }

    /// Stops the replica for good. Logged requests may have reached the followers, so their outcome is unknown.
    func end(_ error: DatabaseError) {
        // The node lives on, so sleeping members would not notice.
        if raft.core.isAsleep { step(.wake) }
        raft.failure = error
        writes.abandonLogged(error.asUnknownOutcome)
        refusePending()
        raft.refuseAllReads()
        raft.backlog.removeAll()
        abandonLeaderWork()
        (restsUntil, isDormant) = (.origin, false)
        snapshots.end()
    }

    /// Refuses the writes, transactions and programs that are not logged yet, which their routers may repeat.
    private func refusePending() {
        writes.refuseUnlogged()
        importer.abandonTransactions()
        programs.abandon()
        for request in writes.holds.takeAll() { raft.respondNotLeader(request.waiter) }
    }

    private func abandonLeaderWork() {
        lists.refuseLists()
        importer.abandon()
        if isFailed { shardTransfers.reset() }
    }
}
