import BackupCore
import DataBackup
import KVBase
import Metrics
import NodeCore
import ObjectStore
import ShardCore
import SystemdSupport
import Threads

/// Creates the pages of the base backup, each a copy of the records in one key range. It finds the ranges that are due,
/// reads them on the disk's scanner thread, and uploads them on its own thread. Owned by the loop.
final class PageCopies {
    /// The pause after a check that found nothing due. A new table needs no page if its creation is uploaded by then.
    private static let restTime = Nanoseconds.seconds(5)
    /// The first delay after a failure, which doubles with each further one.
    private static let retryMin = Nanoseconds.seconds(1)
    private static let retryMax = Nanoseconds.seconds(60)

    private let context: NodeContext
    private let replicas: any ReplicaLookup
    private let uploader: ChangeUploader
    private let thread: WorkerThread
    private var isBusy = false
    /// The page being read, and its replica. This is the only lasting reference to the reader, since its view must not
    /// outlive the engine.
    private var current: (reading: PageReading, replica: any HostedReplica)?
    private var notBefore = Instant.origin
    private var failures = 0
    /// The number of shards of each group that need a new backup page.
    private var due: [GroupID: UInt32] = [:]
    /// The groups for which `renew` was called since the last check for due pages began.
    private var renewed: Set<GroupID> = []

    init(_ context: NodeContext, replicas: any ReplicaLookup, _ uploader: ChangeUploader)
        throws(DatabaseError)
    {
        (self.context, self.replicas, self.uploader) = (context, replicas, uploader)
        thread = try WorkerThread(name: "backup-pages")
    }

    /// Starts to copy the next due page, unless one is in progress or a pause has not ended. Call it every second.
    func advance() {
        guard !isBusy, context.now >= notBefore else { return }
        isBusy = true
        renewed = []
        let demands = uploader.current.report.assignments.compactMap { assignment in
            replicas.replica(backedUpAs: assignment.group).map {
                PageDemand(
                    group: assignment.group, shards: $0.store.backedUpShards, gap: assignment.gap,
                    isReadable: $0.isReadable)
            }
        }
        run { [uploader] () throws(DatabaseError) in
            try uploader.ledger.next(demands) { (tables) throws(DatabaseError) in
                try uploader.archive.pages(of: tables)
            }
        } then: { [unowned self] next in
            due = next.due
            publishDue()
            guard let page = next.page else { return rest(renewed.isEmpty ? Self.restTime : .zero) }
            begin(page)
        }
    }

    /// Schedules new pages for these keys, because their existing pages cannot be rolled forward to the present.
    func renew(_ range: KeyRange, of table: TableID, in group: GroupID) {
        renewed.insert(group)
        publishDue()
        thread.submit { [uploader] in uploader.ledger.renew(range, of: table, in: group) }
        if !isBusy, failures == 0 { notBefore = .origin }
    }

    /// Passes the number of shards per group that need a backup page to the uploader, for its report. Controllers wait
    /// for it to reach zero, so it must never be too low.
    private func publishDue() {
        var counts = due
        for group in renewed { counts[group] = max(counts[group] ?? 0, 1) }
        uploader.setPagesDue(counts)
    }

    private func begin(_ due: DuePage) {
        let shard = due.owned.shard
        guard let replica = replicas.replica(backedUpAs: due.group), replica.isReadable,
            replica.store.firstIncompleteCommit == nil,
            replica.store.backedUpShards[shard.id] == due.owned
        else { return rest(.seconds(1)) }
        do throws(DatabaseError) {
            let reading = try PageReading(
                due, from: replica.store, mark: replica.mark, into: uploader.archive,
                at: context.versionTime / 1_000_000, bytesMax: context.limits.backupPageBytesMax)
            current = (reading, replica)
            requestSlice()
        } catch {
            replica.disk.report(error)
            rest(Self.restTime)
        }
    }

    private func requestSlice() {
        guard let disk = current?.replica.disk else { return }
        disk.scheduler.request(.backup) { [weak self] grant in
            self?.readSlice(bytesMax: grant.bytes)
        }
    }

    private func readSlice(bytesMax: Int) {
        guard let (reading, replica) = current else { return }
        context.jobs.run(on: replica.disk.scanner) {
            reading.readSlice(bytesMax: bytesMax)
        } then: { [unowned self] in
            // Only a slice that was read brings this about, and none is read beside it.
            guard let (reading, replica) = current else { return }
            replica.disk.scheduler.charge(.backup, bytes: reading.lastSliceBytes)
            // Views of a removed replica fail, which is not a failure of the backup.
            guard !replica.isFailed else {
                current = nil
                return rest(.seconds(1))
            }
            switch reading.progress {
            case .underWay: requestSlice()
            case .done(let object, let page):
                current = nil
                store(object, page)
            case .failed(let error):
                current = nil
                replica.disk.report(error)
                rest(Self.restTime)
            case .unwritten(let error):
                current = nil
                wait(for: error)
            }
        }
    }

    private func store(_ object: Bytes, _ page: StoredPage) {
        run { [uploader] () throws(DatabaseError) in
            try uploader.archive.store.put(page.name, object)
            uploader.ledger.add(page)
        } then: { [unowned self] _ in
            context.metrics.backupPages.increment()
            context.metrics.backupPageBytes.increment(by: page.bytes)
            failures = 0
            rest(.zero)
            advance()
        }
    }

    private func rest(_ time: Nanoseconds) {
        isBusy = false
        notBefore = context.now + time
    }

    /// Runs a blocking job on the upload thread, and passes its result to `body` on the loop. If the job fails, `body`
    /// is not called, and the base backup backs off.
    private func run<Value: Sendable>(
        _ job: @escaping @Sendable () throws(DatabaseError) -> Value,
        then body: @escaping (Value) -> Void
    ) {
        context.jobs.fetch(on: thread) {
            Result { () throws(DatabaseError) in try job() }
        } then: { [unowned self] outcome in
            switch outcome {
            case .success(let value): body(value)
            case .failure(let error): wait(for: error)
            }
        }
    }

    private func wait(for error: DatabaseError) {
        if failures == 0 {
            context.log.warning("the base backup is delayed", [LogField("reason", error.message)])
        }
        rest(min(Self.retryMin * (1 << UInt64(min(failures, 6))), Self.retryMax))
        failures += 1
    }

    /// Drops the page being read, and ends the upload thread. Call it after the loop has ended and the requests to the
    /// destination were aborted.
    func close() {
        current = nil
        thread.close()
    }
}

extension HostedReplica {
    fileprivate var isReadable: Bool { !isFailed && !isInstallingSnapshot && mark != .zero }
}
