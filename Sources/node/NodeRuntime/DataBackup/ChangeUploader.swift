// Buffers applied changes until they are backed up, and uploads those assigned to this node.
//
// One thread holds the changes, consults `ChangeTap` and writes to disk; another does the blocking
// I/O to the backup destination.

import BackupCore
import DataBackup
import KVBase
import Metrics
import ObjectStore
import ReplicationCore
import ShardCore
import StorageAPI
import Synchronization
import SystemdSupport
import Threads
import WireProtocol

final class ChangeUploader: Sendable {
    /// The uploader's state, published so that the event loop can read it without waiting.
    struct Published: Sendable {
        var report = BackupReport()
        /// How far each group's log may be released, as of the last time that the upload progress was made durable.
        var neededLog: [GroupID: LogPosition] = [:]
        /// The position up to which each group is stored (`ChangeTap.progress`).
        var progress: [BackupProgress] = []
        /// When the uploader last updated this.
        var time = Instant.origin
    }

    /// A replica's state at startup, with a view of its engine.
    struct Recovered: Sendable {
        var source: SpanSource
        var view: any EngineSnapshot
    }

    private struct State {
        var tap: ChangeTap
        /// The time of the last tick.
        var now: Instant
        var relievedAt = Instant.origin
        /// The latest result of `ChangeTap.neededLog`.
        var neededLog: [GroupID: LogPosition] = [:]
        var settledAt = Instant.origin
        /// The bytes of changes received since `settledAt`.
        var unsettledBytes = 0
        /// The error of the latest upload, or an empty string if it succeeded.
        var problem = ""
        /// The number of shards of each group that need a new page in the base backup.
        var pagesDue: [GroupID: UInt32] = [:]
    }

    /// The lowest value of `deliveriesMax`, in bytes: enough for a burst of writes, yet small enough for a small
    /// machine.
    private static let deliveriesMin = 64 << 20
    /// How long Raft logs are retained for the backup after the uploader last published its state, as when its disk
    /// hangs.
    private static let silenceMax = Nanoseconds.seconds(120)
    private static let maintenanceInterval = Nanoseconds.seconds(1)
    private static let settleInterval = Nanoseconds.seconds(10)
    /// The bytes of changes after which the upload progress is saved ahead of `settleInterval`, because a restart reads
    /// all of the log that was not released.
    private static let settleBytes = 64 << 20

    let archive: DataArchive
    let ledger: PageLedger
    private let spool: ChangeSpool
    private let metrics: NodeMetrics
    private let log: ComponentLog
    /// The mutable state. Only `thread` uses it, so the lock is never contended.
    private let state: Mutex<State>
    private let outlook: Mutex<Published>
    private let thread: WorkerThread
    private let sender: WorkerThread
    /// The bytes that the loop has delivered and the thread has not processed yet.
    private let deliveries = Atomic<Int>(0)
    /// The limit for `deliveries`. If the spool's disk stalls, the backup loses changes rather than the node running out of
    /// memory.
    private let deliveriesMax: Int
    private let isTicking = Atomic<Bool>(false)

    /// Creates the uploader and its two threads. `memoryBytes` is the memory that the whole process may use, from which
    /// the buffer limits are derived.
    init(
        _ archive: DataArchive, spool: ChangeSpool, memoryBytes: UInt64, metrics: NodeMetrics,
        log: ComponentLog, now: Instant, ledger: PageLedger = PageLedger()
    ) throws(DatabaseError) {
        self.ledger = ledger
        self.archive = archive
        self.spool = spool
        self.metrics = metrics
        self.log = log
        let bounds = ChangeTap.Bounds(spoolBytes: spool.bytesMax, memoryBytes: memoryBytes)
        deliveriesMax = max(Self.deliveriesMin, bounds.nodeBytes / 4)
        state = Mutex(State(tap: ChangeTap(bounds: bounds), now: now))
        outlook = Mutex(Published(time: now))
        thread = try WorkerThread(name: "backup")
        sender = try WorkerThread(name: "backup-send")
    }

    // MARK: From the loop

    var current: Published { outlook.withLock { $0 } }

    /// Returns the position up to which each group's log may be released. Returns nil if the uploader has been silent
    /// for `silenceMax`, so that the backup no longer restricts the release.
    func neededLog(at now: Instant) -> [GroupID: LogPosition]? {
        let known = current
        return now - known.time < Self.silenceMax ? known.neededLog : nil
    }

    func receive(_ applied: AppliedChanges) {
        let bytes = applied.byteCount
        // Later changes then do not continue the earlier ones, so the backup of their groups starts over.
        guard deliveries.load(ordering: .relaxed) < deliveriesMax else {
            return log.warning("the backup will have a gap: cannot buffer changes on disk")
        }
        deliveries.add(bytes, ordering: .relaxed)
        edit { [self] state in
            for part in applied.parts {
                state.tap.hold(part.run, at: applied.time) { applied.add(part, to: &$0) }
            }
            state.unsettledBytes += bytes
            deliveries.subtract(bytes, ordering: .relaxed)
        }
    }

    /// Starts the uploads and maintenance that are due. Ticks that arrive while the thread is busy count as one.
    func tick(at now: Instant) {
        guard !isTicking.exchange(true, ordering: .relaxed) else { return }
        edit { [self] state in
            isTicking.store(false, ordering: .relaxed)
            state.now = now
            send(&state)
            guard now - state.relievedAt >= Self.maintenanceInterval else { return }
            state.relievedAt = now
            relieve(&state)
            if now - state.settledAt >= Self.settleInterval
                || state.unsettledBytes >= Self.settleBytes
            {
                settle(&state)
            }
            look(&state)
        }
    }

    func follow(_ assignments: [UploadAssignment], interval: Nanoseconds? = nil) {
        edit { $0.tap.follow(assignments, interval: interval) }
    }

    func didStore(_ progress: [BackupProgress]) {
        edit { state in
            for one in progress { state.tap.didStore(one.group, through: one.stored) }
        }
    }

    func beginFirstCapture(_ group: GroupID, at position: LogPosition) {
        edit { $0.tap.beginFirstCapture(group, at: position) }
    }

    /// Resumes capturing a group whose replica has installed a snapshot at `position`. Calls `completion` once
    /// `current` reports the changes that the replica now lacks.
    func begin(
        _ group: GroupID, at position: LogPosition, via completions: Completions,
        then completion: @escaping () -> Void
    ) {
        completions.run(
            on: thread,
            { [self] in
                state.withLock { state in
                    state.tap.begin(group, at: position)
                    look(&state)
                }
            }, then: completion)
    }

    func forget(_ group: GroupID) { edit { $0.tap.forget(group) } }

    /// Sets how many shards of each group need a backup page. An unlisted group has not been examined, and counts as 1.
    func setPagesDue(_ due: [GroupID: UInt32]) { edit { $0.pagesDue = due } }

    private func edit(_ body: @escaping @Sendable (inout State) -> Void) {
        thread.submit { [self] in state.withLock { body(&$0) } }
    }

    // MARK: Storing

    private func send(_ state: inout State) {
        guard let shipment = state.tap.nextToSend(at: state.now) else { return }
        sender.submit { [self] in
            let problem = store(shipment)
            edit { [self] state in
                if let problem, state.problem.isEmpty {
                    log.warning(
                        "cannot upload changes to the backup", [LogField("reason", problem)])
                }
                state.problem = problem ?? ""
                state.tap.didSend(shipment, isStored: problem == nil, at: state.now)
                send(&state)
                look(&state)
            }
        }
    }

    /// Uploads one object of changes to the backup, on the sender's thread. Returns the error message if that fails,
    /// and otherwise nil.
    private func store(_ shipment: ChangeTap.Upload) -> String? {
        do throws(DatabaseError) {
            let (name, bytes) = try object(shipment)
            try archive.store.put(name, bytes)
            metrics.backupObjects.increment()
            metrics.backupBytes.increment(by: UInt64(bytes.count))
        } catch {
            metrics.backupFailures.increment()
            return error.message
        }
        for part in shipment.parts { ledger.record(part.run, part.changes) }
        return nil
    }

    private func object(
        _ shipment: ChangeTap.Upload
    ) throws(DatabaseError) -> (name: String, bytes: Bytes) {
        guard let number = shipment.spooled else { return try encode(shipment) }
        do throws(DatabaseError) {
            return try spool.read(number)
        } catch {
            edit { $0.tap.didLose(number) }
            throw error
        }
    }

    private func encode(
        _ shipment: ChangeTap.Upload
    ) throws(DatabaseError) -> (name: String, bytes: Bytes) {
        let object = try archive.encodeChanges(shipment.parts.map { ($0.run, $0.changes) })
        return (object.name, object.bytes)
    }

    // MARK: Disk

    /// Spools each group's changes up to its index in `ends`, as far as the spool has room, and saves the upload
    /// progress, so that a restart needs none of those log entries. Then calls `completion` on the loop.
    func makeDurable(
        through ends: [GroupID: LogIndex], via completions: Completions,
        then completion: @escaping () -> Void
    ) {
        completions.run(
            on: thread,
            { [self] in
                guard !ends.isEmpty else { return }
                state.withLock { state in
                    relieve(&state, urgent: ends)
                    settle(&state)
                }
            }, then: completion)
    }

    /// Spools to disk the changes that exceed the memory or age limits, and each group's changes up to its index in
    /// `urgent`.
    private func relieve(
        _ state: inout State, isEnding: Bool = false, urgent: [GroupID: LogIndex] = [:]
    ) {
        while let shipment = state.tap.nextToSpool(
            at: state.now, isEnding: isEnding, urgent: urgent)
        {
            do throws(DatabaseError) {
                let (name, bytes) = try encode(shipment)
                try recordStored(state.tap)
                let number = try spool.write(name, bytes)
                state.tap.didSpool(shipment, as: number, bytes: UInt64(bytes.count))
            } catch {
                log.warning(
                    "cannot buffer backup changes on disk",
                    [LogField("reason", error.message)])
                state.tap.couldNotSpool(at: state.now)
            }
        }
    }

    /// Saves the upload progress, which a restart needs to continue, and then releases the spooled objects and log
    /// entries that are uploaded.
    private func settle(_ state: inout State) {
        (state.settledAt, state.unsettledBytes) = (state.now, 0)
        do throws(DatabaseError) {
            try recordStored(state.tap)
        } catch {
            // A full disk must get its log back. Should the process end now, the backup starts
            // over.
            log.warning(
                "cannot save the backup's progress", [LogField("reason", error.message)])
        }
        state.neededLog = state.tap.neededLog(at: state.now)
        for number in state.tap.removeObsoleteObjects() { spool.delete(number) }
    }

    private func recordStored(_ tap: ChangeTap) throws(DatabaseError) {
        try spool.record(tap.stored.map { BackupProgress(group: $0.group, stored: $0.position) })
    }

    private func look(_ state: inout State) {
        if state.tap.consumeClosedGap() { settle(&state) }
        var report = state.tap.report(state.problem, at: state.now)
        for index in report.assignments.indices {
            report.assignments[index].pagesDue =
                state.pagesDue[report.assignments[index].group] ?? 1
        }
        let outlook = Published(
            report: report,
            neededLog: state.neededLog,
            progress: state.tap.progress.map { BackupProgress(group: $0, stored: $1) },
            time: state.now)
        self.outlook.withLock { $0 = outlook }
    }

    // MARK: Start and end

    private let holdsViews = Atomic(false)

    /// Whether `recover` is still reading its engine views. Discarding engine files now would make those reads fail,
    /// and leave a gap in the backup.
    var isRecovering: Bool { holdsViews.load(ordering: .acquiring) }

    /// Recovers the changes that the previous process did not upload, from the spool and from the replicas' logs and
    /// engines. Call it before anything new is applied.
    func recover(_ replicas: [Recovered]) {
        holdsViews.store(true, ordering: .releasing)
        edit { [self] state in
            recoverSpool(&state)
            let noted = spool.savedProgress()
            for replica in replicas {
                let source = replica.source
                // What is stored or on disk need not be read.
                let known = [
                    state.tap.end(of: source.group),
                    noted.first { $0.group == source.group }?.stored,
                ].compactMap(\.self).max { $0.index < $1.index }
                if let span = try? source.read(behind: known, from: replica.view) {
                    state.tap.hold(span.run, at: state.now) { $0.append(contentsOf: span.changes) }
                }
                state.tap.begin(source.group, at: source.applied)
            }
            for replica in replicas { replica.view.release() }
            holdsViews.store(false, ordering: .releasing)
            state.tap.forget(allBut: Set(replicas.map(\.source.group)))
            for one in noted { state.tap.didStore(one.group, through: one.stored) }
            settle(&state)
        }
    }

    private func recoverSpool(_ state: inout State) {
        func warn(_ error: DatabaseError) {
            log.warning(
                "cannot read buffered backup changes",
                [LogField("reason", error.message)])
        }
        var found: [ChangeTap.SpooledObject] = []
        do throws(DatabaseError) {
            for (number, name) in try spool.recover() {
                do throws(DatabaseError) {
                    let (set, bytes) = try archive.changeSet(name, in: spool.objects)
                    found.append(
                        ChangeTap.SpooledObject(number: number, bytes: bytes, runs: set.runs))
                } catch {
                    warn(error)
                    // An object that was encrypted with another key may be readable at the next start.
                    if error.fault == .damaged { spool.delete(number) }
                }
            }
        } catch {
            warn(error)
        }
        state.tap.recover(found, at: state.now)
    }

    /// Spools all changes that are not uploaded yet, and ends the threads.
    func close() {
        archive.store.abort()
        sender.close()
        edit { [self] state in
            relieve(&state, isEnding: true)
            settle(&state)
        }
        thread.finish()
    }
}
