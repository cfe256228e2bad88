import AdminAPI
import Configuration
import ControllerCore
import EventLoop
import KVBase
import MetadataBackup
import MetadataCore
import MetadataStore
import ObjectStore
import SystemdSupport

/// Feeds the metadata's changes and snapshots to the `BackupService` thread while this controller is active, and runs
/// the backups and verifications that operators request.
final class MetadataBackupManager {
    let service: BackupService
    let jobs = BackupJobs()
    let threads: BackgroundJobs
    let verifications: BackupVerifications<BackupVerificationView>

    private let core: CoreDriver
    private let sharedDestination: String?
    private let isMigrating: () -> Bool
    /// The session number that `BackupService.begin` returned; 0 on a standby.
    private var session: UInt64 = 0
    private var watch: WatchID?

    init(
        _ settings: ControllerServerSettings.Backup, core: CoreDriver, metrics: BackupMetrics,
        log: ComponentLog, isMigrating: @escaping () -> Bool
    ) throws(DatabaseError) {
        self.core = core
        self.isMigrating = isMigrating
        sharedDestination = settings.sharedDestination
        var deliver: (BackupService.Request) -> Void = { _ in }
        service = try BackupService(
            to: settings.destination, keys: settings.keys, settings: settings.settings,
            loop: core.loop, log: log, metrics: metrics
        ) { deliver($0) }
        threads = BackgroundJobs(core.loop)
        verifications = BackupVerifications("backup-verify", core.loop, record: metrics.verified)
        deliver = { [unowned self] in receive($0) }
    }

    func close() {
        verifications.stop()
        service.close()
        threads.close()
        verifications.close()
    }

    // MARK: Feeding

    func start() {
        guard let controller = core.controller else { return }
        session = service.begin(cluster: controller.cluster)
    }

    func stop() {
        guard session != 0 else { return }
        session = 0
        service.end()
        verifications.stop()
        if let watch { core.backend.metadata?.cancel(watch) }
        watch = nil
    }

    private func receive(_ request: BackupService.Request) {

        switch request {
        case .watch(let session, let from):
            guard session == self.session else { return }
            startWatch(from: from)
        case .snapshot(let session):
            guard session == self.session, let state = core.backend.state else { return }
            // Copying `state` is cheap, since it shares its memory. The records are gathered on the backup's thread.
            service.supply {
                MetadataSnapshot(revision: state.revision, records: state.range(prefix: []))
            }
        case .forced(let job, let error):
            let id = OperationID(UInt32(job))
            if let error {
                // The next active controller, which may be this one, requests it again.
                guard error.code != .notLeader else { return }
                core.step(.backupEnded(id, .failure(error)))
            } else {
                let written = service.status.writer
                core.step(
                    .backupEnded(
                        id,
                        .success(
                            "a metadata snapshot of revision \(written.snapshot) was stored "
                                + "in \(service.destination.description) and verified")))
            }
        }
    }

    private func startWatch(from: Revision?) {
        guard let store = core.backend.metadata, let state = core.backend.state else { return }
        if let watch { store.cancel(watch) }
        watch = nil
        let next = state.revision.next()
        if let from, from > next {
            return service.refuse(
                DatabaseError(
                    .refused,
                    "the backup holds revision \(from.rawValue - 1) but the metadata is at \(state.revision): their "
                        + "histories have diverged; set another backup.destination or backup.to"))
        }
        let session = self.session
        let handler: (Result<MetadataEvent, MetadataError>) -> Void = { [unowned self] result in
            guard session == self.session else { return }
            switch result {
            case .success(let event):
                service.append(
                    BackupEvent(
                        revision: event.revision,
                        at: EventLoop.wallClockMillis(), changes: event.changes))
            case .failure:
                watch = nil
                // A store ends its watches when the metadata is migrated away.
                guard !isMigrating() else { return }
                startWatch(from: nil)
            }
        }
        if let from, let watch = try? store.watch(prefix: [], from: from, handler) {
            self.watch = watch
            return
        }
        // The events in between are compacted, so a snapshot replaces them.
        service.loseEvents(before: next)
        watch = try? store.watch(prefix: [], from: next, handler)
    }

    // MARK: Operations

    func backUp(_ id: OperationID) {

        service.force(job: UInt64(id.rawValue))
    }

    func verify(_ id: OperationID) {

        let archive = service.archive
        verifications.run(id) { (job) throws(DatabaseError) in
            let found = try archive.verify(progress: job.advance)
            return (
                BackupVerificationView(found, destination: archive.destination.description),
                found.summary
            )
        } ended: { [unowned self] in
            core.step(.backupEnded(id, $0))
        }
    }

    // MARK: Status

    /// Why the backup is failing, or nil if it is not.
    var problem: String? {
        guard let problem = service.status.problem else { return nil }
        return "the backup in \(service.destination.description) fails: \(problem)"
    }

    /// Returns nil if the backup contains every revision below `revision`, and otherwise a message that says why it
    /// does not.
    func obstacle(before revision: Revision) -> String? {

        let held = service.status.writer.revision
        guard held.next() < revision else { return nil }
        return problem
            ?? "the backup in \(service.destination.description) holds revision \(held) "
            + "and has not reached \(revision.rawValue - 1)"
    }

    func statusView() -> BackupStatusView {
        let status = service.status
        let writer = status.writer
        var view = BackupStatusView(
            destination: service.destination.description,
            revision: writer.revision.rawValue, revisionAt: writer.revisionAt,
            snapshot: writer.snapshot.rawValue, snapshotAt: writer.snapshotAt,
            lastSuccess: status.lastSuccess,
            lagSeconds: status.lag(at: core.loop.now) / 1_000,
            objects: writer.objects, bytes: writer.bytes, failures: status.failures,
            problem: status.problem ?? "",
            snapshotEverySeconds: service.settings.snapshotEvery / 1_000,
            keepSeconds: service.settings.retention / 1_000)
        view.isEncrypted = service.archive.isEncrypted
        view.sharedDestination = sharedDestination
        return view
    }
}
