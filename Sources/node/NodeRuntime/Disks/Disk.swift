import EventLoop
import Glibc
import KVBase
import LSMEngine
import Metrics
import NodeCore
import ReplicatedLog
import ReplicationCore
import ShardCore
import StorageAPI
import Synchronization
import Threads

/// One data directory with its log, engines and threads. Owned by the node's event loop. A permanent error of the log or an
/// engine fails the disk and its replicas until the process restarts.
final class Disk {
    let index: Int
    let path: String
    let log: any DiskLog
    let volume: any Volume
    /// The thread for checkpoints and small files.
    let worker: WorkerThread
    /// The thread for the long compactions that free space, so that nothing else waits behind them.
    private let reclaimer: WorkerThread
    /// The thread for size scans, which are slow and interruptible, and so kept apart from checkpoints.
    let scanner: WorkerThread
    /// The thread that reads scan pages that span many key ranges. `widePages` counts its jobs.
    let lister: WorkerThread
    var widePages = 0
    let transferThreads: TransferThreads
    let scheduler: DiskScheduler
    let spills: LogSpills
    let probes: DiskProbes
    let scrub: DiskScrub
    private(set) var failure: DatabaseError?
    private(set) var size = (
        fileSystem: UInt64(0), totalBytes: UInt64(0), freeBytes: UInt64(0), dataBytes: UInt64(0)
    )
    private(set) var inodes = Inodes()
    private(set) var space = DiskSpace()
    /// The statistics of all engines added up, as of the last measurement.
    private(set) var engineFigures = EngineStatistics()
    /// Calls the node once when the disk fails.
    var didFail: (Disk) -> Void = { _ in }
    /// Called for each staged `Persist` of a replica once it is durable, in order.
    var didBecomeDurable: (GroupID, ReplicaID, PersistTicket) -> Void = { _, _, _ in }
    /// Delays checkpoints until the data backup no longer needs their log entries. It is nil without a data backup.
    weak var checkpointGate: CheckpointGate?
    /// The next unused store id.
    private(set) var nextStore = StoreID(1)
    private(set) var schedule = CheckpointSchedule(seed: Host.randomSeed())
    private var pacing = WritePacing()
    private let pacers: DiskPacers?
    @exclusivity(unchecked) private(set) var allowance = LogAllowance()
    private var isRelieving = false
    private var reclaims = Reclaims()
    private(set) var logTrims = LogTrims()

    private let metrics: NodeMetrics
    /// The RocksDB engine, for the hints and counters that only it has; nil if the engine is simulated.
    private let lsm: LSMEngine?
    private let engines: [(kind: EngineKind, engine: RemappedEngine)]
    /// The tickets of the Raft writes (`Persist`) that are staged for the log's next submission.
    private var staged: [(group: GroupID, replica: ReplicaID, ticket: PersistTicket)] = []
    private var stagedCreations: [() -> Void] = []
    /// The log submissions that are not durable yet, oldest first.
    private var inFlight: [Submission] = []

    private var checkpoints: Completions?
    /// Set by `close`, so that jobs that are waiting for disk space give up.
    private let isClosing = ClosingFlag()

    private struct Submission {
        var number: UInt64
        var tickets: [(group: GroupID, replica: ReplicaID, ticket: PersistTicket)]
        var creations: [() -> Void]
        /// The value of `LogAllowance.stagedBytes` after this submission.
        var end: Int
        var time: Instant
    }

    /// Creates the disk's threads. It blocks, so call it before the loop runs.
    init(
        index: Int, path: String, storage: DiskStorage, scrubBytesPerSecond: UInt64,
        grantBytesMax: Int, budget: WorkerBudget, metrics: NodeMetrics
    ) throws(DatabaseError) {
        self.index = index
        self.path = path
        self.metrics = metrics
        volume = storage.volume
        log = storage.log
        pacers = storage.pacers
        lsm = storage.lsm as? LSMEngine
        engines = [
            (.lsm, try RemappedEngine(storage.lsm)), (.btree, try RemappedEngine(storage.btree)),
        ]
        worker = try WorkerThread(name: "disk\(index)-worker")
        reclaimer = try WorkerThread(name: "disk\(index)-reclaim")
        scanner = try budget.makeThread(name: "disk\(index)-survey")
        lister = try WorkerThread(name: "disk\(index)-list")
        transferThreads = try TransferThreads(disk: index, budget: budget)
        spills = try LogSpills(disk: index, path: path, metrics: metrics)
        probes = try DiskProbes(disk: index)
        scrub = try DiskScrub(disk: index, directory: path, budget: budget)
        scheduler = DiskScheduler(
            scrubLimit: scrubBytesPerSecond, grantBytesMax: grantBytesMax, workers: budget,
            metrics: metrics.backgroundIO.register(disk: path))
        recovered = storage.recovered
        reclaims = ReclaimFile(in: path).load()
        measure()
    }

    /// The groups that the log held at startup, until the node takes them.
    private var recovered: [RecoveredGroup]
    var holdsReplicas: Bool { !recovered.isEmpty }
    func takeRecovered() -> [RecoveredGroup] {
        defer { recovered = [] }
        return recovered
    }

    func engine(_ kind: EngineKind) -> RemappedEngine {
        guard let found = engines.first(where: { $0.kind == kind }) else {
            preconditionFailure("every disk has every engine")
        }
        return found.engine
    }

    var allEngines: [any StorageEngine] { engines.map(\.engine) }

    func expectSlices(in engine: any StorageEngine) {
        if engine === self.engine(.lsm) { lsm?.expectSlices() }
    }

    var wantsReadAhead: Bool { engines.contains { $0.engine.wantsReadAhead } }

    /// Adds to `counts` the reads that the event loop's own counters miss: record cache hits, and blocks that other
    /// threads read ahead.
    func addReads(to counts: inout LSMReadCounts) {
        let ahead = lsm?.countsOfReaders ?? LSMReadCounts()
        counts.hits += ahead.hits + engineFigures.cachedReads
        counts.misses += ahead.misses
    }

    func allocateStore() -> StoreID {
        defer { nextStore = StoreID(nextStore.rawValue + 1) }
        return nextStore
    }

    func reserveStores(through store: StoreID) {
        if nextStore <= store { nextStore = StoreID(store.rawValue + 1) }
    }

    // MARK: The log

    /// Connects the log's writer thread to the loop.
    func attach(_ loop: EventLoop) {
        scheduler.attach(loop)
        scrub.attach(loop, scheduler)
        let mailbox = loop.makeMailbox(capacity: 1 << 16) {
            [unowned self] (results: [Result<UInt64, DatabaseError>]) in
            for result in results { didPersist(result) }
        }
        log.onDurable = { result in _ = mailbox.post(result) }
        let (waited, synced) = (metrics.logWait, metrics.syncDuration)
        log.onWritten = { wait, sync in
            waited.observe(wait)
            synced.observe(sync)
        }
        checkpoints = Completions(loop) { [unowned self] error in report(error) }
    }

    func stage(_ persist: Persist, of replica: ReplicaID, in group: GroupID) {
        guard failure == nil else { return }
        log.stage(group: group, replica: replica, persist: persist)
        for entry in persist.entries {
            schedule.didLog(bytes: entry.payload.count)
            pacing.didLogEntry(bytes: entry.payload.count)
            space.didLog(bytes: entry.payload.count)
            allowance.didStage(bytes: entry.payload.count)
        }
        staged.append((group, replica, persist.ticket))
    }

    /// Creates the group's log; `completion` runs when that is durable.
    func stageCreation(
        _ group: GroupID, _ replica: ReplicaID, completion: @escaping () -> Void
    ) {
        log.stageCreation(group: group, replica: replica)
        stagedCreations.append(completion)
    }

    /// Hands the log records staged in this turn to the log's writer thread. An error fails the disk.
    func submit() {
        guard failure == nil, log.hasStaged else { return }
        if space.isMeasurementDue { measure() }
        do throws(DatabaseError) {
            guard let number = try log.submit() else { return }
            inFlight.append(
                Submission(
                    number: number, tickets: staged, creations: stagedCreations,
                    end: allowance.stagedBytes, time: EventLoop.monotonicNow()))
            staged.removeAll(keepingCapacity: true)
            stagedCreations.removeAll()
        } catch {
            fail(error)
        }
    }

    private func didPersist(_ result: Result<UInt64, DatabaseError>) {
        switch result {
        case .failure(let error): fail(error)
        case .success(let number):
            var done = 0
            while done < inFlight.count, inFlight[done].number <= number { done += 1 }
            let finished = inFlight[..<done]
            inFlight.removeFirst(done)
            if let submitted = finished.first?.time, let end = finished.last?.end {
                allowance.didWrite(upTo: end, submitted: submitted, at: EventLoop.monotonicNow())
            }
            for submission in finished {
                for (group, replica, ticket) in submission.tickets {
                    didBecomeDurable(group, replica, ticket)
                }
                for completion in submission.creations { completion() }
            }
            submit()
        }
    }

    // MARK: Checkpoints

    /// Makes one engine durable on the worker thread, then calls `completion` on the loop unless that failed. Pass
    /// `isAwaited: false` if a delay of a second or two does no harm: the checkpoint is then paced like a regular one.
    func checkpoint(
        _ engine: any StorageEngine, isAwaited: Bool = true, completion: @escaping () -> Void
    ) {
        guard isAwaited else { return checkpoint([engine], completion: completion) }
        pacing.beginAwaitedCheckpoint(at: EventLoop.runningNow())
        updatePaces()
        checkpoint([engine]) { [unowned self] in
            pacing.endAwaitedCheckpoint()
            completion()
        }
    }

    /// Adjusts the pace of the engines' background writes. Call it at every tick.
    func paceWrites() {
        // A paced tree closes small memtables, which must not pile up.
        updatePaces()
        if pacing.paces.tree != nil { relieveTree() }
    }

    private func updatePaces() {
        guard failure == nil, let pacers else { return }
        let conditions = WritePacing.Conditions(of: self)
        pacers.follow(pacing.decide(conditions, now: EventLoop.runningNow()))
    }

    /// Whether it is time for a checkpoint of all engines. Asked at every tick.
    func wantsCheckpoint(loggedBytesMax: Int) -> Bool {
        schedule.poll(
            at: EventLoop.runningNow(),
            loggedBytesMax: min(loggedBytesMax, space.checkpointBytesMax),
            memtablePercent: lsm?.tableFillPercent ?? 0,
            engines: logTrims.needsCheckpoint
                ? .now : lsm?.defersCompactions == true ? .eventually : .nothing)
    }

    /// Starts a checkpoint of the B+ tree alone if its buffered changes have begun to slow its reads, unless one is
    /// under way. The tree needs that long before the LSM engine has enough changes for a file.
    func relieveTree() {
        let tree = engine(.btree)
        guard !isRelieving, tree.statistics.isCheckpointDue else { return }
        isRelieving = true
        // In the metric, the many small writes of a paced tree would hide slow checkpoints.
        checkpoint([tree], isTimed: pacing.paces.tree == nil) { [unowned self] in
            isRelieving = false
        }
    }

    /// Checkpoints every engine, then releases each replica's log up to its applied position. With a data backup, a
    /// group's log is released no further than its position in `backedUp`. Of the checkpointed entries, the replicas
    /// together keep at most `retainedBytesMax` in memory.
    func checkpoint(
        _ replicas: [GroupReplica], backedUp: [GroupID: LogPosition]?, retainedBytesMax: Int
    ) {
        guard !schedule.isUnderWay, failure == nil else { return }
        schedule.begin(at: EventLoop.runningNow())
        logTrims.beginCheckpoint()
        let positions = replicas.map { ($0, $0.store.state.applied) }
        checkpoint(allEngines) { [unowned self] in
            schedule.end()
            let share = RetentionShare.bytes(
                held: replicas.map { $0.core.retainedBytes }, total: retainedBytesMax)
            for (replica, position) in positions
            where !replica.isInstallingSnapshot && !replica.isFailed {
                guard position.index <= replica.core.lastPosition.index else { continue }
                let needed = replica.isRaftGroup ? backedUp : nil
                let bound = needed.map { $0[replica.group] ?? LogPosition() } ?? position
                replica.raft.limitRetention(to: share)
                spills.compact(
                    replica, upTo: position.index,
                    releasing: bound.index < position.index ? bound : position)
            }
            logTrims.endCheckpoint()
            trimLogIfOwed()
        }
    }

    /// Call it every second.
    func trimLogIfOwed() {
        // The new segment needs a little room before the old ones go.
        guard logTrims.isOwed, !volume.lacks(1 << 20) else { return }
        submit()
        let before = log.totalBytes
        log.trim()
        if log.totalBytes < before { logTrims.didFreeSegments() }
    }

    private func checkpoint(
        _ engines: [any StorageEngine], isTimed: Bool = true, completion: @escaping () -> Void
    ) {
        guard let checkpointGate else {
            let all: PreparedCheckpoint = { () throws(DatabaseError) in
                for engine in engines { try engine.checkpoint() }
            }
            return write([all], isTimed: isTimed, completion: completion)
        }
        // The gate does not cover what is applied before the worker gets to the job.
        var prepared: [PreparedCheckpoint] = []
        for engine in engines { prepared.append(engine.prepareCheckpoint()) }
        checkpointGate.pass { [unowned self, prepared] in
            write(prepared, isTimed: isTimed, completion: completion)
        }
    }

    private func write(
        _ checkpoints: [PreparedCheckpoint], isTimed: Bool, completion: @escaping () -> Void
    ) {
        let duration = isTimed ? metrics.checkpointDuration : nil
        run(
            on: worker,
            { () throws(DatabaseError) in
                let began = Instant.monotonic
                for checkpoint in checkpoints { try checkpoint() }
                duration?.observe(.monotonic - began)
            }, completion: completion)
    }

    // MARK: Space

    /// Schedules the reclamation of a deleted range's disk space. If `isAbandoned`, nothing is ever written to the
    /// range again, so the engine also discards at once what it can.
    func reclaim(_ range: KeyRange, of kind: EngineKind, isAbandoned: Bool = false) {
        guard failure == nil, let end = range.end else { return }
        reclaims.add(range, of: kind, lacksSpace: lacksSpace)
        guard isAbandoned else { return }
        let engine = engine(kind)
        run(
            on: reclaimer,
            { () throws(DatabaseError) in
                try range.start.withRawBytes { (from) throws(DatabaseError) in
                    try end.withRawBytes { (to) throws(DatabaseError) in
                        try engine.discard(from: from, to: to)
                    }
                }
            }, completion: {})
    }

    /// Requests the deletion of the log segments, and of the files of the engine `kind`, that nothing needs any more.
    /// The engine is left out while the disk is almost full (`isSpent`).
    func releaseUnusedSpace(of kind: EngineKind) {
        logTrims.request(isAwaited: true)
        // A round would give up the reserves of a spent disk.
        if !isSpent { reclaims.addSweep(of: kind) }
    }

    func isReclaimPending(in range: KeyRange, of kind: EngineKind) -> Bool {
        reclaims.includes(partOf: range, of: kind)
    }

    /// Deletes the reserve files if the disk is almost full, since dropping a table or replica takes space before it
    /// frees any.
    func releaseReserves() {
        guard isSpent else { return }
        space.didGiveUpReserves()
        probes.submit { [volume] in volume.removeReserves() }
    }

    private var lacksSpace: Bool { lackOfSpareSpace != nil || lackOfSpace != nil }

    /// Starts a background round that frees the disk space of deleted ranges, if one is due.
    func reclaimIfDue() {
        if let pending = reclaims.takeUnsaved() {
            worker.submit { [path] in ReclaimFile(in: path).save(pending) }
        }
        guard let work = reclaims.begin(at: EventLoop.runningNow(), lacksSpace: lacksSpace) else {
            return
        }
        releaseReserves()
        // Not by the reclaimer: a checkpoint may wait for the room of files that it is to drop.
        let affected = engines.filter { work[$0.kind] != nil }.map(\.engine)
        checkpoint(affected) { [unowned self] in compact(work) }
    }

    private func compact(_ work: Reclaims.Work) {
        reclaims.handOver()
        let parts = engines.compactMap { kind, engine in
            work[kind].map { (kind: kind, engine: engine, ranges: $0) }
        }
        checkpoints?.fetch(on: reclaimer) {
            var errors: [EngineKind: DatabaseError] = [:]
            for part in parts {
                do throws(DatabaseError) {
                    try part.engine.reclaim(part.ranges)
                } catch {
                    errors[part.kind] = error
                }
            }
            return errors
        } then: { [unowned self] (errors: [EngineKind: DatabaseError]) in
            for error in parts.compactMap({ errors[$0.kind] }) { report(error) }
            if reclaims.needsLogTrim { logTrims.request(isAwaited: false) }
            reclaims.end(at: EventLoop.runningNow(), failed: Set(errors.keys))
            measure()
        }
    }

    // MARK: Jobs

    /// Runs a job on `thread`, then calls back on the loop unless it failed. A job that lacks space or file descriptors
    /// is retried until the disk closes.
    private func run(
        on thread: WorkerThread, _ job: @escaping @Sendable () throws(DatabaseError) -> Void,
        completion: @escaping () -> Void
    ) {
        guard failure == nil, let checkpoints else { return }
        let number = checkpoints.add(completion)
        let mailbox = checkpoints.mailbox
        let isClosing = isClosing
        thread.submit {
            while true {
                do throws(DatabaseError) {
                    try job()
                    _ = mailbox.post((number, nil))
                    return
                } catch {
                    guard error.fault?.isTransient == true, !isClosing.isSet else {
                        _ = mailbox.post((number, error))
                        return
                    }
                    usleep(Self.retryMicroseconds)
                }
            }
        }
    }

    private static let retryMicroseconds: useconds_t = 100_000

    // MARK: Health

    /// Whether so little space is left that even followers accept no new records.
    var isSpent: Bool { space.isSpent }

    /// Fails the disk permanently. Other code passes its errors to `report`, which decides whether they are fatal.
    func fail(_ error: DatabaseError) {
        guard failure == nil else { return }
        failure = error
        didFail(self)
    }

    /// Measures the sizes of the file system, the log and the engines, for heartbeats.
    func measure() {
        if let found = volume.space {
            size.totalBytes = min(found.totalBytes, DiskReport.bytesMax)
            size.freeBytes = min(found.freeBytes, DiskReport.bytesMax)
        }
        inodes = volume.inodes
        size.fileSystem = volume.fileSystem ?? 0
        size.dataBytes = log.totalBytes
        let countedOpens = engineFigures.fileOpens
        engineFigures = EngineStatistics()
        for engine in allEngines {
            let statistics = engine.statistics
            size.dataBytes += statistics.diskBytes
            engineFigures.add(statistics)
        }
        metrics.engineFileOpens.increment(
            by: max(engineFigures.fileOpens, countedOpens) - countedOpens)
        size.freeBytes = min(size.freeBytes, engineFigures.spaceBytes)
        maintainReserve()
    }

    /// Creates or removes the reserve file, on a thread that never waits for disk space.
    private func maintainReserve() {
        let (volume, total) = (volume, size.totalBytes)
        let unflushed = engineFigures.unflushedBytes
        switch space.update(total: total, free: size.freeBytes, unflushed: unflushed) {
        case .giveUpReserve: probes.submit { volume.removeFirstReserve() }
        case .makeReserve: probes.submit { volume.createReserves(forFileSystemOf: total) }
        case nil: break
        }
    }

    /// Ends threads and closes files; what was submitted is written first.
    func close() {
        isClosing.set()
        pacers?.follow(WritePacing.Paces())
        for engine in allEngines { engine.endWaiting() }
        scheduler.close()
        scrub.close()
        scanner.finish()
        lister.close()
        transferThreads.close()
        spills.close()
        probes.close()
        worker.finish()
        reclaimer.finish()
        log.close()
        pacers?.logDeleter.close()
        checkpoints?.close()
        (staged, stagedCreations, inFlight) = ([], [], [])
        if failure == nil {
            // Only to shorten the next start: the log has everything.
            for engine in allEngines { try? engine.checkpoint() }
            let failed = reclaims.left.filter { (try? engine($0.key).reclaim($0.value)) == nil }
            ReclaimFile(in: path).save(failed)
        }
        for engine in allEngines { engine.close() }
    }
}

/// Tells the threads of a disk that it is closing.
private final class ClosingFlag: Sendable {
    private let flag = Atomic<Bool>(false)
    var isSet: Bool { flag.load(ordering: .relaxed) }
    func set() { flag.store(true, ordering: .relaxed) }
}
