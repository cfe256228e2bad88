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
import WireProtocol

/// The metadata backup and the data backup, each of which is nil unless configured. It routes the core's backup effects
/// to them, and fails operations and calls that need a missing one.
struct BackupServices {
    private static let hasNoBackup = DatabaseError(
        .refused,
        "this cluster has no backup of its metadata: set backup.destination of every node and controller "
            + "(or, for metadata alone, backup.to) to a directory or s3://...")
    private static let hasNoDataBackup = DatabaseError(
        .refused,
        "no data backup is configured on this controller: set backup.destination (or data-backup.to) of "
            + "every controller and node to a shared directory or s3://...")

    let core: CoreDriver
    let metadata: MetadataBackupManager?
    let data: DataBackupManager?

    func requireMetadata() throws(DatabaseError) -> MetadataBackupManager {
        guard let metadata else { throw Self.hasNoBackup }
        return metadata
    }

    func requireData() throws(DatabaseError) -> DataBackupManager {
        guard let data else { throw Self.hasNoDataBackup }
        return data
    }

    // MARK: Effects

    func backUpMetadata(_ id: OperationID) {
        guard let metadata else { return fail(id, Self.hasNoBackup) }
        metadata.backUp(id)
    }

    func verifyMetadata(_ id: OperationID) {
        guard let metadata else { return fail(id, Self.hasNoBackup) }
        metadata.verify(id)
    }

    func storeCatalogue(_ id: OperationID) {
        guard let data else { return fail(id, Self.hasNoDataBackup) }
        data.storeCatalogue(for: id)
    }

    func verifyData(_ id: OperationID) {
        guard let data, let controller = core.controller else {
            return fail(id, Self.hasNoDataBackup)
        }
        let archive = data.destination.archive(of: controller.cluster)
        data.verifications.run(id) { (job) throws(DatabaseError) in
            let found = DataVerificationView(
                try archive.verify(job.advance), destination: archive.store.description)
            return (found, found.outcome)
        } ended: { [unowned core] in
            core.step(.backupEnded(id, $0))
        }
    }

    func cancelVerification(_ id: OperationID) {
        metadata?.verifications.stop(id)
        data?.verifications.stop(id)
    }

    private func fail(_ id: OperationID, _ error: DatabaseError) {
        core.loop.schedule(after: .zero) { [unowned core] in
            core.step(.backupEnded(id, .failure(error)))
        }
    }

    // MARK: Maintenance

    /// Starts a maintenance round of the data backup if this controller is active and one is due, and updates the data
    /// backup's metrics. Called twice a second.
    func maintainData(_ sessions: SessionTable) {
        guard let data, let controller = core.controller, controller.isActive else { return }
        data.maintain(
            controller, clocks: retentionClocks(sessions), now: core.loop.now,
            holes: { [unowned core] in core.step(.backupHoles($0)) },
            ended: { [unowned core] in core.step(.backupEnded($0, $1)) })
        data.metrics.update(controller, data.summary, now: core.loop.now)
    }

    private func retentionClocks(_ sessions: SessionTable) -> RetentionClocks {
        let own = core.clock.time
        let nodes = sessions.values.compactMap { session -> UInt64? in
            guard session.connection.peer?.role == .node,
                let offset = session.connection.peerClockOffset
            else { return nil }
            return UInt64(clamping: Int64(clamping: own) &+ offset)
        }
        return RetentionClocks(controller: own, nodes: nodes, store: nil, newestObject: 0)
    }
}
