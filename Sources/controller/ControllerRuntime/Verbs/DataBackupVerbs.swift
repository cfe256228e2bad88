// The backup of the data as operators ask for it, and as the active controller looks after it.

import AdminAPI
import BackupCore
import ClusterReports
import ControllerCore
import DataBackup
import EventLoop
import KVBase
import MetadataBackup
import ObjectStore
import RPC
import RestoreCore
import SecurityCore
import ShardCore
import WireProtocol

extension ControllerServer {
    private static let hasNoDataBackup = DatabaseError(
        .refused,
        "no data backup is configured on this controller: set backup.destination (or data-backup.to) of "
            + "every controller and node to a shared directory or s3://...")

    // MARK: Keeping

    /// Called twice a second.
    func keepDataBackup() {
        siteRestores.expire()
        guard let keeper = dataBackup, let controller, controller.isActing else { return }
        keeper.keep(
            controller, clocks: retentionClocks, now: loop.now,
            holes: { [unowned self] in step(.backupHoles($0)) },
            ended: { [unowned self] in step(.backupEnded($0, $1)) })
        keeper.metrics.update(controller, keeper.summary, now: loop.now)
    }

    private var retentionClocks: RetentionClocks {
        let own = EventLoop.wallClockNanoseconds()
        let nodes = sessions.values.compactMap { session -> UInt64? in
            guard session.connection.peer?.role == .node,
                let offset = session.connection.peerClockOffset
            else { return nil }
            return UInt64(clamping: Int64(clamping: own) + offset)
        }
        return RetentionClocks(controller: own, nodes: nodes, store: nil, newestObject: 0)
    }

    func storeCatalogue(_ id: OperationID) {
        guard let keeper = dataBackup else { return endWithoutDataBackup(id) }
        keeper.storeCatalogue(for: id)
    }

    func verifyData(_ id: OperationID) {
        guard let keeper = dataBackup, let controller else { return endWithoutDataBackup(id) }
        let archive = keeper.place.archive(of: controller.cluster)
        keeper.verifications.run(id) { (job) throws(DatabaseError) in
            let found = DataVerificationView(
                try archive.verify(job.goOn), destination: archive.store.description)
            return (found, found.outcome)
        } ended: { [unowned self] in
            step(.backupEnded(id, $0))
        }
    }

    private func endWithoutDataBackup(_ id: OperationID) {
        loop.schedule(after: .zero) { [unowned self] in
            step(.backupEnded(id, .failure(Self.hasNoDataBackup)))
        }
    }

    // MARK: Verbs

    func dataKeeper() throws(DatabaseError) -> DataBackupManager {
        guard let dataBackup else { throw Self.hasNoDataBackup }
        return dataBackup
    }

    func showDataBackup(_ call: APICall<API.DataBackupStatus>) throws(DatabaseError) {
        call.succeed(try views().dataBackup(DataBackupState(try dataKeeper())))
    }

    func startDataBackup(_ call: APICall<API.BackUpData>) throws(DatabaseError) {
        _ = try dataKeeper()
        submit(.backUpData, call)
    }

    func startDataVerification(_ call: APICall<API.VerifyDataBackup>) throws(DatabaseError) {
        _ = try dataKeeper()
        submit(.verifyData, call)
    }

    func showDataVerification(_ call: APICall<API.ShowDataVerification>) throws(DatabaseError) {
        call.succeed(try dataKeeper().verifications.result(of: call.request.operation))
    }

    func startDrill(_ call: APICall<API.StartDrill>) throws(DatabaseError) {
        _ = try dataKeeper()
        submit(.drill(table: call.request.table), call)
    }

    func showDataJob(_ call: APICall<API.ShowDataBackupJob>) throws(DatabaseError) {
        call.succeed(try siteRestores.view(of: call.request.job, for: call.caller.principal))
    }

    func listDataBackup(_ call: APICall<API.ListDataBackup>) throws(DatabaseError) {
        let destination = try dataKeeper().place.store.description
        try start(call) { (archive, progress) throws(DatabaseError) in
            DataBackupListView(
                try archive.load { progress.set(done: $0, total: $1) }, destination: destination)
        }
    }

    /// Pins or unpins a recovery point. A pinned one is exempt from retention.
    func pinRecoveryPoint(_ call: APICall<API.KeepRecoveryPoint>) throws(DatabaseError) {
        let note = call.request.value ?? ""
        let ends = call.request.enabled == false
        let moment =
            ends
            ? try recoveryPoints.sequencer(call.request.at)
            : try recoveryPoints.pastSequencer(call.request.at)
        let keeper = try dataKeeper()
        guard let controller else { throw notActing }
        let archive = keeper.place.archive(of: controller.cluster)
        let (id, _) = try keeper.jobs.add(call.context.verb)
        keeper.change("keep-moment") { () throws(DatabaseError) -> JSONValue in
            var known = try archive.load()
            let before = known.kept.count
            known.kept.removeAll { $0.moment == moment }
            guard !ends || known.kept.count < before else {
                throw DatabaseError(
                    .refused, "no such recovery point is kept; see: kvctl backup points")
            }
            if !ends {
                if let oldest = known.oldest, moment < oldest {
                    throw DatabaseError(
                        .refused,
                        "the backup does not cover \(moment.utc): it begins at \(oldest.utc)")
                }
                known.kept.append(PinnedRecoveryPoint(moment: moment, note: note))
            }
            try archive.store(catalogue: known)
            return JSONValue(encoding: NothingView())
        } _: { result in
            keeper.jobs.end(id, result)
        }
        call.succeed(startedJob: id)
    }

    /// Reads what a restore would take; `restoreTable` then starts it by the job's number.
    func planRestore(_ call: APICall<API.PlanTableRestore>) throws(DatabaseError) {
        let keeper = try dataKeeper()
        guard let controller else { throw notActing }
        let arguments = call.request
        let named = controller.tables.elements.first {
            $0.name == arguments.table && $0.state == .active
        }
        let (moment, deletion) = try recoveryPoints.recoveryPoint(arguments.at, live: named?.id)
        var keys = KeyRange.all
        if let from = arguments.from { keys.start = try key(from) }
        if let to = arguments.to { keys.end = try key(to) }
        guard !keys.isEmpty else {
            throw DatabaseError(
                .invalidRequest, "the key range is empty: --from must sort before --to")
        }
        // Earlier releases accept a range of `_keys`.
        if keys != .all, DatabaseID(tableName: arguments.table) != nil,
            let target = DatabaseID(tableName: arguments.name), target.number > 0
        {
            throw DatabaseError(
                .refused,
                "a key range cannot be restored as a database, because collections would lack"
                    + " their pages; use kvctl keys restore")
        }
        let inquiry = RestoreInquiry(
            table: arguments.table, moment: moment, deletion: deletion,
            name: arguments.name, keys: keys, cluster: controller.cluster,
            groups: controller.groups.count)
        // What was written a moment ago is on its way to the backup.
        requestWatermarks(repeatedly: deletion != nil)
        let archive = keeper.place.archive(of: controller.cluster)
        let (id, progress) = try keeper.jobs.add(call.context.verb)
        let isDry = call.context.isDry
        let isTime = Sequencer(arguments.at) == nil
        // Names tables that are newer than the catalog.
        let live = MetadataTables(Array(controller.tables.elements), nextID: .none, asOf: .highest)
        func plan(_ inquiry: RestoreInquiry) {
            startPlanning(
                inquiry, at: moment, live, in: archive, job: (id, progress), isTime: isTime,
                isDry: isDry)
        }
        if deletion == nil {
            plan(inquiry)
        } else {
            awaitCommitPositions(forTable: arguments.table, since: loop.now) { committed in
                var inquiry = inquiry
                inquiry.deletion?.committed = committed
                plan(inquiry)
            }
        }
        call.succeed(startedJob: id)
    }

    private func startPlanning(
        _ inquiry: RestoreInquiry, at moment: Sequencer, _ live: MetadataTables,
        in archive: DataArchive,
        job: (id: UInt64, progress: JobProgress), isTime: Bool, isDry: Bool
    ) {
        let (id, progress) = job
        let deletion = inquiry.deletion
        runPlanning(until: loop.now + Self.planPatience) {
            () throws(DatabaseError) -> RestoreRequest in
            let request = try Self.plan(inquiry, live, isTime: isTime, in: archive, progress)
            guard isDry else { return request }
            // In a real run the nodes find damaged objects, as they read them.
            let assessed =
                deletion == nil ? moment : request.moments.min() ?? request.records.moment
            let assessment = try archive.assess(
                at: assessed,
                select: { known in
                    known.adopt(live, at: moment)
                    // The catalog can end a table's name shortly before its shards log the drop.
                    if deletion != nil {
                        known.tables = [TableEntry(table: request.source, since: .zero)]
                    }
                    return .table(inquiry.table, keys: inquiry.keys)
                }, progress.goOn)
            if let problem = assessment.tables.first(where: { !$0.objects.isEmpty })?.problem {
                throw DatabaseError(.refused, problem)
            }
            return assessment.isComplete ? request : try inquiry.plan(in: assessment.archive)
        } _: { [unowned self] result in
            guard case .success(let request) = result, !isDry,
                request.bytes >= DataBackupManager.foldBytesMin
            else { return planned(result, id, isDry: isDry) }
            dataBackup?.change("fold") {
                archive.foldAll()
            } _: { [unowned self] _ in
                planned(result, id, isDry: isDry)
            }
        }
    }

    /// Makes idle groups log a watermark. A request for a flush or drop asks again while it waits: a group may have no
    /// leader yet, or one whose clock has not reached the time of another group's flush.
    func requestWatermarks(repeatedly: Bool) {
        step(.markLogs)
        guard repeatedly else { return }
        for delay in [500, 2_000, 4_000, 7_000] as [UInt64] {
            loop.schedule(after: .milliseconds(delay)) { [unowned self] in
                if controller?.isActing == true { step(.markLogs) }
            }
        }
    }

    private func planned(
        _ result: Result<RestoreRequest, DatabaseError>, _ job: UInt64, isDry: Bool
    ) {
        var result = result
        if case .success(let request) = result, let controller, controller.isActing {
            var rehearsal = RestoreRehearsal(controller, now: loop.now)
            if isDry, case .refused(let error) = rehearsal.start(request) {
                result = .failure(error)
            }
            dataBackup?.note(plan: [request], of: job, now: loop.now)
        }
        dataBackup?.jobs.end(
            job,
            result.map { request in
                let seconds = controller?.secondsToRestore(bytes: request.tableBytes)
                return JSONValue(encoding: RestorePlanView(request, seconds: seconds))
            })
    }

    /// Retries `work` while the writes that it needs are still on their way to the backup.
    private func runPlanning(
        until deadline: Instant,
        _ work: @escaping @Sendable () throws(DatabaseError) -> RestoreRequest,
        _ completion: @escaping (Result<RestoreRequest, DatabaseError>) -> Void
    ) {
        dataBackup?.threads.run("plan-restore", work) { [unowned self] result in
            guard case .failure(let error) = result, error.code == .unavailable, loop.now < deadline
            else { return completion(result) }
            loop.schedule(after: .milliseconds(500)) { [unowned self] in
                runPlanning(until: deadline, work, completion)
            }
        }
    }

    /// `isTime`: the recovery point was given as a wall-clock time.
    private static func plan(
        _ inquiry: RestoreInquiry, _ live: MetadataTables, isTime: Bool, in archive: DataArchive,
        _ progress: JobProgress
    ) throws(DatabaseError) -> RestoreRequest {
        var inquiry = inquiry
        inquiry.estimateSize = { RestoreSize(of: $0).bytes(in: archive) }
        var known = try archive.load { progress.set(done: $0, total: $1) }
        known.adopt(live, at: inquiry.moment)
        // Clocks of nodes differ a little, and nothing that was found is of later than now.
        if isTime { inquiry.clock = EventLoop.wallClockNanoseconds() + clockDifferenceMax }
        return try inquiry.plan(in: known)
    }

    static let planPatience = Nanoseconds.seconds(10)
    static let clockDifferenceMax: UInt64 = 2_000_000_000

    func restoreRevocations(_ call: APICall<API.RestoreRevocations>) throws(DatabaseError) {
        let revocations = try call.request.revocations.map { (entry) throws(DatabaseError) in
            guard let kind = Identity.Kind(rawValue: entry.kind), Identity.isValidName(entry.name),
                entry.through < CertificateSerial.issuedAt(.max)
            else {
                throw DatabaseError(
                    .invalidRequest, "invalid revocation of \(entry.kind) '\(entry.name)'")
            }
            return Revocation(identity: Identity(kind, entry.name), through: entry.through)
        }
        step(
            .securityRequest(operationRequest(from: call.caller, call.token), .inherit(revocations))
        )
    }

    /// Starts what was planned: what an operator saw is what is done.
    func restoreTable(_ call: APICall<API.RestoreTable>) throws(DatabaseError) {
        let job = call.request.job
        let plans =
            try siteRestores.requests(of: job, for: call.caller.principal) ?? dataBackup?.plan(
                of: job) ?? []
        // Of several tables one at a time.
        let wanted = call.request.table
        guard let request = plans.first(where: { wanted == nil || $0.source.name == wanted }) else {
            throw DatabaseError(
                .refused,
                "restore plan \(job) not found; the active controller may have changed, so retry the restore"
            )
        }
        try authorize(request, by: call.caller.principal)
        submit(.restoreTable(request), call)
    }

    private func start<Request, View>(
        _ call: APICall<Request>,
        _ work: @escaping @Sendable (DataArchive, JobProgress) throws(DatabaseError) -> View
    ) throws(DatabaseError) where Request.Response == BackupJobView<View> {
        let keeper = try dataKeeper()
        guard let controller else { throw notActing }
        let archive = keeper.place.archive(of: controller.cluster)
        let (id, progress) = try keeper.jobs.add(call.context.verb)
        keeper.threads.run("data-backup") { () throws(DatabaseError) in
            JSONValue(encoding: try work(archive, progress))
        } _: { result in
            keeper.jobs.end(id, result)
        }
        call.succeed(startedJob: id)
    }

    var recoveryPoints: RecoveryPointParser {
        RecoveryPointParser(now: EventLoop.wallClockNanoseconds())
    }

    private func key(_ text: String) throws(DatabaseError) -> Bytes {
        guard let key = KeyText.key(text) else {
            throw DatabaseError(.invalidRequest, "key \(text): a backslash must be followed by xNN")
        }
        return key
    }
}
