// The active controller's part in data backup. Nodes upload changes and pages; the controller
// maintains the catalogue, merges changes, deletes obsolete objects and serves operator requests,
// all on background threads.

import BackupCore
import ClusterReports
import ControllerCore
import DataBackup
import EventLoop
import Glibc
import KVBase
import ObjectStore
import ShardCore

/// Runs the maintenance rounds of the data backup, and holds its state. Confined to the event loop thread.
final class DataBackupManager {
    /// The usual time between two maintenance rounds. Events such as a new or dropped table start a round earlier.
    static let interval = Nanoseconds.seconds(300)
    /// The time between two maintenance rounds while an operator's request waits for a new table's data to reach the
    /// backup.
    private static let arrivalInterval = Nanoseconds.seconds(1)
    /// How soon a maintenance round runs after a group reports a gap in its backed-up log. By then the entries after
    /// the gap are stored, so that the round finds the affected key ranges as `BackupHole`s.
    private static let gapDelay = Nanoseconds.seconds(15)
    private static let retryInterval = Nanoseconds.seconds(15)

    let destination: DataBackupDestination
    let jobs = BackupJobs()
    let threads: BackgroundJobs
    let keyReads: KeyReads
    let verifications: BackupVerifications<DataVerificationView>
    private let upkeep: BackgroundJobs
    let metrics: DataBackupMetrics
    /// The restore plans and when each was made, by job ID. They are kept so that a restore runs exactly the plan that
    /// the operator saw.
    private var plans: [UInt64: (at: Instant, requests: [RestoreRequest])] = [:]

    private(set) var summary: DataBackupSummary?
    private(set) var problem: String?
    /// If the backup destination was found emptied, the time of the last maintenance round before that, in milliseconds
    /// since 1970. Nil if there is no such loss to report.
    private(set) var emptiedAfter: UInt64?
    private var tables: [Table] = []
    /// When this controller first saw each active table. A recently seen table may have nothing in the backup yet,
    /// which is not treated as a loss.
    private var tablesSeen: [TableID: Instant] = [:]
    private var isTorn = false
    private var gaps: [LogIndex] = []
    /// The gaps in each group's backed-up log that are known to be harmless, because every table was restorable despite
    /// them in an operator-requested maintenance round.
    private(set) var harmlessGaps: [GroupID: LogIndex] = [:]
    private var nextAt = Instant.origin
    private var isRunning = false
    /// Whether the running round began before this controller last became a standby, so that its result is ignored.
    private var isOutdated = false
    /// The operations that wait for a maintenance round to store the backup's catalogue. `since` is when the
    /// operation's first round started, or nil if none has yet.
    private var waiting: [(operation: OperationID, since: Instant?)] = []
    /// The last log index that each group had reported as uploaded at the time `at`. A later round checks that those
    /// entries are visible in the backup.
    private var storedBefore: (at: Instant, groups: [GroupID: LogIndex])?

    init(_ destination: DataBackupDestination, metrics: DataBackupMetrics, _ loop: EventLoop) {
        self.destination = destination
        self.metrics = metrics
        threads = BackgroundJobs(loop)
        keyReads = KeyReads(loop)
        verifications = BackupVerifications("data-verify", loop, record: metrics.verified)
        upkeep = BackgroundJobs(loop)
    }

    func close() {
        verifications.stop()
        destination.store.abort()
        keyReads.close()
        threads.close()
        verifications.close()
        upkeep.close()
    }

    /// Stops verifications and key reads, and forgets all state, when this controller becomes a standby. Another
    /// controller may change the backup before this one is active again.
    func standDown() {
        verifications.stop()
        keyReads.endAll()
        metrics.standDown()
        plans = [:]
        summary = nil
        problem = nil
        emptiedAfter = nil
        tables = []
        tablesSeen = [:]
        harmlessGaps = [:]
        nextAt = .origin
        waiting = []
        isOutdated = isRunning
        storedBefore = nil
    }

    /// Keeps a job's restore plan for `planTime`, during which retention deletes nothing that the plan needs.
    func record(plan: [RestoreRequest], of job: UInt64, now: Instant) { plans[job] = (now, plan) }

    func plan(of job: UInt64) -> [RestoreRequest] { plans[job]?.requests ?? [] }

    private static let planTime = Nanoseconds.seconds(600)

    /// Runs `work`, which may change the backup's catalogue, on the background queue of the maintenance rounds, so that
    /// neither undoes the other's write.
    func change<Value: Sendable>(
        _ name: String, _ work: @escaping @Sendable () throws(DatabaseError) -> Value,
        _ completion: @escaping (Result<Value, DatabaseError>) -> Void
    ) {
        upkeep.run(name, work, completion)
    }

    /// Before a restore of at least this many bytes, the backup's change objects are merged, because otherwise each
    /// shard would read all of them.
    static let foldBytesMin: UInt64 = 256 << 20

    /// Requests a maintenance round, which stores the backup's catalogue, as soon as possible. The `ended` callback of
    /// `maintain` then reports the result for `operation`.
    func storeCatalogue(for operation: OperationID) {
        waiting.append((operation, nil))
        nextAt = .origin
    }

    /// Starts a maintenance round if one is due. Called twice a second on the active controller. `holes` receives the
    /// key ranges to copy again, and `ended` the results of the operations that waited for the round.
    func maintain(
        _ controller: Controller, clocks: RetentionClocks, now: Instant,
        holes: @escaping ([BackupHole]) -> Void,
        ended: @escaping (OperationID, Result<String, DatabaseError>) -> Void
    ) {
        guard controller.hasDataBackup, !isRunning else { return }
        let present = controller.tables.elements.filter { $0.state == .active }
        let isTorn = controller.dataBackup.elements.contains(where: \.hasLostChanges)
        let gaps = controller.dataBackup.elements.map(\.gap).filter { $0 != .none }
        if gaps != self.gaps { (self.gaps, nextAt) = (gaps, min(nextAt, now + Self.gapDelay)) }
        guard now >= nextAt || (present != tables || isTorn != self.isTorn) && problem == nil
        else { return }
        isRunning = true
        tables = present
        self.isTorn = isTorn
        tablesSeen = Dictionary(
            uniqueKeysWithValues: present.map { ($0.id, tablesSeen[$0.id] ?? now) })
        let settled = tablesSeen.filter { now - $0.value >= Self.firstStoreTime }
        nextAt = now + Self.interval
        let (archive, keep) = (
            destination.archive(of: controller.cluster), controller.dataBackupKeep
        )
        // A recent plan may be started at any time, so its recovery point is still in use.
        plans = plans.filter { now - $0.value.at < Self.planTime }
        let inUse =
            (plans.values.flatMap(\.requests).map(\.records.recoveryPoint)
            + [controller.oldestRecoveryPointInUse, keyReads.recoveryPoints.min()].compactMap { $0 })
            .min()
        let operations = waiting.map { (operation: $0.operation, since: $0.since ?? now) }
        waiting = []
        let streams = controller.backedUpStreams
        let stored = Self.stored(as: controller)
        let awaited = operations.isEmpty ? [:] : stored
        let reportedGaps = Dictionary(
            uniqueKeysWithValues: controller.dataBackup.elements.map { ($0.group, $0.gap) })
        let known = entriesDueToBeVisible(stored, now: now)
        upkeep.run("data-catalogue") { () throws(DatabaseError) -> DataBackupSummary in
            try Self.expect(awaited, in: archive)
            return try Self.runRound(
                archive, present, clocks, keep: keep.count, inUse: inUse, streams: streams,
                stored: known)
        } _: { [unowned self] result in
            isRunning = false
            guard !exchange(&isOutdated, with: false) else { return }
            // When the oldest table whose data may still be arriving was first seen.
            var arriving = Instant.distantFuture
            switch result {
            case .success(var found):
                if known.isEmpty, awaited.isEmpty { found.sharingProblem = summary?.sharingProblem }
                if !awaited.isEmpty, found.holes.isEmpty { harmlessGaps = reportedGaps }
                if isTorn || !found.holes.isEmpty { nextAt = now + DataBackupState.holesInterval }
                for hole in found.holes where settled[hole.source] == nil && !hole.table.isStream {
                    arriving = min(arriving, tablesSeen[hole.source] ?? .distantFuture)
                }
                found.holes.removeAll { settled[$0.source] == nil }
                recordEmptying(found)
                (summary, problem) = (found, nil)
                // Each node stores an object per second, which may be more than one round merges.
                if found.hasMore { nextAt = now }
                let due = found.holes + found.renewals
                if !due.isEmpty { holes(due) }
            case .failure(let error):
                problem = error.message
                // The next round does not wait for the nodes, and so succeeds.
                if !awaited.isEmpty, error.code == .refused {
                    summary?.sharingProblem = error.message
                }
                metrics.failed(error)
                nextAt = now + Self.retryInterval
            }
            // These operations arrived during the round.
            if !waiting.isEmpty { nextAt = .origin }
            for (operation, since) in operations {
                if arriving <= since {
                    waiting.append((operation, since))
                    nextAt = min(nextAt, now + Self.arrivalInterval)
                } else {
                    ended(operation, result.flatMap { _ in outcome })
                }
            }
        }
    }

    /// The result for operations that waited for a maintenance round: a failure if any table cannot be restored to its
    /// current state, and otherwise a success message.
    private var outcome: Result<String, DatabaseError> {
        let lacking = Set((summary?.holes ?? []).map(\.table))
        guard let table = tables.first(where: { lacking.contains($0.id) }) else {
            return .success(
                "all earlier writes are backed up in \(destination.store.description): \(summary?.objects ?? 0) objects"
            )
        }
        return .failure(
            DatabaseError(
                .refused,
                "table \(table.name) has no current recovery point until its full backup "
                    + "completes: see kvctl backup status --scope data"))
    }

    /// Updates `emptiedAfter` from a round's summary. It is set if the catalogue has vanished from the destination, and
    /// cleared after a day or when the earlier recovery points reappear, as when a mount was missing.
    private func recordEmptying(_ found: DataBackupSummary) {
        if let last = summary, last.oldest != 0, !found.hadCatalogue {
            emptiedAfter = emptiedAfter ?? last.at
        } else if let time = emptiedAfter,
            // New copies of idle tables are as old as their last watermark.
            found.oldest != 0 && found.oldest + Self.markTime / 1_000_000 < time
                || found.at > time + 86_400_000
        {
            emptiedAfter = nil
        }
    }

    /// Returns the last log index that each group reports as uploaded. It omits inactive groups and the quorum replicas
    /// that other replicas cover for, whose uploads may be gone.
    private static func stored(as controller: Controller) -> [GroupID: LogIndex] {
        var stored: [GroupID: LogIndex] = [:]
        for backup in controller.dataBackup.elements
        where controller.groups[backup.source]?.record.state == .active
            && !backup.isCoveredByOtherOwners
        {
            stored[backup.group] = backup.stored
        }
        return stored
    }

    /// Returns the log index that each group had uploaded at least `interval` ago, which even a mount with a stale
    /// cache must show by now. It omits groups that have uploaded nothing since, and is empty between such checks.
    private func entriesDueToBeVisible(
        _ stored: [GroupID: LogIndex], now: Instant
    ) -> [GroupID: LogIndex] {
        guard let before = storedBefore else {
            storedBefore = (now, stored)
            return [:]
        }
        guard now - before.at >= Self.interval else { return [:] }
        storedBefore = (now, stored)
        return before.groups.filter { stored[$0.key] ?? .none > $0.value }
    }

    /// Blocks until the archive contains each group's log up to its index in `stored`. Throws after
    /// `mountCacheTimeout`: the destination may then be a local directory on each machine, and not a shared one.
    private static func expect(
        _ stored: [GroupID: LogIndex], in archive: DataArchive
    ) throws(DatabaseError) {
        let end = EventLoop.monotonicNow() + mountCacheTimeout
        while !stored.isEmpty, let group = try archive.load().groupBehind(stored) {
            guard EventLoop.monotonicNow() < end else {
                throw DatabaseError(.refused, isElsewhere(group, archive))
            }
            usleep(500_000)
        }
    }

    private static func isElsewhere(_ group: GroupID, _ archive: DataArchive) -> String {
        "the active controller cannot find the backup of group \(group) in \(archive.store.description): "
            + "backup.destination (or data-backup.to) must be the same shared destination on all machines"
    }

    /// A network file system may show stale content for this long.
    private static let mountCacheTimeout = Nanoseconds.seconds(40)

    /// Runs one maintenance round: merges change objects, deletes expired objects, stores the catalogue and summarizes
    /// the backup.
    ///
    /// - `keep`: the retention period in nanoseconds.
    /// - `inUse`: the oldest recovery point that a restore or read still needs.
    /// - `streams`: the backup streams of quorum tables' replicas, with the key ranges that each must contain.
    /// - `stored`: the log index that each group reports as uploaded.
    static func runRound(
        _ archive: DataArchive, _ present: [Table], _ clocks: RetentionClocks, keep: UInt64,
        inUse: Sequencer?, streams: [(stream: TableID, range: KeyRange)] = [],
        stored: [GroupID: LogIndex] = [:], folds: Int? = nil
    ) throws(DatabaseError) -> DataBackupSummary {
        var known = try archive.load()
        _ = known.recordTables(present, at: Sequencer(endOf: clocks.controller))
        var summary = DataBackupSummary(at: clocks.controller / 1_000_000)
        summary.hadCatalogue = !known.catalogue.isEmpty
        // Recent changes are not merged, because a restore is most likely to want them.
        let recent = Sequencer(endOf: clocks.controller - min(clocks.controller, Self.foldAfter))
        summary.sharingProblem = known.groupBehind(stored).map { isElsewhere($0, archive) }
        // Deletion must run even if merging fails, because it frees space in a full destination.
        var obstacle: DatabaseError?
        do throws(DatabaseError) {
            let count = folds ?? foldsPerRound(sets: known.sets.count)
            summary.hasMore =
                try archive.foldStep(&known, before: recent, count: count)
                && !known.foldable(before: recent).isEmpty
        } catch {
            obstacle = error
        }
        var clocks = clocks
        clocks.newestObject = known.newest.time
        clocks.store = archive.store.clock.map { $0 * 1_000_000_000 }
        if let time = clocks.now {
            let horizon = Sequencer(endOf: time - min(time, keep))
            var refused = 0
            do throws(DatabaseError) {
                refused = try archive.deleteSurplus(&known, before: min(horizon, inUse ?? .highest))
            } catch {
                // Without a new catalogue, the objects deleted so far would count as missing.
                obstacle = obstacle ?? error
            }
            if refused > 0 {
                summary.retentionProblem =
                    "the backup destination refused to delete \(refused) expired objects"
            } else if let inUse, inUse < horizon {
                summary.retentionProblem =
                    "objects stored since \(inUse.utc) are retained for a planned or running restore: see kvctl ops list"
            }
        } else {
            summary.retentionProblem =
                "expired backups are not deleted: the clocks of controller, nodes and object "
                + "store differ by more than a minute"
        }
        try archive.store(catalogue: known)
        if let obstacle { throw obstacle }
        (summary.objects, summary.bytes) = known.size
        summary.storageClassProblem = known.archived.min().map {
            "objects in an archive storage class cannot be read (\(known.archived.count), such as \($0)): "
                + "remove the bucket's lifecycle transition and restore them to a readable class"
        }
        let coverage = Coverage(known)
        let spans = present.map { coverage.span(of: $0) }
        let oldest = spans.compactMap { $0?.lowerBound.time }.min()
        summary.oldest = (oldest ?? 0) / 1_000_000
        let current = Sequencer(endOf: clocks.controller - min(clocks.controller, Self.markTime))
        func holes(_ table: TableID, in range: KeyRange = .all) -> [BackupHole] {
            coverage.ends(of: table, in: range, before: current).map {
                BackupHole(table: table, range: $0.range, known: $0.known, isCut: $0.isCut)
            }
        }
        let ofStreams = streams.flatMap { holes($0.stream, in: $0.range) }
        // By table, the latest moment at which one of its streams is cut.
        let cuts = Dictionary(
            ofStreams.filter(\.isCut).map { ($0.source, $0.known) }, uniquingKeysWith: max)
        summary.holes = zip(present, spans).flatMap { table, span in
            guard table.quorum != nil else { return holes(table.id) }
            // One replica may lack something that others have.
            let known = span?.upperBound ?? .zero
            return known < current || known <= cuts[table.id] ?? .zero
                ? [BackupHole(table: table.id, range: .all, known: known, isCut: true)] : []
        }
        summary.holes += ofStreams
        summary.renewals = BackupHole.renewals(
            in: coverage, of: present, streams, now: clocks.now, keep: keep)
        return summary
    }

    /// Returns how many merges one maintenance round performs for a backup with this many object sets. Rounds must be
    /// short, because requests wait for them, but each lists all objects and rewrites the catalogue, so it must merge a
    /// fixed share of them, an eighth, to keep up with many nodes.
    private static func foldsPerRound(sets: Int) -> Int { max(8, sets / 512) }
    private static let foldAfter: UInt64 = 600_000_000_000
    /// The time within which the log entry that creates a table reaches the backup.
    private static let firstStoreTime = Nanoseconds.seconds(30)
    /// The longest time until a watermark, which shows up to when a group's backup is complete, reaches the backup, in
    /// nanoseconds. Idle groups log one each minute, and it takes time to be uploaded.
    private static let markTime: UInt64 = 120_000_000_000
}
