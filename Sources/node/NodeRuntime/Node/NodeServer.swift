// A data-plane node: its replicas, its disks and its connections, on one event loop.

import Daemon
import EventLoop
import KVBase
import LSMEngine
import Metrics
import NodeCore
import RPC
import ReplicatedLog
import ReplicationCore
import ShardCore
import StorageAPI
import SystemdSupport
import TelemetryCore
import Threads
import Trust
import WireProtocol

/// Creates the parts of a node, connects them, and runs them in order: each turn, each tick and each second.
/// Every method runs on the loop's thread.
final class NodeServer: LoopService {
    static let heartbeatInterval = Nanoseconds.milliseconds(150)
    /// How often routers are told again who leads: a controller that lost sight of a leader has told
    /// them that there is no leader.
    static let reminderInterval = Nanoseconds.milliseconds(250)
    static let unflushedBytesMax: UInt64 = 64 << 20
    /// A replica that stopped may keep so much of its disk's log, for a version that can go on with it.
    static let stoppedLogBytesMax: UInt64 = 1 << 30

    let context: NodeContext
    let status: NodeStatus
    let observer: (any NodeObserver)?
    let incarnation = Host.randomSeed()
    let vitals: any VitalsSource
    /// The disks that could be opened.
    let disks: [Disk]
    let lostDisks: [LostDisk]
    let keyring: Keyring
    let telemetry: TelemetryReporter
    let unwrittenBook = PendingAddressBook()
    /// Receives the results of writing the format version to the disks. `start` creates it.
    private(set) var marks: Mailbox<Result<DiskFormatVersions, DatabaseError>>?

    let replicas = GroupReplicas()
    private(set) lazy var lifecycle = ReplicaLifecycle(
        context, replicas: replicas, disks: disks, changes: changes, garbage: maintenance.garbage,
        backup: backup, controllers: controllers, observer: observer
    ) { [unowned self] disk, store, restored in
        GroupReplica(
            node: self, disk: disk, store: store, restored: restored, seed: context.random.next(),
            now: now)
    }
    /// The replicas that have something to propose or apply at the end of this turn.
    var dirty: [GroupReplica] = []
    /// The replicas that have more to apply than fits in a turn.
    private var postponed: [GroupReplica] = []
    /// It is lent to the store of one replica at a time.
    private let changes = EngineChanges()
    @exclusivity(unchecked) var ticks: TickSchedule
    var tickTimer: LoopTimer?

    private(set) var server: RPCServer?
    private var inbound: [InboundConnection] = []
    let sessions = RouterSessions()
    let intake: RequestIntake
    let responder: Responder
    let quorum: QuorumService
    let hub: HubServer
    private(set) lazy var scripts = LuaEngine()

    let controllers: ControllerLinks
    let costs: RequestCosts
    let loadReporter: LoadReporter
    var usage: UsageReporter

    let maintenance: Maintenance
    let backup: BackupAgent
    let archiveReads: ArchiveReads
    let transfers: Transfers
    let shardReads: ShardReadServer
    let strainExchange: StrainExchange

    var loop: EventLoop { context.loop }
    var log: ComponentLog { context.log }
    var metrics: NodeMetrics { context.metrics }
    var now: Instant { context.now }
    var formatVersion: FormatVersion { context.formatVersion }

    /// Opens disks and recovers replicas; blocking. `progress` gets sentences for the status line.
    init(
        settings: NodeSettings, directories: DataDirectories, credentials: Credentials,
        loop: EventLoop, log: ComponentLog, metrics: NodeMetrics, status: NodeStatus,
        environment: NodeEnvironment, progress: (String) -> Void
    ) throws(DatabaseError) {
        let random = SeededRandom(seed: Host.randomSeed())
        var limits = environment.limits
        limits.tuning.retainedBytesMax = settings.retainedBytes
        observer = environment.observer
        vitals = environment.vitals
        ticks = TickSchedule(pauseMin: limits.tuning.tickInterval)
        let load = LoadMeter(seed: Host.randomSeed(), now: loop.now)
        usage = UsageReporter(now: loop.now)
        self.status = status
        let readers = Helpers(
            name: "read", countMax: settings.readThreads - 1, processors: environment.processors)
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
                grantBytesMax: limits.grantBytesMax, metrics: metrics)
        }
        lostDisks = opening.lost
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
            clockOffset: status.clockOffset)
        controllers = ControllerLinks(context)
        maintenance = Maintenance(context, replicas: replicas, disks: disks)
        backup = BackupAgent(
            context, replicas: replicas, disks: disks, changes: changes,
            memoryBytes: environment.memoryBytes)
        archiveReads = ArchiveReads(context, replicas: replicas)
        transfers = Transfers(context, replicas: replicas) { [replicas] in
            replicas[$0]?.endpoint($1)
        }
        shardReads = ShardReadServer(context, replicas: replicas)
        strainExchange = StrainExchange(context, replicas: replicas, disks: disks)
        hub = HubServer(context, replicas: replicas)
        quorum = QuorumService(
            context, replicas: replicas, sessions: sessions, controllers: controllers,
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
        hook = { [unowned self] in endTurn() }

        for disk in disks {
            disk.attach(loop)
            disk.scheduler.setLimit(context.settings.copyBytesPerSecond)
            disk.didFail = { [unowned self] in diskFailed($0) }
        }
        for lost in lostDisks {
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
        context.peers.didOpen = { [unowned self] in quorum.antiEntropy.didReach($0) }
        context.peers.didMeasure = { [roundTrip = metrics.peerRoundTrip] in
            roundTrip.observe($0.duration)
        }
        readAddressBook()
    }

    /// Starts to serve.
    func start() throws(DatabaseError) {
        LSMReadCounts.countOnThisThread()
        try vitals.start()
        // This follows the transport's hook, so that a turn's time includes sending.
        loop.onTurnEnd { [unowned self] in costs.endTurn() }
        marks = loop.makeMailbox(capacity: 1) { [unowned self] results in
            for result in results { didMark(result) }
        }
        server = try RPCServer(
            transport: context.transport, address: context.settings.rpcAddress,
            hello: { [unowned self] in context.hello() },
            accept: { [unowned self] _ in
                let connection = InboundConnection(node: self)
                inbound.append(connection)
                return connection
            })
        keyring.start { [addresses = context.settings.controllers] in addresses }
        keyring.whenReady { [unowned self] in
            guard !context.isStopping else { return }
            controllers.open(
                context.settings.controllers.map {
                    ControllerLink(
                        to: $0, context, keyring: keyring, telemetry: telemetry,
                        sizes: maintenance.sizes, delegate: self)
                })
        }
        // What recovery found to be amended in the log goes there first.
        for replica in replicas.elements { replica.step(.restarted) }
        for disk in disks { disk.spills.start(on: disk, of: replicas, loop: loop) }
        publishStatus()
        startTicks()
        loop.schedule(after: Self.heartbeatInterval, repeating: Self.heartbeatInterval) {
            [unowned self] in context.reportSoon()
        }
        loop.schedule(after: Self.reminderInterval, repeating: Self.reminderInterval) {
            [unowned self] in
            remindRouters()
            hub.checkLeadership()
        }
        loop.schedule(after: LatencyWindow.slice, repeating: LatencyWindow.slice) {
            [unowned self] in strainExchange.advance()
        }
        loop.schedule(
            after: TelemetryReporter.firstReportDelay, repeating: TelemetryReport.interval
        ) {
            [unowned self] in reportTelemetry()
        }
        loop.schedule(after: .seconds(1), repeating: .seconds(1)) { [unowned self] in
            everySecond()
        }
        if context.settings.dataBackup != nil {
            loop.schedule(
                after: ChangeCapture.tickInterval, repeating: ChangeCapture.tickInterval
            ) { [unowned self] in backup.capture?.tick() }
        }
    }

    func receive(_ message: PeerMessage, from sender: NodeID) {
        metrics.peerMessages.increment()
        guard let replica = replicas[message.group], replica.id == message.to else { return }
        replica.receive(message.message, from: message.from, node: sender)
    }

    // MARK: The turn

    private func endTurn() {
        intake.readDeferredFrames()
        // Proposing and applying may dirty replicas again (a group of one commits on its own).
        var rounds = 0
        while !dirty.isEmpty || shardReads.hasOwnResponses, rounds < 16 {
            shardReads.deliverOwnResponses()
            var batch: [GroupReplica] = []
            swap(&batch, &dirty)
            for (index, replica) in batch.enumerated() {
                replica.isDirty = false
                replica.propose()
                replica.applyCommitted(before: batch[(index + 1)...])
                replica.continueTransactions()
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
        intake.laneScheduler.endTurn()
        measureResponses()
        sessions.flush()
        context.peers.flush()
    }

    /// Lets a replica go on applying in the next turn, after whatever else has arrived.
    func postpone(_ replica: GroupReplica) {
        if postponed.isEmpty {
            loop.schedule(after: .zero) { [unowned self] in
                var batch: [GroupReplica] = []
                swap(&batch, &postponed)
                // Another one is first each time: that one may use up what they share of the turn.
                batch.append(batch.removeFirst())
                let others = exchange(&dirty, with: [])
                for replica in others { replica.isDirty = false }
                for replica in batch { replica.resumeApplying() }
                for replica in others { replica.markDirty() }
            }
        }
        if !postponed.contains(where: { $0 === replica }) { postponed.append(replica) }
    }

    private func everySecond() {
        for disk in disks where disk.failure == nil {
            disk.measure()
            if !context.isStopping { disk.spills.enforceLimits(on: disk, of: replicas) }
            disk.reclaimIfDue()
            disk.relieveTree()
            maintenance.tombstones.resume(on: disk)
            if let warning = disk.log.takeWarning() { log.warning(warning) }
            if disk.engineFigures.unflushedBytes > Self.unflushedBytesMax { checkpoint(disk) }
        }
        for replica in replicas.elements {
            replica.settledWrites.age(at: now)
            replica.respondOverdue()
            if replica.disk.isSpent, replica.holdsDroppedTable {
                replica.disk.releaseReserves()
            }
            replica.pushedSnapshots?.dropIfUnneeded()
        }
        maintenance.scanShards()
        loadReporter.measure(canReport: controllers.canReport)
        ping()
        transfers.closeSilentLinks()
        maintenance.scrubs.tick()
        markDisks()
        backup.reportProgress()
        archiveReads.releaseIdleReaders()
        quorum.restores.tick()
        backup.copyPages()
        publishStatus()
    }

    func checkpoint(_ disk: Disk) {
        disk.checkpoint(
            replicas.elements.filter { $0.disk === disk && !$0.isFailed },
            backedUp: backup.capture?.uploader.neededLog(at: now))
        guard disk.failure == nil, disk.log.bytesSinceOldestNeeded > Self.stoppedLogBytesMax
        else { return }
        for replica in replicas.elements where replica.disk === disk && replica.isFailed {
            guard disk.log.giveUp(group: replica.group, committed: replica.committedElsewhere)
            else { continue }
            log.warning(
                "discarding the log of a stopped replica to free disk space: other replicas have it",
                [LogField("group", replica.group), LogField("path", disk.path)])
        }
    }

    private func diskFailed(_ disk: Disk) {
        guard let error = disk.failure else { return }
        log.error(
            "disk failed: its replicas stop until the node is restarted",
            [LogField("path", disk.path), LogField("reason", error.message)], event: .diskFailed)
        // What a scrub found in the log is counted as that.
        let isInLog = if case .damaged(_, inLog: true) = disk.scrub.outcome { true } else { false }
        if error.fault == .damaged, !isInLog { metrics.engineChecksumFailures.increment() }
        for replica in replicas.elements where replica.disk === disk { replica.fail(error) }
        context.reportSoon()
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

    func forget(_ connection: InboundConnection) { inbound.removeAll { $0 === connection } }

    /// Replicas refer to the node, so a process that outlives the node calls this after `close`.
    func releaseReplicas() {
        (dirty, postponed) = ([], [])
        replicas.removeAll()
        maintenance.garbage.removeAll()
    }
}
