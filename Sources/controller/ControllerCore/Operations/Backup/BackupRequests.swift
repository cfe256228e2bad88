import KVBase
import ShardCore

/// Starts a `BackupOperation`, and delivers the result of the job that the runtime runs for it.
enum BackupRequests {
    static func begin(
        _ kind: OperationRecord.Kind, _ request: RequestID, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) throws(DatabaseError) {
        if let running = cluster.operations.open.first(where: { $0.record.kind == kind }) {
            throw cluster.isWorkedOn("the backup", running)
        }
        if kind == .backupData, let obstacle = cluster.dataBackupObstacle { throw obstacle }
        OperationStore.begin(BackupOperation.start(kind), request: request, &cluster, &outbox)
    }

    static func jobEnded(
        _ id: OperationID, _ result: Result<String, DatabaseError>, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        // It may have been cancelled meanwhile.
        guard outbox.isActive, let status = cluster.operations[id], !status.isStoring,
            !status.record.isFinished
        else { return }
        ActionExecutor.perform(
            BackupOperation.jobEnded(status.record, result), of: id, &cluster, &outbox)
    }

    // MARK: Logs

    /// Asks every group to log a watermark entry, so that the data backup soon includes all writes up to now.
    /// Completion is not reported: the caller polls the backup.
    static func markLogs(_ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        guard outbox.isActive, cluster.hasDataBackup else { return }
        cluster.dataBackup.uploads.flush()
        for log in cluster.backedUpLogs {
            guard let writer = log.writer else { continue }
            outbox.command(writer, .mark(log.group), .hold)
        }
    }
}
