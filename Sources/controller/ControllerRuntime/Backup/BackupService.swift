// Keeps the metadata backup up to date on its own thread, so that a slow destination never delays the event loop.

import DataBackup
import EventLoop
import Glibc
import KVBase
import MetadataBackup
import Metrics
import ObjectStore
import Synchronization
import SystemdSupport
import Threads

/// Writes the metadata backup on its own thread. While the controller is active, the event loop feeds it metadata
/// changes, and it asks the loop to start a metadata watch and to supply snapshots.
final class BackupService: Sendable {
    /// A message from the backup thread to the event loop. `session` is the number that `begin` returned.
    enum Request: Sendable {
        /// Asks the loop to watch the metadata for changes from revision `from` on. If `from` is nil, only the changes
        /// after the next snapshot are needed.
        case watch(session: UInt64, from: Revision?)
        case snapshot(session: UInt64)
        /// Reports that the backup requested with `force(job:)` has ended. The error is nil on success.
        case forced(job: UInt64, DatabaseError?)
    }

    /// The state of the backup, as reported to operators.
    struct Status: Sendable {
        var isRunning = false
        var writer = BackupWriter.Status()
        /// When the oldest change that the backup lacks arrived; nil if it lacks none.
        var behindSince: Instant?
        /// When the backup last succeeded, in milliseconds since 1970.
        var lastSuccess: UInt64 = 0
        var problem: String?
        var failures: UInt64 = 0

        /// Returns the age of the oldest change that the backup lacks, in milliseconds.
        func lag(at now: Instant) -> UInt64 {
            behindSince.map { (now - $0).count / 1_000_000 } ?? 0
        }
    }

    private struct Inbox {
        var session: UInt64 = 0
        /// The ID of the cluster to back up, or nil on a standby.
        var cluster: UInt64?
        var events: [BackupEvent] = []
        /// When the oldest unread event arrived; nil if none has.
        var since: Instant?
        var changeCount = 0
        /// If set, events before this revision were dropped since the backup thread last read the inbox.
        var lostBefore: Revision?
        /// The last events of the previous session, which the thread had not read when that session ended.
        var rest: (session: UInt64, events: [BackupEvent]) = (0, [])
        var refusal: DatabaseError?
        var snapshot: (@Sendable () -> MetadataSnapshot)?
        var forced: [UInt64] = []
        var isClosing = false
    }

    /// The most metadata changes that may wait for the backup thread. Beyond that they are dropped, and a snapshot
    /// closes the gap.
    private static let changesMax = 100_000
    /// A change waits this long to be batched with others, which leaves time to store it within the recovery point
    /// objective of 1 s.
    private static let gatherTime = Nanoseconds.milliseconds(400)
    private static let retryPauseMin = Nanoseconds.milliseconds(250)
    private static let retryPauseMax = Nanoseconds.seconds(15)
    /// The time between two checks that the destination still holds what was stored there.
    private static let checkInterval = Nanoseconds.seconds(30)

    let archive: BackupArchive
    var destination: any ObjectStore { archive.destination }
    private let wanted: Mutex<BackupSettings>
    private let log: ComponentLog
    let metrics: BackupMetrics
    private let mailbox: Mailbox<Request>
    private let inbox = Mutex(Inbox())
    private let wakeUp = TimedSignal()
    private let published = Mutex(Status())
    private let storing = Mutex<BackupProgress?>(nil)
    private let thread: Mutex<NamedThread?> = Mutex(nil)

    /// Starts the backup thread. `receive` handles its requests, on the event loop thread.
    init(
        to destination: any ObjectStore, keys: ArchiveKeys = .none, settings: BackupSettings,
        loop: EventLoop,
        log: ComponentLog, metrics: BackupMetrics, receive: @escaping (Request) -> Void
    ) throws(DatabaseError) {
        archive = BackupArchive(destination, keys: keys)
        wanted = Mutex(settings)
        self.log = log
        self.metrics = metrics
        mailbox = loop.makeMailbox(capacity: 64) { for request in $0 { receive(request) } }
        let started = try NamedThread(name: "backup") { [self] in run() }
        thread.withLock { $0 = started }
    }

    // MARK: The loop's side

    var status: Status { published.withLock { $0 } }

    /// The progress of the snapshot that is being stored, or nil if none is.
    var progress: BackupProgress? { storing.withLock { $0 } }

    /// The backup's snapshot interval and retention period. A change takes effect when the backup thread next wakes.
    var settings: BackupSettings {
        get { wanted.withLock { $0 } }
        set { wanted.withLock { $0 = newValue } }
    }

    /// Starts a session when this controller becomes active, and returns its number.
    func begin(cluster: UInt64) -> UInt64 {
        metrics.enabled.isOn = true
        return send { inbox in
            inbox = Inbox(
                session: inbox.session + 1, cluster: cluster, rest: inbox.rest,
                forced: inbox.forced)
            return inbox.session
        }
    }

    /// Ends the session when this controller stops being active. The thread makes at most one attempt to store the
    /// pending events.
    func end() {
        metrics.enabled.isOn = false
        send { inbox in
            let events = inbox.lostBefore == nil ? inbox.events : []
            inbox = Inbox(
                session: inbox.session + 1, rest: (inbox.session, events), forced: inbox.forced)
        }
    }

    func append(_ event: BackupEvent) {
        send { inbox in
            guard inbox.cluster != nil else { return }
            if inbox.changeCount + event.changes.count > Self.changesMax {
                inbox.events = []
                inbox.changeCount = 0
                inbox.lostBefore = event.revision
            }
            inbox.events.append(event)
            inbox.since = inbox.since ?? EventLoop.monotonicNow()
            inbox.changeCount += event.changes.count
        }
    }

    /// Discards the queued events, and tells the backup thread that the events before `revision` are no longer
    /// available, so that it needs a snapshot.
    func loseEvents(before revision: Revision) {
        send { inbox in
            inbox.events = []
            inbox.changeCount = 0
            inbox.lostBefore = revision
        }
    }

    /// Makes the backup fail with `error` for the rest of the session, because this cluster cannot continue it.
    func refuse(_ error: DatabaseError) { send { $0.refusal = error } }

    /// Responds to a request for a snapshot. `make` is called on the backup's thread.
    func supply(snapshot make: @escaping @Sendable () -> MetadataSnapshot) {
        send { $0.snapshot = make }
    }

    /// Asks the backup thread to store all pending events and a snapshot now. A `.forced` message with the same `job`
    /// reports the result.
    func force(job: UInt64) { send { $0.forced.append(job) } }

    func close() {
        send { $0.isClosing = true }
        destination.abort()
        let ending = thread.withLock { thread in
            defer { thread = nil }
            return thread
        }
        ending?.join()
    }

    private func send<Outcome>(_ body: (inout Inbox) -> Outcome) -> Outcome {
        let response = inbox.withLock { body(&$0) }
        wakeUp.signal()
        return response
    }

    // MARK: The thread's side

    /// The private state of the backup thread.
    private struct Work {
        var session: UInt64 = 0
        var writer: BackupWriter?
        var hasBegun = false
        var isSnapshotAsked = false
        var snapshot: (@Sendable () -> MetadataSnapshot)?
        var refusal: DatabaseError?
        var forced: [UInt64] = []
        /// The forced backups that have ended. They are reported once the status that reflects them is published.
        var ended: [(job: UInt64, error: DatabaseError?)] = []
        var behindSince: Instant?
        var checkAt = Instant.origin
        /// Describes stored objects that have disappeared; nil if none have.
        var loss: String?
        /// Whether to look for obsolete objects, because a new snapshot has been stored.
        var isPruningDue = false
        /// After a failure, nothing is tried before this time.
        var retryAt: Instant?
        var retryPause = BackupService.retryPauseMin
        var lastSuccess: UInt64 = 0
        var problem: String?
        var failures: UInt64 = 0
        /// The part of the writer's byte count that has already been added to the metrics.
        var bytes: UInt64 = 0
        var objects: UInt64 = 0
    }

    /// The time in milliseconds since 1970, which dates stored objects and so determines their age. Retries, batching
    /// and checks use the monotonic clock, or the backup would stall after the wall clock was set back.
    private static var wallClock: UInt64 { EventLoop.wallClockNanoseconds() / 1_000_000 }

    private func run() {
        var work = Work()
        while true {
            let isBusy = work.writer?.hasEvents == true || work.retryAt != nil
            let isMerging = work.writer?.isMerging == true && work.retryAt == nil
            if !isMerging { wakeUp.wait(.milliseconds(isBusy ? 100 : 1_000)) }
            guard receive(&work) else { return }
            if work.writer == nil {
                end(&work, DatabaseError(.notLeader, "this controller is a standby"))
            } else if EventLoop.monotonicNow() >= work.retryAt ?? .origin {
                attempt(&work)
                if work.retryAt == nil { prune(&work) }
            }
            publish(&work)
            for ended in work.ended { post(.forced(job: ended.job, ended.error)) }
            work.ended = []
        }
    }

    private func end(_ work: inout Work, _ error: DatabaseError?) {
        work.ended += work.forced.map { ($0, error) }
        work.forced = []
    }

    /// Moves the inbox into `work`. Returns false when the service is closing.
    private func receive(_ work: inout Work) -> Bool {
        let received = inbox.withLock { inbox in
            let received = inbox
            inbox.events = []
            inbox.since = nil
            inbox.changeCount = 0
            inbox.lostBefore = nil
            inbox.rest = (0, [])
            inbox.snapshot = nil
            inbox.refusal = nil
            inbox.forced = []
            return received
        }
        if received.session != work.session { finish(&work, received.rest) }
        guard !received.isClosing else { return false }
        if received.session != work.session {
            let (forced, lastSuccess) = (work.forced, work.lastSuccess)
            let failures = work.failures
            work = Work(session: received.session, forced: forced, lastSuccess: lastSuccess)
            work.failures = failures
            work.writer = received.cluster.map {
                BackupWriter(archive, cluster: $0, settings: settings)
            }
        }
        work.writer?.settings = settings
        work.forced += received.forced
        if let refusal = received.refusal { work.refusal = refusal }
        if let revision = received.lostBefore { work.writer?.loseEvents(before: revision) }
        for event in received.events { work.writer?.append(event) }
        if let snapshot = received.snapshot { work.snapshot = snapshot }
        if let writer = work.writer, writer.isBehind || work.refusal != nil {
            work.behindSince = work.behindSince ?? received.since ?? EventLoop.monotonicNow()
        }
        return true
    }

    /// Stores the last events of a session that has ended. If that fails, the next active controller stores them.
    private func finish(_ work: inout Work, _ rest: (session: UInt64, events: [BackupEvent])) {
        guard rest.session == work.session, work.problem == nil, work.refusal == nil else { return }
        for event in rest.events { work.writer?.append(event) }
        try? work.writer?.flush()
    }

    /// Does the work that is due, and backs off after a failure.
    private func attempt(_ work: inout Work) {
        do throws(DatabaseError) {
            try proceed(&work, now: EventLoop.monotonicNow())
            if work.problem != nil { log.notice("the metadata backup resumed") }
            work.problem = nil
            work.retryAt = nil
            work.retryPause = Self.retryPauseMin
        } catch {
            metrics.failed(error)
            work.failures += 1
            if work.problem != error.message {
                log.warning(
                    "the metadata backup is failing",
                    [
                        LogField("destination", destination.description),
                        LogField("reason", error.message),
                    ])
            }
            work.problem = error.message
            work.retryAt = EventLoop.monotonicNow() + work.retryPause
            work.retryPause = min(work.retryPause * 2, Self.retryPauseMax)
            work.snapshot = nil
            work.isSnapshotAsked = false
            end(&work, error)
        }
    }

    /// Deletes and merges obsolete objects. A failure is harmless, because the next snapshot triggers another attempt.
    private func prune(_ work: inout Work) {
        let now = Self.wallClock
        do throws(DatabaseError) {
            if work.writer?.isMerging == true {
                try work.writer?.mergeStep()
            } else if work.isPruningDue || work.writer?.wantsPruning(now: now) == true {
                work.isPruningDue = false
                try work.writer?.prune(now: now)
            }
        } catch {
            metrics.failed(error)
            work.failures += 1
            log.warning(
                "cannot delete expired backup objects",
                [
                    LogField("destination", destination.description),
                    LogField("reason", error.message),
                ])
        }
    }

    private func proceed(_ work: inout Work, now: Instant) throws(DatabaseError) {
        guard work.writer != nil else { return }
        if let refusal = work.refusal { throw refusal }
        if !work.hasBegun {
            let from = try work.writer?.begin() ?? nil
            work.hasBegun = true
            work.checkAt = now + Self.checkInterval
            post(.watch(session: work.session, from: from))
        }
        if let make = work.snapshot {
            defer { storing.withLock { $0 = nil } }
            try work.writer?.store(make(), at: Self.wallClock) { step in
                storing.withLock { $0 = step }
            }
            work.snapshot = nil
            work.isSnapshotAsked = false
            end(&work, nil)
            work.isPruningDue = true
        }
        if now >= work.checkAt {
            if try work.writer?.checkDestination() == false { record(lossIn: &work) }
            work.checkAt = now + Self.checkInterval
        }
        let isDue = work.behindSince.map { now >= $0 + Self.gatherTime } ?? true
        if isDue || !work.forced.isEmpty { try work.writer?.flush() }
        let isWanted =
            work.writer?.wantsSnapshot(now: Self.wallClock) == true || !work.forced.isEmpty
        if isWanted, !work.isSnapshotAsked {
            work.isSnapshotAsked = true
            post(.snapshot(session: work.session))
        }
        if work.writer?.isBehind == false {
            work.behindSince = nil
            work.loss = nil
            work.lastSuccess = Self.wallClock
        }
    }

    private func record(lossIn work: inout Work) {
        let loss = DatabaseError(
            .storageFailed,
            "the backup objects in \(destination.description) are missing: they were "
                + "deleted, or a different volume is mounted there; storing a new snapshot")
        metrics.failed(loss)
        work.failures += 1
        work.loss = loss.message
        log.warning(
            "objects are missing from the metadata backup", [LogField("reason", loss.message)])
    }

    private func post(_ request: Request) {
        // The mailbox is full only if the loop has stalled or ended.
        while !mailbox.post(request), !inbox.withLock({ $0.isClosing }) { usleep(10_000) }
    }

    private func publish(_ work: inout Work) {
        var status = Status()
        status.isRunning = work.writer != nil
        status.writer = work.writer?.status ?? BackupWriter.Status()
        status.behindSince = work.writer == nil ? nil : work.behindSince
        status.lastSuccess = work.lastSuccess
        status.problem = work.problem ?? work.loss
        status.failures = work.failures
        let final = status
        published.withLock { $0 = final }
        metrics.lag.set(Int64((final.lag(at: EventLoop.monotonicNow()) + 500) / 1_000))
        metrics.lastSuccess.set(Int64(work.lastSuccess / 1_000))
        metrics.revision.set(Int64(status.writer.revision.rawValue))
        metrics.bytes.increment(by: status.writer.bytes - work.bytes)
        metrics.objects.increment(by: status.writer.objects - work.objects)
        work.bytes = status.writer.bytes
        work.objects = status.writer.objects
    }
}
