// Metadata backup on the active controller, and its status for operators.

import AdminAPI
import Configuration
import ControllerCore
import EventLoop
import KVBase
import MetadataBackup
import MetadataCore
import MetadataStore
import ObjectStore

/// Metadata backup state, confined to the event loop thread.
final class BackupManager {
    let service: BackupService
    let jobs = BackupJobs()
    let threads: BackgroundJobs
    let verifications: BackupVerifications<BackupVerificationView>

    /// Of the service; 0 while this controller does not act.
    var session: UInt64 = 0
    var watch: WatchID?

    init(_ service: BackupService, _ loop: EventLoop) {
        self.service = service
        threads = BackgroundJobs(loop)
        verifications = BackupVerifications(
            "backup-verify", loop, note: service.metrics.verified)
    }

    func close() {
        verifications.stop()
        service.close()
        threads.close()
        verifications.close()
    }
}

extension ControllerServer {

    // MARK: Reload

    /// Of what is here, the times of the backup follow.
    func reload(_ settings: Settings) {
        backup?.service.settings = BackupSettings(settings)
    }

    // MARK: Feeding

    func startBackup() {
        guard let backup, let controller else { return }
        updateBackupFormat()
        backup.session = backup.service.begin(cluster: controller.cluster)
    }

    func updateBackupFormat() {
        if let level = controller?.level { backup?.service.follow(level) }
    }

    func stopBackup() {
        guard let backup, backup.session != 0 else { return }
        backup.session = 0
        backup.service.end()
        backup.verifications.stop()
        if let watch = backup.watch { home.metadata?.cancel(watch) }
        backup.watch = nil
    }

    func receive(_ wish: BackupService.Wish) {
        guard let backup else { return }
        switch wish {
        case .watch(let session, let from):
            guard session == backup.session else { return }
            watchForBackup(backup, from: from)
        case .snapshot(let session):
            guard session == backup.session, let state = home.state else { return }
            // A copy shares its memory: the records are gathered on the backup's thread.
            backup.service.take {
                MetadataSnapshot(revision: state.revision, records: state.range(prefix: []))
            }
        case .forced(let job, let error):
            let id = OperationID(UInt32(job))
            if let error {
                // The next controller to act asks for it again; that may be this one.
                guard error.code != .notLeader else { return }
                step(.backupEnded(id, .failure(error)))
            } else {
                let written = backup.service.status.writer
                step(
                    .backupEnded(
                        id,
                        .success(
                            "a metadata snapshot of revision \(written.snapshot) was stored "
                                + "in \(backup.service.destination.description) and verified")))
            }
        }
    }

    /// An operator asked for a backup.
    func backUp(_ id: OperationID) {
        guard let backup else { return endWithoutBackup(id) }
        backup.service.force(job: UInt64(id.rawValue))
    }

    /// An operator asked what the backup is worth.
    func verifyBackup(_ id: OperationID) {
        guard let backup else { return endWithoutBackup(id) }
        let archive = backup.service.archive
        backup.verifications.run(id) { (job) throws(DatabaseError) in
            let found = try archive.verify(progress: job.goOn)
            return (
                BackupVerificationView(found, destination: archive.destination.description),
                found.summary
            )
        } ended: { [unowned self] in
            step(.backupEnded(id, $0))
        }
    }

    func verifyNoMore(_ id: OperationID) {
        backup?.verifications.stop(id)
        dataBackup?.verifications.stop(id)
    }

    private func endWithoutBackup(_ id: OperationID) {
        loop.schedule(after: .zero) { [unowned self] in
            step(.backupEnded(id, .failure(Self.hasNoBackup)))
        }
    }

    private static let hasNoBackup = DatabaseError(
        .refused,
        "this cluster has no backup of its metadata: set backup.destination of every node and controller "
            + "(or, for metadata alone, backup.to) to a directory or s3://...")

    private func watchForBackup(_ backup: BackupManager, from: Revision?) {
        guard let store = home.metadata, let state = home.state else { return }
        if let watch = backup.watch { store.cancel(watch) }
        backup.watch = nil
        let next = state.revision.next()
        if let from, from > next {
            return backup.service.refuse(
                DatabaseError(
                    .refused,
                    "the backup holds revision \(from.rawValue - 1) but the metadata is at \(state.revision): their "
                        + "histories have diverged; set another backup.destination or backup.to"))
        }
        let session = backup.session
        let handler: (Result<MetadataEvent, MetadataError>) -> Void = { [unowned self] result in
            guard session == backup.session else { return }
            switch result {
            case .success(let event):
                backup.service.append(
                    BackupEvent(
                        revision: event.revision,
                        at: EventLoop.wallClockNanoseconds() / 1_000_000, changes: event.changes))
            case .failure:
                backup.watch = nil
                // A store ends what follows it when the metadata leaves it.
                guard !moves.isFrozen else { return }
                watchForBackup(backup, from: nil)
            }
        }
        if let from, let watch = try? store.watch(prefix: [], from: from, handler) {
            backup.watch = watch
            return
        }
        // What lies between is forgotten: a snapshot takes its place.
        backup.service.loseEvents(before: next)
        backup.watch = try? store.watch(prefix: [], from: next, handler)
    }

    // MARK: Moves of the metadata

    /// Why the backup fails; nil when it does not, or there is none.
    var backupProblem: String? {
        guard let backup, let problem = backup.service.status.problem else { return nil }
        return "the backup in \(backup.service.destination.description) fails: \(problem)"
    }

    /// What the backup lacks below `revision`; nil for nothing, or when there is no backup.
    func backupObstacle(before revision: Revision) -> String? {
        guard let backup else { return nil }
        let held = backup.service.status.writer.revision
        guard held.next() < revision else { return nil }
        return backupProblem
            ?? "the backup in \(backup.service.destination.description) holds revision \(held) "
            + "and has not reached \(revision.rawValue - 1)"
    }

    // MARK: What operators see

    func backupStatus(_ backup: BackupManager) -> BackupStatusView {
        let status = backup.service.status
        let writer = status.writer
        var view = BackupStatusView(
            destination: backup.service.destination.description,
            revision: writer.revision.rawValue, revisionAt: writer.revisionAt,
            snapshot: writer.snapshot.rawValue, snapshotAt: writer.snapshotAt,
            lastSuccess: status.lastSuccess,
            lagSeconds: status.lag(at: loop.now) / 1_000,
            objects: writer.objects, bytes: writer.bytes, failures: status.failures,
            problem: status.problem ?? "",
            snapshotEverySeconds: backup.service.settings.snapshotEvery / 1_000,
            keepSeconds: backup.service.settings.keep / 1_000)
        view.isEncrypted = backup.service.archive.isEncrypted
        view.sharedDestination = settings.backup?.sharedDestination
        return view
    }

    // MARK: Verbs

    private func keeper() throws(DatabaseError) -> BackupManager {
        guard let backup else { throw Self.hasNoBackup }
        return backup
    }

    func showBackup(_ call: APICall<API.BackupStatus>) throws(DatabaseError) {
        call.succeed(backupStatus(try keeper()))
    }

    func startBackupNow(_ call: APICall<API.BackUpMetadata>) throws(DatabaseError) {
        _ = try keeper()
        submit(.backup, call)
    }

    func startVerification(_ call: APICall<API.VerifyBackup>) throws(DatabaseError) {
        _ = try keeper()
        submit(.verifyBackup, call)
    }

    func showVerification(_ call: APICall<API.ShowBackupVerification>) throws(DatabaseError) {
        call.succeed(try keeper().verifications.result(of: call.request.operation))
    }

    func showBackupJob(_ call: APICall<API.ShowBackupJob>) throws(DatabaseError) {
        call.succeed(try keeper().jobs.view(call.request.job))
    }

    func listBackup(_ call: APICall<API.ListBackup>) throws(DatabaseError) {
        try start(call) { (archive, _) throws(DatabaseError) in
            BackupListView(
                try archive.catalog(), destination: archive.destination.description)
        }
    }

    func showBackedUpState(_ call: APICall<API.ShowBackup>) throws(DatabaseError) {
        let text = call.request.at ?? BackupPoint.newest.text
        guard let moment = BackupPoint(text) else {
            throw DatabaseError(
                .invalidRequest,
                "the argument 'at' must be newest, revision:N or time:MILLISECONDS, not "
                    + "'\(text)'")
        }
        try start(call) { (archive, progress) throws(DatabaseError) in
            let state = try archive.state(
                at: moment, now: EventLoop.wallClockNanoseconds() / 1_000_000
            ) { progress.set(done: $0, total: $1) }
            return try BackupContentsView(state, destination: archive.destination.description)
        }
    }

    private func start<Request, View>(
        _ call: APICall<Request>,
        _ work: @escaping @Sendable (BackupArchive, JobProgress) throws(DatabaseError) -> View
    ) throws(DatabaseError) where Request.Response == BackupJobView<View> {
        let backup = try keeper()
        let archive = backup.service.archive
        let (id, progress) = try backup.jobs.add(call.context.verb)
        backup.threads.run("backup-job") { () throws(DatabaseError) -> JSONValue in
            JSONValue(encoding: try work(archive, progress))
        } _: { result in
            backup.jobs.end(id, result)
        }
        call.succeed(startedJob: id)
    }
}
