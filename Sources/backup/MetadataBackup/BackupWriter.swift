// Keeps a backup up to date: takes the events of the metadata store, stores them as logs, asks for
// snapshots, and removes what retention no longer wants. Blocks where its destination does, so it
// lives on a thread of its own; time comes in by arguments.

import KVBase
import ObjectStore

public struct BackupSettings: Hashable, Sendable {
    /// Milliseconds between two snapshots.
    public var snapshotEvery: UInt64 = 3_600_000
    /// The number of log objects since the last snapshot at which the next one is taken early. It bounds how many
    /// objects a restore reads.
    public var logsMax = 2_000
    /// The retention period, in milliseconds.
    public var retention: UInt64 = 7 * 86_400_000
    /// The most metadata changes that are buffered while the destination is unavailable. Beyond this limit the buffer
    /// is dropped, and the backup has a gap until the next snapshot.
    public var changesHeldMax = 200_000

    public init() {}
}

public struct BackupWriter: Sendable {
    /// The progress of the metadata backup, as shown to operators.
    public struct Status: Hashable, Sendable {
        /// The newest revision in the backup; `revisionAt` is its time in milliseconds since 1970.
        public var revision: Revision = .none
        public var revisionAt: UInt64 = 0
        public var snapshot: Revision = .none
        public var snapshotAt: UInt64 = 0
        /// The number of objects that this writer has stored; `bytes` is their total size.
        public var objects: UInt64 = 0
        public var bytes: UInt64 = 0
        public var failures: UInt64 = 0
        /// Why the last access to the destination failed; nil if it succeeded.
        public var problem: String?

        public init() {}
    }

    private let archive: BackupArchive
    public var settings: BackupSettings
    private let cluster: UInt64
    public private(set) var status = Status()
    /// The consecutive metadata revisions that wait to be stored as a log object. They normally follow
    /// `status.revision`. After a gap in the backup, they are not stored until a snapshot has closed the gap.
    private var events: [BackupEvent] = []
    private var changeCount = 0
    /// The revision of the next expected event. All earlier ones are stored, buffered or lost.
    private var next: Revision = .none
    private var logsSinceSnapshot = 0
    private var hasGap = false
    private var isReady = false
    /// When retention last ran, in milliseconds since 1970.
    private var prunedAt: UInt64 = 0
    /// The newest object when retention last ran, and for how many milliseconds it had been the
    /// newest.
    private var newest: (name: BackupName, idle: UInt64)?
    private var merge: BackupMerge?
    /// Logs up to this revision have been merged.
    private var mergedThrough = Revision.none

    public init(_ archive: BackupArchive, cluster: UInt64, settings: BackupSettings) {
        self.archive = archive
        self.cluster = cluster
        self.settings = settings
    }

    /// Reads the existing backup at the destination in order to continue it. Returns the first revision whose event the
    /// writer needs, or nil if it needs a snapshot first. Throws if the backup belongs to another cluster.
    public mutating func begin() throws(DatabaseError) -> Revision? {
        try attempt { (writer) throws(DatabaseError) in
            let catalog = try writer.archive.catalog()
            // This read throws if a later release wrote the log, so that its backup is left unchanged. Snapshots are
            // read below.
            if let newest = catalog.objects.last, newest.kind == .log {
                _ = try writer.archive.firstIntact(of: [newest])
            }
            writer.isReady = true
            guard let newest = catalog.newest, let last = catalog.snapshots.last else {
                writer.hasGap = true
                return nil
            }
            // If an object is damaged, the next one shows whose backup this is.
            let intact = try writer.archive.firstIntact(of: [last] + catalog.objects.reversed())
            guard intact?.cluster ?? writer.cluster == writer.cluster else {
                throw DatabaseError(
                    .refused,
                    "\(writer.archive.destination.description) holds the backup of another cluster "
                        + "(\(hex(intact?.cluster ?? 0)))")
            }
            // If the newest snapshot is damaged, a new one is due at once.
            if intact?.name == last {
                writer.status.snapshot = last.to
                writer.status.snapshotAt = last.at
            }
            writer.status.revision = newest
            writer.status.revisionAt = catalog.objects.last { $0.to == newest }?.at ?? last.at
            writer.logsSinceSnapshot = catalog.logs.count { $0.to > last.to }
            writer.next = newest.next()
            return newest.next()
        }
    }

    /// Buffers a metadata revision for the next log object, unless it was already seen. If revisions were skipped or
    /// the buffer is full, drops the buffered events first and records a gap, which a snapshot must close.
    public mutating func append(_ event: BackupEvent) {
        guard isReady, event.revision >= next else { return }
        // Every revision has an event, so those in between were lost.
        if event.revision > next || changeCount + event.changes.count > settings.changesHeldMax {
            loseEvents(before: event.revision)
        }
        next = event.revision.next()
        events.append(event)
        changeCount += event.changes.count
    }

    /// Drops the buffered events and records that those before `revision` are lost, so that a snapshot must close the
    /// gap. Later events are buffered until then, since some may be newer than the snapshot.
    public mutating func loseEvents(before revision: Revision) {
        events.removeAll()
        changeCount = 0
        next = max(next, revision)
        hasGap = true
    }

    /// Whether some metadata changes are not in the backup yet.
    public var isBehind: Bool { !isReady || hasGap || hasEvents }

    /// Whether a snapshot is due: after a gap, after `logsMax` logs, or periodically if the metadata has changed.
    public func wantsSnapshot(now: UInt64) -> Bool {
        isReady
            && (hasGap || logsSinceSnapshot >= settings.logsMax
                || isDue(since: status.snapshotAt, now)
                    && (hasEvents || status.revision > status.snapshot))
    }

    /// Whether `time` and `now` differ by `snapshotEvery` in either direction, since the clock that
    /// gave `time` may have been ahead.
    private func isDue(since time: UInt64, _ now: UInt64) -> Bool {
        max(time, now) - min(time, now) >= settings.snapshotEvery
    }

    /// Whether any buffered metadata revisions wait to be stored as a log.
    public var hasEvents: Bool { !events.isEmpty }

    /// Stores the buffered events as one log object. Does nothing while a gap waits for a snapshot to close it.
    public mutating func flush() throws(DatabaseError) {
        guard !hasGap, let first = events.first, let last = events.last else { return }
        try store(
            BackupObject(
                name: BackupName(logFrom: first.revision, to: last.revision, at: last.at),
                cluster: cluster, contents: .log(events)))
        status.revision = last.revision
        status.revisionAt = last.at
        logsSinceSnapshot += 1
        events.removeAll()
        changeCount = 0
    }

    /// Flushes the buffered events, and then stores `snapshot`, which was taken at `at` (milliseconds since 1970). This
    /// closes a gap in the backup, unless revisions after the snapshot were lost too.
    public mutating func store(
        _ snapshot: MetadataSnapshot, at: UInt64, progress: (BackupProgress) -> Void = { _ in }
    ) throws(DatabaseError) {
        // Logs go on from whatever was stored before, so that no revision in between is lost.
        try flush()
        var records = snapshot.records
        for index in records.indices { records[index].lease = .none }
        var object = BackupObject(
            name: BackupName(snapshotAt: snapshot.revision, at: at), cluster: cluster,
            contents: .snapshot(records))
        if status.revision < snapshot.revision { object.gapFrom = status.revision.next() }
        try store(object, progress)
        status.snapshot = snapshot.revision
        status.snapshotAt = at
        logsSinceSnapshot = 0
        // Without a gap the logs go on as they did, over the snapshot's revision.
        guard hasGap else { return }
        status.revision = snapshot.revision
        status.revisionAt = at
        events.removeAll { $0.revision <= snapshot.revision }
        changeCount = events.reduce(0) { $0 + $1.changes.count }
        next = max(next, snapshot.revision.next())
        // Events after the snapshot may have been lost as well: the next one is to close that gap.
        hasGap = (events.first?.revision ?? next) > snapshot.revision.next()
    }

    /// Checks that the destination's listing can still restore the newest stored revision. Returns false if it cannot,
    /// as after the destination was emptied or remounted, and then records a gap that a snapshot must close.
    public mutating func checkDestination() throws(DatabaseError) -> Bool {
        try attempt { (writer) throws(DatabaseError) in
            guard writer.isReady, !writer.hasGap else { return true }
            let catalog = try writer.archive.catalog()
            guard catalog.path(to: writer.status.revision) == nil else { return true }
            let newest = catalog.spans.last { $0.lowerBound <= writer.status.revision }
            writer.status.revision = newest?.upperBound ?? .none
            writer.status.revisionAt =
                catalog.objects.last { $0.to == writer.status.revision }?.at ?? 0
            let snapshot = catalog.snapshots.last { $0.to <= writer.status.revision }
            writer.status.snapshot = snapshot?.to ?? .none
            writer.status.snapshotAt = snapshot?.at ?? 0
            writer.hasGap = true
            return false
        }
    }

    /// Whether retention (`prune`) should run although no snapshot was just stored: neither has happened for
    /// `snapshotEvery`, and there is no gap or unfinished merge. `now` is in milliseconds since 1970.
    public func wantsPruning(now: UInt64) -> Bool {
        isReady && !hasGap && !isMerging && isDue(since: prunedAt, now)
            && isDue(since: status.snapshotAt, now)
    }

    /// Applies retention as of `now` (milliseconds since 1970): plans which expired objects to delete and which logs to
    /// merge, for `mergeStep` to carry out. Also deletes what interrupted writes left behind.
    public mutating func prune(now: UInt64) throws(DatabaseError) {
        let before = prunedAt
        prunedAt = now
        try attempt { (writer) throws(DatabaseError) in
            let catalog = try writer.archive.catalog()
            let surplus = writer.surplus(of: catalog, since: before, now: now)
            try writer.archive.destination.sweep()
            let rest = catalog.without(Set(surplus))
            writer.merge = BackupMerge(
                rest.mergeable(above: writer.mergedThrough), deleting: surplus)
            writer.mergedThrough = rest.snapshots.last?.to ?? .none
        }
    }

    /// Returns the objects that retention can delete at `now`; it last ran at `before`. A clock that jumps ahead ages
    /// objects by at most an eighth of the retention period, or by `snapshotEvery` if that is longer.
    private mutating func surplus(
        of catalog: BackupCatalog, since before: UInt64, now: UInt64
    ) -> [BackupName] {
        guard let last = catalog.objects.last else { return [] }
        let stepMax = max(settings.retention / 8, settings.snapshotEvery)
        var idle = newest?.name == last ? newest?.idle ?? 0 : 0
        let seen = newest?.name == last ? before : last.at
        idle += min(now - min(now, seen), stepMax)
        newest = (last, idle)
        return catalog.surplus(keeping: settings.retention, idle: idle, stepMax: stepMax)
    }

    /// Whether `mergeStep` has something to do.
    public var isMerging: Bool { merge != nil }

    /// Performs one step of the deletions and log merges that `prune` planned. After a failure, the remaining steps are
    /// dropped until the next `prune`.
    public mutating func mergeStep() throws(DatabaseError) {
        do throws(DatabaseError) {
            if try merge?.step(archive, cluster: cluster) == false { merge = nil }
        } catch {
            merge = nil
            mergedThrough = .none
            throw error
        }
    }

    // MARK: Helpers

    private mutating func store(
        _ object: BackupObject, _ progress: (BackupProgress) -> Void = { _ in }
    ) throws(DatabaseError) {
        try attempt { (writer) throws(DatabaseError) in
            writer.status.bytes += UInt64(try writer.archive.store(object, progress: progress))
            writer.status.objects += 1
        }
    }

    /// Runs an access to the destination, and records its result in the status.
    private mutating func attempt<Value>(
        _ body: (inout BackupWriter) throws(DatabaseError) -> Value
    ) throws(DatabaseError) -> Value {
        do throws(DatabaseError) {
            let value = try body(&self)
            status.problem = nil
            return value
        } catch {
            status.failures += 1
            status.problem = error.message
            throw error
        }
    }
}
