// A data-plane node: its replicas, its disks and its connections, on one event loop.

import Configuration
import Daemon
import EventLoop
import KVBase
import LSMEngine
import Metrics
import NodeCore
import RPC
import ReplicationCore
import ShardCore
import SystemdSupport
import TelemetryCore
import Threads
import Trust
import WireProtocol
import WitnessStore

/// Creates the parts of a node, connects them, and runs them in order: each turn, each tick and each second.
/// Every method runs on the loop's thread.
final class NodeServer: LoopService {
    static let heartbeatInterval = Nanoseconds.milliseconds(150)
    /// How often routers are told again who leads, since a controller that lost contact with a leader may have told
    /// them that there is none. Sleeping leaders tell them every second.
    static let reminderInterval = Nanoseconds.milliseconds(250)

    let context: NodeContext
    private let status: NodeStatus
    let observer: (any NodeObserver)?
    private let incarnation = Host.randomSeed()
    private let vitals: any VitalsSource
    /// The disks that could be opened.
    let disks: [Disk]
    let keyring: Keyring
    private let telemetry: TelemetryReporter

    let replicas = GroupReplicas()
    private let services: ReplicaServices
    private let reporter: NodeReporter
    private let lifecycle: ReplicaLifecycle
    private let witness: NodeWitness
    private let member: ClusterMember
    private let diskSupervisor: DiskSupervisor
    /// The batch buffer, which is lent to the store of one replica at a time.
    private let changes = EngineChanges()

    private(set) var server: RPCServer?
    private var inbound: [InboundConnection] = []
    let sessions = RouterSessions()
    private let intake: RequestIntake
    let responder: Responder
    private let quorum: QuorumService
    private let hub: HubServer

    private let controllers: ControllerLinks
    private let costs: RequestCosts
    private let loadReporter: LoadReporter

    private let sleeping: SleepingGroups
    private let maintenance: Maintenance
    private let backup: BackupAgent
    private let shardReads: ShardReadServer
    private let pacing: BackgroundPacing

    var loop: EventLoop { context.loop }
    var metrics: NodeMetrics { context.metrics }
    var now: Instant { context.now }

    /// Opens the disks and recovers their replicas, blocking until that is done. `progress` receives messages for the
    /// status line.
    init(
        settings: NodeSettings, directories: DataDirectories, credentials: Credentials,
        loop: EventLoop, log: ComponentLog, metrics: NodeMetrics, status: NodeStatus,
        environment: NodeEnvironment, progress: (String) -> Void
    ) throws(DatabaseError) {
        let random = SeededRandom(seed: Host.randomSeed())
        var limits = environment.limits
        limits.tuning.retainedBytesMax = settings.retainedBytes
        limits.fit(memoryBytes: environment.memoryBytes, diskCount: settings.dataDirectories.count)
        observer = environment.observer
        vitals = environment.vitals
        let load = LoadMeter(seed: Host.randomSeed(), now: loop.now)
        let usage = UsageReporter(now: loop.now)
        self.status = status
        let readers = Helpers(
            name: "read", countMax: settings.readThreads - 1, processors: environment.processors)
        let pacing = BackgroundPacing(vitals: vitals, metrics: metrics.backgroundIO)
        self.pacing = pacing
        var opening = directories
        disks = try opening.open {
            (index, path, expectExisting) throws(DatabaseError) in
            progress("opening the storage engines of \(path)")
            let request = DiskStorage.Request(
                index: index, path: path, expectExisting: expectExisting,
                readers: readers.countMax > 0 ? readers : nil)
            let storage = try environment.openDisk(request) { done, total in
                status.recovered(
                    disk: index, of: settings.dataDirectories.count, done: done, total: total)
                let percent = total == 0 ? 100 : done * 100 / total
                progress("replaying the log of \(path): \(percent) % of \(total) bytes")
            }
            return try Disk(
                index: index, path: path, storage: storage,
                scrubBytesPerSecond: settings.scrubBytesPerSecond,
                grantBytesMax: limits.grantBytesMax, budget: pacing.makeDiskBudget(),
                metrics: metrics)
        }
        var hook: () -> Void = {}
        loop.onTurnEnd { hook() }
        let transport = RPCTransport(loop: loop)
        keyring = Keyring(credentials, loop: loop, log: log)
        telemetry = TelemetryReporter(loop: loop, keyring: keyring)
        keyring.secure(transport)
        context = NodeContext(
            settings: settings, limits: limits,
            cluster: ClusterView(directories.known, diskCount: settings.dataDirectories.count),
            random: random, transport: transport, loop: loop, log: log, metrics: metrics,
            clock: status.clock,
            memory: NodeMemory(memoryBytes: environment.memoryBytes, settings))
        witness = NodeWitness(context, replicas: replicas, disks: disks)
        controllers = ControllerLinks(context)
        sleeping = SleepingGroups(context, replicas: replicas)
        maintenance = Maintenance(context, replicas: replicas, disks: disks)
        backup = BackupAgent(
            context, replicas: replicas, disks: disks, changes: changes,
            memoryBytes: environment.memoryBytes)
        let archiveReads = ArchiveReads(context, replicas: replicas)
        let transfers = Transfers(context, replicas: replicas) { [replicas] in
            replicas[$0]?.endpoint($1)
        }
        shardReads = ShardReadServer(context, replicas: replicas)
        hub = HubServer(context, replicas: replicas, seed: incarnation)
        quorum = QuorumService(
            context, replicas: replicas, sessions: sessions,
            sizes: maintenance.sizes, archiveReads: archiveReads)
        costs = RequestCosts(
            context, replicas: replicas, sessions: sessions, disks: disks, vitals: vitals,
            load: load, seed: incarnation)
        loadReporter = LoadReporter(context, replicas: replicas, costs: costs, vitals: vitals)
        responder = Responder(
            context, sessions: sessions, controllers: controllers, quorum: quorum,
            observer: observer)
        intake = RequestIntake(
            context, replicas: replicas, sessions: sessions, responder: responder, costs: costs,
            quorum: quorum, disks: disks, vitals: vitals, readers: readers, observer: observer)
        diskSupervisor = DiskSupervisor(
            context, disks: disks, replicas: replicas, controllers: controllers, backup: backup)
        services = ReplicaServices(
            context: context, replicas: replicas, intake: intake, controllers: controllers,
            turns: TurnQueue(loop, replicas: replicas),
            ticker: Ticker(loop, pauseMin: limits.tuning.tickInterval),
            leaderNotices: LeaderNotices(
                context: context, replicas: replicas, sessions: sessions, costs: costs),
            diskSupervisor: diskSupervisor, maintenance: maintenance, backup: backup,
            archiveReads: archiveReads, transfers: transfers, shardReads: shardReads,
            programWorkers: ProgramWorkers(context, vitals: vitals, budget: pacing.programBudget),
            observer: observer)
        lifecycle = ReplicaLifecycle(
            context, replicas: replicas, disks: disks, changes: changes,
            garbage: maintenance.garbage,
            backup: backup, controllers: controllers, observer: observer
        ) { [services] disk, store, restored in
            GroupReplica(store, on: disk, restored: restored, services)
        }
        reporter = NodeReporter(
            services, quorum: quorum, loadReporter: loadReporter, keyring: keyring,
            telemetry: telemetry,
            status: status, lostDisks: opening.lost, usage: usage, incarnation: incarnation)
        member = ClusterMember(
            services, lifecycle: lifecycle, quorum: quorum, reporter: reporter, witness: witness)
        hook = { [unowned self] in endTurn() }

        for disk in disks {
            disk.attach(loop)
            disk.scheduler.setLimit(context.settings.copyBytesPerSecond)
            disk.didFail = { [unowned self] in diskSupervisor.didFail($0) }
            disk.didBecomeDurable = { [replicas] group, id, ticket in
                if let replica = replicas[group], replica.id == id { replica.didPersist(ticket) }
            }
        }
        for lost in opening.lost {
            log.error(
                "disk failed: continuing with the remaining disks",
                [LogField("path", lost.path), LogField("reason", lost.error.message)],
                event: .diskFailed)
        }
        backup.open()
        progress("recovering the replicas")
        try lifecycle.recoverReplicas()
        status.endRecovery()
        keyring.knowsNode = { [unowned self] in context.cluster.isNode($0, named: $1) }
        context.peers.didLose = { [unowned self] in peerLost($0, $1) }
        context.peers.didOpen = { [unowned self] in
            witness.sendStatement(to: $0)
            quorum.antiEntropy.didReach($0)
        }
        context.peers.didMeasure = { [roundTrip = metrics.peerRoundTrip] in
            roundTrip.observe($0.duration)
        }
        member.readAddressBook()
    }

    func start() throws(DatabaseError) {
        LSMReadCounts.countOnThisThread()
        try vitals.start()
        // This follows the transport's hook, so that a turn's time includes sending.
        loop.onTurnEnd { [unowned self] in costs.endTurn() }
        member.start()
        let handlers = InboundConnection.Handlers(
            services: services, quorum: quorum, hub: hub,
            witness: witness, keyring: keyring, metadataCopies: member.metadataCopies,
            sendInventory: { [member, keyring] in member.sendInventory(to: $0, keyring: keyring) },
            didClose: { [unowned self] closed in inbound.removeAll { $0 === closed } })
        server = try RPCServer(
            transport: context.transport, address: context.settings.rpcAddress,
            hello: { [unowned self] in context.hello() },
            accept: { [unowned self] _ in
                let connection = InboundConnection(handlers)
                inbound.append(connection)
                return connection
            })
        member.listenAddress = server?.localAddress
        keyring.start { [addresses = context.settings.controllers] in addresses }
        keyring.whenReady { [unowned self] in
            guard !context.isStopping else { return }
            controllers.open(
                context.settings.controllers.map {
                    ControllerLink(
                        to: $0, context, keyring: keyring, telemetry: telemetry,
                        sizes: maintenance.sizes, witness: witness, delegate: member)
                })
        }
        // Corrections to the log that recovery has found are written before anything else.
        witness.start()
        for disk in disks { disk.spills.start(on: disk, of: replicas, loop: loop) }
        reporter.publishStatus()
        services.ticker.start { [unowned self] in tick() }
        every(Self.heartbeatInterval) {
            $0.context.reportSoon(.awake)
            if $0.witness.takeNewsForControllers() { $0.controllers.sendStatements() }
        }
        every(WitnessFile.saveInterval) { $0.witness.save() }
        every(Self.reminderInterval) {
            $0.services.leaderNotices.remindRouters(of: $0.replicas.awake(since: $0.now))
            $0.hub.resignIfReplaced()
        }
        every(BackgroundCPU.interval) {
            $0.pacing.advance(requests: $0.context.times.takeClientWork(), disks: $0.disks)
        }
        every(TelemetryReport.interval, first: TelemetryReporter.firstReportDelay) {
            $0.reporter.reportTelemetry()
        }
        every(.seconds(1)) { $0.everySecond() }
        if context.settings.dataBackup != nil {
            every(ChangeCapture.tickInterval) { $0.backup.capture?.tick() }
        }
    }

    private func every(
        _ interval: Nanoseconds, first: Nanoseconds? = nil, _ body: @escaping (NodeServer) -> Void
    ) {
        loop.schedule(after: first ?? interval, repeating: interval) { [unowned self] in body(self)
        }
    }

    /// Applies the settings that may change while the node runs.
    func reload(_ wanted: Settings) {
        context.settings.follow(wanted)
        context.times.slowBound.duration = context.settings.slowRequest
        diskSupervisor.applyCopyLimit()
    }

    // MARK: The turn

    private func endTurn() {
        intake.readDeferredFrames()
        // Proposing and applying may dirty replicas again (a group of one commits on its own).
        var rounds = 0
        while !services.turns.isEmpty || shardReads.hasOwnResponses, rounds < 16 {
            shardReads.deliverOwnResponses()
            let batch = services.turns.removeAll()
            for (index, replica) in batch.enumerated() {
                replica.raft.isDirty = false
                replica.propose()
                replica.applyCommitted(before: batch[(index + 1)...])
                replica.importer.continueTransactions()
            }
            rounds += 1
        }
        // Without a timer, the next turn could wait for the poll's timeout.
        if shardReads.hasOwnResponses { loop.schedule(after: .zero) {} }
        for disk in disks { disk.submit() }
        if controllers.flush() {
            maintenance.sizes.forgetChanges()
            quorum.antiEntropy.forgetChanges()
        }
        context.shares = TurnShares()
        services.programWorkers.shares.endTurn()
        intake.laneScheduler.endTurn()
        responder.measureResponses()
        sessions.flush()
        context.peers.flush()
    }

    /// Does the periodic work, and returns the time at which more is due. While the node has garbage or quorum
    /// replicas, which need every tick, it returns `.origin`.
    private func tick() -> Instant {
        status.countTick()
        diskSupervisor.probe()
        let now = now
        for group in replicas.schedule.due(at: now) { replicas[group]?.tick(now) }
        let pulseDue = sleeping.tick(now)
        diskSupervisor.tick()
        quorum.tick(witness)
        maintenance.garbage.step(isBackupRecovering: backup.capture?.uploader.isRecovering == true)
        guard !replicas.hasOwners, maintenance.garbage.isEmpty else { return .origin }
        return min(pulseDue, replicas.schedule.nextTick)
    }

    private func everySecond() {
        diskSupervisor.maintain(resuming: maintenance.tombstones)
        context.heldReplies.expire(at: now)
        if context.memory.takeDecline() { MemoryWatch.process.trimSoon() }
        context.memory.divideQueueBytes(among: replicas.elements.count)
        for replica in replicas.elements {
            replica.raft.claimBacklog()
            replica.writes.expire()
            if replica.disk.isSpent, replica.holdsDroppedTable {
                replica.disk.releaseReserves()
            }
        }
        sleeping.review()
        services.leaderNotices.remindRouters(of: replicas.elements.filter { $0.core.isAsleep })
        maintenance.scanShards()
        loadReporter.measure(canReport: controllers.canReport)
        // Pings travel beside the data path, one to each peer, however many groups there are.
        context.peers.ping()
        witness.updatePeers()
        controllers.ping()
        context.clock.update()
        services.transfers.closeSilentLinks()
        maintenance.scrubs.tick()
        member.markDisks()
        backup.reportProgress()
        services.archiveReads.releaseIdleReaders()
        quorum.restores.tick()
        backup.copyPages()
        reporter.publishStatus()
    }

    private func peerLost(_ peer: NodeID, _ reason: DatabaseError?) {
        controllers.reportUnreachable(peer)
        quorum.antiEntropy.didLose(peer)
        for replica in replicas.elements {
            for member in replica.core.membership.all where member.node == peer {
                replica.step(.unreachable(member.replica))
            }
        }
    }

    /// Breaks the reference cycle between replicas and their registry. A process that outlives the node calls it after
    /// `close`.
    func releaseReplicas() {
        replicas.removeAll()
        maintenance.garbage.removeAll()
    }

    // How a node ends: its leaderships go to others first, and all that it logged is answered, so that a
    // planned restart costs clients no more than a moment.

    /// How long a stopping node tries to transfer its leaderships before it refuses requests.
    private static let handOverTime = Nanoseconds.seconds(2)
    /// How long a stopping node waits for logged requests to complete. Routers do not wait longer than this.
    private static let responseTime = Nanoseconds.seconds(6)
    /// How long routers get to read the last frames.
    private static let lingerTime = Nanoseconds.milliseconds(500)

    /// Begins a graceful shutdown: transfers the leaderships, responds to the logged requests, closes the router
    /// sessions, and then ends the event loop.
    func stop() {
        guard !context.isStopping else { return }
        context.isStopping = true
        server?.close()
        let began = now
        // Leaderships that come back from nodes that stop too are not handed on again.
        var leading = replicas.elements.filter(\.isLeader)
        handOver(leading)
        var timer: LoopTimer?
        timer = loop.schedule(after: .milliseconds(20), repeating: .milliseconds(20)) {
            [unowned self] in
            leading.removeAll { !$0.isLeader }
            // A follower that has just started may take a moment to catch up.
            let handable = leading.filter { $0.hasSuccessor(at: now) }
            handOver(handable)
            reporter.publishStatus()
            context.refusesRequests = handable.isEmpty || now - began >= Self.handOverTime
            let isAnswered = !replicas.elements.contains(where: \.writes.requests.hasLogged)
            guard context.refusesRequests && isAnswered || now - began >= Self.responseTime else {
                return
            }
            timer?.cancel()
            closeSessions()
        }
    }

    /// Asks each leader to transfer its leadership to its best follower, skipping groups that have no responsive one.
    private func handOver(_ leading: [GroupReplica]) {
        for replica in leading {
            guard let target = replica.bestSuccessor(at: now) else { continue }
            replica.step(.transferLeadership(to: target))
        }
    }

    /// Answers the remaining requests, tells routers that nothing more happens here, and ends the loop.
    private func closeSessions() {
        reporter.reportTelemetry(isLast: true)
        // Close these first: the controllers need not hear of the replicas that end.
        controllers.close()
        context.refusesRequests = true
        hub.close()
        let reason = DatabaseError.nodeShutdown
        for replica in replicas.elements { replica.end(reason) }
        for session in sessions.all {
            session.flush()
            if session.connection.peer?.role == .router {
                session.connection.send(.finished) { _ in }
            }
            session.connection.close(reason, linger: Self.lingerTime)
        }
        let deadline = now + Self.lingerTime
        loop.schedule(after: .zero, repeating: .milliseconds(5)) { [unowned self] in
            guard sessions.count == 0 || now >= deadline else { return }
            context.peers.close()
            loop.stop()
        }
    }

    /// Stops all background work, and flushes and closes the disks. Call it after the event loop has ended.
    func close() {
        // Views of an engine must be gone before it closes.
        for replica in replicas.elements { replica.snapshots.end() }
        services.programWorkers.close()
        backup.close()
        services.archiveReads.close()
        maintenance.digests.close()
        witness.close()
        context.jobs.close()
        vitals.close()
        telemetry.close()
        keyring.close()
        for disk in disks { disk.close() }
    }
}
