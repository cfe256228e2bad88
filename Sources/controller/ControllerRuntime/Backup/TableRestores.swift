import AdminAPI
import BackupCore
import ClusterReports
import ControllerCore
import DataBackup
import EventLoop
import KVBase
import RPC
import RestoreCore
import SecurityCore
import ShardCore
import Trust

/// Plans restores of single tables from this cluster's backup. It also starts the planned restores, including the
/// whole-cluster restores that `SiteRestores` plans.
final class TableRestores {

    private let context: AdminContext
    private let backups: BackupServices
    private let watermarks: Watermarks
    private let siteRestores: SiteRestores
    private let keyring: Keyring

    init(
        context: AdminContext, backups: BackupServices, watermarks: Watermarks,
        siteRestores: SiteRestores, keyring: Keyring
    ) {
        self.context = context
        self.backups = backups
        self.watermarks = watermarks
        self.siteRestores = siteRestores
        self.keyring = keyring
    }

    /// Starts a job that plans a table's restore. `restoreTable` later starts the plan by the job's number.
    func planRestore(_ call: APICall<API.PlanTableRestore>) throws(DatabaseError) {
        let backup = try backups.requireData()
        let controller = try context.controller()
        let arguments = call.request
        let named = controller.tables.elements.first {
            $0.name == arguments.table && $0.state == .active
        }
        let (recoveryPoint, deletion) = try RecoveryPointParser(now: context.core.clock.time)
            .recoveryPoint(
                arguments.at, live: named?.id)
        var keys = KeyRange.all
        if let from = arguments.from { keys.start = try key(from) }
        if let to = arguments.to { keys.end = try key(to) }
        guard !keys.isEmpty else {
            throw DatabaseError(
                .invalidRequest, "the key range is empty: --from must sort before --to")
        }
        if keys != .all, DatabaseID(tableName: arguments.table) != nil,
            let target = DatabaseID(tableName: arguments.name), target.number > 0
        {
            throw DatabaseError(
                .refused,
                "a key range cannot be restored as a database, because collections would lack"
                    + " their pages; use kvctl keys restore")
        }
        let inquiry = RestoreInquiry(
            table: arguments.table, recoveryPoint: recoveryPoint, deletion: deletion,
            name: arguments.name, keys: keys, cluster: controller.cluster,
            groups: controller.groups.count)
        // The latest writes may not have reached the backup yet.
        watermarks.request(repeatedly: deletion != nil)
        let archive = backup.destination.archive(of: controller.cluster)
        let (id, progress) = try backup.jobs.add(call.context.verb)
        let isDry = call.context.isDry
        let isTime = Sequencer(arguments.at) == nil
        // The live tables supply the names of tables that are newer than the backup's catalog.
        let live = MetadataTables(Array(controller.tables.elements), nextID: .none, asOf: .highest)
        func plan(_ inquiry: RestoreInquiry) {
            startPlanning(
                inquiry, at: recoveryPoint, live, in: archive, job: (id, progress), isTime: isTime,
                isDry: isDry)
        }
        if deletion == nil {
            plan(inquiry)
        } else {
            watermarks.awaitCommitPositions(forTable: arguments.table, since: context.core.loop.now)
            { committed in
                var inquiry = inquiry
                inquiry.deletion?.committed = committed
                plan(inquiry)
            }
        }
        call.succeed(startedJob: id)
    }

    private func startPlanning(
        _ inquiry: RestoreInquiry, at recoveryPoint: Sequencer, _ live: MetadataTables,
        in archive: DataArchive,
        job: (id: UInt64, progress: JobProgress), isTime: Bool, isDry: Bool
    ) {
        let (id, progress) = job
        let deletion = inquiry.deletion
        let clock = isTime ? context.core.clock : nil
        runPlanning(until: context.core.loop.now + Watermarks.timeout) {
            () throws(DatabaseError) -> RestoreRequest in
            let request = try Self.plan(inquiry, live, clock: clock, in: archive, progress)
            guard isDry else { return request }
            // In a real run the nodes find damaged objects, as they read them.
            let assessed =
                deletion == nil
                ? recoveryPoint : request.recoveryPoints.min() ?? request.records.recoveryPoint
            let assessment = try archive.assess(
                at: assessed,
                select: { known in
                    known.adopt(live, at: recoveryPoint)
                    // The catalog can end a table's name shortly before its shards log the drop.
                    if deletion != nil {
                        known.tables = [TableEntry(table: request.source, since: .zero)]
                    }
                    return .table(inquiry.table, keys: inquiry.keys)
                }, progress.advance)
            if let problem = assessment.tables.first(where: { !$0.objects.isEmpty })?.problem {
                throw DatabaseError(.refused, problem)
            }
            return assessment.isComplete ? request : try inquiry.plan(in: assessment.archive)
        } _: { [unowned self] result in
            guard case .success(let request) = result, !isDry,
                request.bytes >= DataBackupManager.foldBytesMin
            else { return planned(result, id, isDry: isDry) }
            backups.data?.change("fold") {
                archive.foldAll()
            } _: { [unowned self] _ in
                planned(result, id, isDry: isDry)
            }
        }
    }

    private func planned(
        _ result: Result<RestoreRequest, DatabaseError>, _ job: UInt64, isDry: Bool
    ) {
        var result = result
        if case .success(let request) = result, let controller = context.core.controller,
            controller.isActive
        {
            var rehearsal = RestoreRehearsal(controller, now: context.core.loop.now)
            if isDry, case .refused(let error) = rehearsal.start(request) {
                result = .failure(error)
            }
            backups.data?.record(plan: [request], of: job, now: context.core.loop.now)
        }
        backups.data?.jobs.end(
            job,
            result.map { request in
                let seconds = context.core.controller?.records.secondsToRestore(
                    bytes: request.tableBytes)
                return JSONValue(encoding: RestorePlanView(request, seconds: seconds))
            })
    }

    /// Runs `work` on a background thread. Until `deadline`, it retries every 500 ms while `work` fails with
    /// `.unavailable`, which means that the writes it needs have not reached the backup yet.
    private func runPlanning(
        until deadline: Instant,
        _ work: @escaping @Sendable () throws(DatabaseError) -> RestoreRequest,
        _ completion: @escaping (Result<RestoreRequest, DatabaseError>) -> Void
    ) {
        backups.data?.threads.run("plan-restore", work) { [unowned self] result in
            guard case .failure(let error) = result, error.code == .unavailable,
                context.core.loop.now < deadline
            else { return completion(result) }
            context.core.loop.schedule(after: .milliseconds(500)) { [unowned self] in
                runPlanning(until: deadline, work, completion)
            }
        }
    }

    /// Loads the backup's catalogue, adds the `live` tables that it lacks, and plans the restore. `clock` is nil if
    /// the recovery point was given as a sequencer, not as a time.
    private static func plan(
        _ inquiry: RestoreInquiry, _ live: MetadataTables, clock: ClusterClock?,
        in archive: DataArchive,
        _ progress: JobProgress
    ) throws(DatabaseError) -> RestoreRequest {
        var inquiry = inquiry
        inquiry.estimateSize = { RestoreSize(of: $0).bytes(in: archive) }
        var known = try archive.load { progress.set(done: $0, total: $1) }
        known.adopt(live, at: inquiry.recoveryPoint)
        // Nothing in the backup can be later than now, apart from the skew of the nodes' clocks.
        if let clock { inquiry.clock = clock.time + Watermarks.clockDifferenceMax }
        return try inquiry.plan(in: known)
    }

    /// Starts restoring one table from the stored plan of the job that the call names, so that exactly the plan that
    /// the operator saw is run.
    func restoreTable(_ call: APICall<API.RestoreTable>) throws(DatabaseError) {
        let job = call.request.job
        let plans =
            try siteRestores.requests(of: job, for: call.caller.principal) ?? backups.data?.plan(
                of: job) ?? []
        // A plan of several tables is started one table at a time.
        let wanted = call.request.table
        guard let request = plans.first(where: { wanted == nil || $0.source.name == wanted }) else {
            throw DatabaseError(
                .refused,
                "restore plan \(job) not found; the active controller may have changed, so retry the restore"
            )
        }
        try keyring.state.authorize(request, by: call.caller.principal)
        context.submit(.restoreTable(request), call)
    }

    private func key(_ text: String) throws(DatabaseError) -> Bytes {
        guard let key = KeyText.key(text) else {
            throw DatabaseError(.invalidRequest, "key \(text): a backslash must be followed by xNN")
        }
        return key
    }
}
