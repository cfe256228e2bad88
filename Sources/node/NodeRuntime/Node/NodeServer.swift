// A data-plane node: its replicas, its disks and everybody who talks to it, on one event loop.

import BuildInfo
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

/// Owns all state of the node; every method runs on the loop's thread.
final class NodeServer: LoopService {
    static let heartbeatInterval = Nanoseconds.milliseconds(150)
    /// How often routers are told again who leads: a controller that lost sight of a leader has told
    /// them that nobody does.
    static let reminderInterval = Nanoseconds.milliseconds(250)
    static let unflushedBytesMax: UInt64 = 64 << 20
    /// A replica that stopped may keep so much of its disk's log, for a version that can go on with it.
    static let stoppedLogBytesMax: UInt64 = 1 << 30

    var settings: NodeSettings
    let loop: EventLoop
    let log: ComponentLog
    let metrics: NodeMetrics
    let status: NodeStatus
    let limits: NodeLimits
    /// That the process may use.
    let memoryBytes: UInt64
    let observer: (any NodeObserver)?
    let incarnation = Host.randomSeed()
    var random = SeededRandom(seed: Host.randomSeed())
    /// What the groups led here are asked, and the newest report of it with its number.
    @exclusivity(unchecked) var load: LoadMeter
    @exclusivity(unchecked) var tableLoads = TableLoads()
    var commandCosts = CommandCosts()
    var usage: UsageReporter
    var transactionalTables = TransactionalTables()
    /// `start` creates it, before lanes read it on other threads.
    private(set) lazy var costs = RequestCosts(self)
    private(set) var loadReport = LoadReport(groups: [], shards: [])
    private(set) var loadNumber: UInt64 = 0
    let vitals: any VitalsSource
    /// Those that could be opened.
    let disks: [Disk]
    let lostDisks: [LostDisk]
    private(set) var transport: RPCTransport
    private(set) var peers: PeerLinks
    let keyring: Keyring
    let telemetry: TelemetryReporter
    var cluster: ClusterView
    let unwrittenBook = PendingAddressBook()
    /// From the thread that writes them to the disks; there since the start.
    private(set) var marks: Mailbox<Result<DiskFormatVersions, DatabaseError>>?
    /// Of the wall clock; shared with whoever shows it.
    var clockOffset: ClockOffset { status.clockOffset }
    /// The monotonic clock, read again at each call.
    var now: Instant { loop.now }

    @exclusivity(unchecked) var replicas = SortedRecords<GroupID, GroupReplica>()
    /// Groups whose replica here is on its way into or out of being.
    var creating: [GroupID] = []
    var dirty: [GroupReplica] = []
    /// Those that have more to apply than fits in a turn.
    private var postponed: [GroupReplica] = []
    /// Answers of groups here to groups here; taken in at the end of the turn.
    var selfAnswers: [ShardRecords] = []
    /// Lent to the store of one replica at a time.
    let changes = EngineChanges()
    @exclusivity(unchecked) var times: RequestTimes
    /// Nil without a place for backups of the data, and below level 4.
    var capture: ChangeCapture?
    /// Pages of the groups whose changes are sent from here; there once there was something to look at.
    var pages: PageCopies?
    private(set) lazy var restores = ArchiveReads(self)
    private(set) lazy var refills = RangeRefills(self)
    private(set) lazy var scripts = LuaEngine()
    private(set) lazy var transfers = Transfers(self)
    private(set) lazy var strainExchange = StrainExchange(self)
    private(set) lazy var hub = HubServer(self)

    /// Quorum shards.
    var ranges = RangeRequests()
    let keepers: AntiEntropyWorkers
    var rollbackGuard = RollbackGuard()

    @exclusivity(unchecked) var ticks: TickSchedule
    var tickTimer: LoopTimer?

    // Upkeep.
    var garbage = GarbageCollection()
    private lazy var tombstones = TombstoneSweep(self)
    private(set) lazy var expiries = ExpirySweep(self)
    private lazy var pageSweep = PageSweep(self)
    var survey = ShardSurvey()
    private(set) lazy var keySizes = KeySizeReporter(self)
    var digests = ShardDigests()
    /// Calls back what waits for the surveyors and listers of the disks.
    private(set) var surveys: Completions

    private(set) var server: RPCServer?
    let controllers = ControllerLinks()
    private var inbound: [InboundConnection] = []
    let sessions = RouterSessions()
    @exclusivity(unchecked) var unconfirmed = UnconfirmedAnswers()
    /// Requests that were postponed are tried again soon.
    var isResuming = false
    @exclusivity(unchecked) var shares = TurnShares()
    /// Those that found no time or room, the oldest first. A timer is set for them.
    var shardReads: [ShardRead] = []
    /// With frames that are not read to their end, in the order of their turns.
    var unreadSessions: [RouterSession] = []
    /// A timer is set for them. Otherwise they are read at the end of this turn.
    var readsLater = false
    /// They look keys up ahead of the loop, and run lanes beside it.
    let readers: Helpers
    @exclusivity(unchecked) var lanePace: LaneScheduler
    var isStopping = false
    /// Leaders take no more requests in: this node is about to end.
    @exclusivity(unchecked) var refusesRequests = false

    /// Opens disks and recovers replicas; blocking. `progress` gets sentences for the status line.
    init(
        settings: NodeSettings, directories: DataDirectories, credentials: Credentials,
        loop: EventLoop, log: ComponentLog, metrics: NodeMetrics, status: NodeStatus,
        environment: NodeEnvironment, progress: (String) -> Void
    ) throws(DatabaseError) {
        self.settings = settings
        var limits = environment.limits
        limits.tuning.retainedBytesMax = settings.retainedBytes
        self.limits = limits
        memoryBytes = environment.memoryBytes
        observer = environment.observer
        vitals = environment.vitals
        self.loop = loop
        ticks = TickSchedule(pauseMin: limits.tuning.tickInterval)
        load = LoadMeter(seed: Host.randomSeed(), now: loop.now)
        usage = UsageReporter(now: loop.now)
        times = RequestTimes(slowAfter: settings.slowRequest)
        keepers = AntiEntropyWorkers()
        self.log = log
        self.metrics = metrics
        self.status = status
        cluster = ClusterView(directories.known, diskCount: settings.dataDirectories.count)
        let readers = Helpers(
            name: "read", countMax: settings.readThreads - 1,
            processors: environment.processors)
        self.readers = readers
        lanePace = LaneScheduler(
            threadsMax: min(settings.readThreads, readers.processors),
            turnBytesMin: limits.laneTurnBytesMin)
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
        self.transport = transport
        keyring = Keyring(credentials, loop: loop, log: log)
        telemetry = TelemetryReporter(loop: loop, keyring: keyring)
        keyring.secure(transport)
        var hello: (NodeID) -> Hello = { _ in Hello(role: .node, cluster: 0, name: "") }
        peers = PeerLinks(transport: transport) { hello($0) }
        surveys = Completions(loop) { _ in }
        hook = { [unowned self] in endTurn() }
        hello = { [unowned self] expected in self.hello(expects: expected) }
        for disk in disks {
            disk.attach(loop)
            disk.scheduler.setLimit(settings.copyBytesPerSecond)
            disk.didFail = { [unowned self] in diskFailed($0) }
        }
        for lost in lostDisks {
            log.error(
                "disk failed: continuing with the remaining disks",
                [LogField("path", lost.path), LogField("reason", lost.error.message)],
                event: .diskFailed)
        }
        openCapture()
        progress("recovering the replicas")
        try recoverReplicas()
        status.endRecovery()
        keyring.knowsNode = { [unowned self] in cluster.isNode($0, named: $1) }
        peers.didLose = { [unowned self] in peerLost($0, $1) }
        peers.didOpen = { [unowned self] in keepers.didReach($0, at: self) }
        peers.didMeasure = { [roundTrip = metrics.peerRoundTrip] in roundTrip.observe($0.duration) }
        readAddressBook()
    }

    /// Starts to serve.
    func start() throws(DatabaseError) {
        LSMReadCounts.countOnThisThread()
        try vitals.start()
        // This follows the transport's hook, so that a turn's time includes sending.
        loop.onTurnEnd { [costs] in costs.endTurn() }
        marks = loop.makeMailbox(capacity: 1) { [unowned self] results in
            for result in results { didMark(result) }
        }
        server = try RPCServer(
            transport: transport, address: settings.rpcAddress,
            hello: { [unowned self] in hello() },
            accept: { [unowned self] _ in
                let connection = InboundConnection(node: self)
                inbound.append(connection)
                return connection
            })
        keyring.start { [addresses = settings.controllers] in addresses }
        keyring.whenReady { [unowned self] in
            guard !isStopping else { return }
            controllers.open(
                settings.controllers.map { ControllerLink(node: self, address: $0) })
        }
        // What recovery found to be amended in the log goes there first.
        for replica in replicas.elements { replica.step(.restarted) }
        for disk in disks { disk.spills.start(on: disk, of: self) }
        publishStatus()
        startTicks()
        loop.schedule(after: Self.heartbeatInterval, repeating: Self.heartbeatInterval) {
            [controllers] in controllers.reportSoon()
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
        if settings.dataBackup != nil {
            loop.schedule(
                after: ChangeCapture.tickInterval, repeating: ChangeCapture.tickInterval
            ) { [unowned self] in capture?.tick() }
        }
    }

    func hello(expects: NodeID = .none) -> Hello {
        Hello(
            role: .node, cluster: cluster.identity.cluster, node: cluster.node, expects: expects,
            name: settings.name, version: BuildInfo.version, levels: .own(from: level),
            supportsTelemetry: true)
    }

    func replica(_ group: GroupID) -> GroupReplica? { replicas[group] }

    // MARK: The turn

    private func endTurn() {
        if !unreadSessions.isEmpty, !readsLater { readOn() }
        // Proposing and applying may dirty replicas again (a group of one commits on its own).
        var rounds = 0
        while !dirty.isEmpty || !selfAnswers.isEmpty, rounds < 16 {
            var answers: [ShardRecords] = []
            swap(&answers, &selfAnswers)
            for answer in answers { receive(answer) }
            var batch: [GroupReplica] = []
            swap(&batch, &dirty)
            for (place, replica) in batch.enumerated() {
                replica.isDirty = false
                replica.propose()
                replica.applyCommitted(before: batch[(place + 1)...])
                replica.continueTransactions()
            }
            rounds += 1
        }
        // Without a timer, the next turn could wait for the poll's timeout.
        if !selfAnswers.isEmpty { loop.schedule(after: .zero) {} }
        for disk in disks { disk.submit() }
        if controllers.flush() {
            survey.forgetChanges()
            keepers.forgetChanges()
        }
        shares = TurnShares()
        lanePace.endTurn()
        measureAnswers()
        sessions.flush()
        peers.flush()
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
            disk.spills.enforceLimits(on: disk, of: self)
            disk.reclaimIfDue()
            disk.relieveTree()
            tombstones.resume(on: disk)
            if let warning = disk.log.takeWarning() { log.warning(warning) }
            if disk.engineFigures.unflushedBytes > Self.unflushedBytesMax { checkpoint(disk) }
        }
        for replica in replicas.elements {
            replica.settledWrites.age(at: now)
            replica.answerOverdue()
            if replica.disk.isSpent, replica.holdsDroppedTable {
                replica.disk.makeRoomForDeletion()
            }
            replica.dropUnneededSnapshot()
        }
        surveyShards()
        keySizes.step()
        pageSweep.step()
        loadReport = measureLoad()
        loadNumber += 1
        ping()
        transfers.closeSilentLinks()
        scrub()
        markDisks()
        backUp()
        publishStatus()
    }

    func checkpoint(_ disk: Disk) {
        disk.checkpoint(
            replicas.elements.filter { $0.disk === disk && !$0.isFailed },
            backedUp: capture?.keeper.neededLog(at: now))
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
        controllers.reportSoon()
    }

    private func peerLost(_ peer: NodeID, _ reason: DatabaseError?) {
        controllers.reportUnreachable(peer)
        keepers.didLose(peer)
        for replica in replicas.elements {
            for member in replica.core.membership.all where member.node == peer {
                replica.step(.unreachable(member.replica))
            }
        }
    }

    func forget(_ connection: InboundConnection) { inbound.removeAll { $0 === connection } }

    // MARK: Replicas

    func add(_ replica: GroupReplica) {
        replicas.set(replica, for: replica.group)
        ranges.add(replica)
        expectWork(at: replica.restsUntil)
    }

    /// Replicas refer to the node, so a process that outlives the node calls this after `close`.
    func releaseReplicas() {
        (replicas, dirty, postponed) = (SortedRecords(), [], [])
        (ranges, garbage) = (RangeRequests(), GarbageCollection())
    }
}
