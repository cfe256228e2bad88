// Connects a `BackupOperation` to the controller: its start, its view of the groups' logs, and the end of its job.

import KVBase
import ShardCore

/// A log that the data backup follows: that of a Raft group, or that of one replica of a quorum table.
struct BackedUpLog {
    /// The backup knows the log under this ID.
    var id: GroupID
    var group: GroupID
    /// The node that appends log entries, if any.
    var writer: NodeID?
    /// How far the log is committed, and when that was reported.
    var reported: (commit: GroupBackup.Entry, at: Instant)?
}

extension Controller: BackupCluster {
    mutating func beginBackup(
        _ kind: OperationRecord.Kind, _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        if let running = operations.open.first(where: { $0.record.kind == kind }) {
            throw isWorkedOn("the backup", running)
        }
        if kind == .backupData || kind == .verifyData { try expectDataBackups() }
        if kind == .backupData, let obstacle = dataBackupObstacle { throw obstacle }
        begin(BackupOperation.start(kind), request: request, now: now, into: &effects)
    }

    /// Controllers that know only older formats could not read the operation.
    func expectDataBackups() throws(DatabaseError) {
        if formatVersion < .dataBackup, let obstacle = dataBackupObstacle { throw obstacle }
    }

    mutating func backupEnded(
        _ id: OperationID, _ result: Result<String, DatabaseError>, now: Instant,
        into effects: inout ControllerEffects
    ) {
        // It may have been cancelled meanwhile.
        guard isActive, let status = operations[id], !status.isStoring, !status.record.isFinished
        else { return }
        perform(BackupOperation.jobEnded(status.record, result), of: id, now: now, into: &effects)
    }

    // MARK: Logs

    /// Brings the backup up to the present. Nothing reports the end: the caller polls the backup.
    mutating func markLogs() {
        guard isActive, formatVersion >= .dataBackup, hasDataBackup else { return }
        dataBackup.uploads.flush()
        for log in backedUpLogs {
            guard let writer = log.writer else { continue }
            _ = outbox.command(writer, .mark(log.group), .hold)
        }
    }

    /// How far the groups' logs are committed, by what their leaders have reported since `start`, and the groups without
    /// such a report. Commands and reports share a connection, so a report includes the commands that ended before it.
    public func commitPositions(reportedAfter start: Instant) -> (
        positions: [GroupID: (term: Term, index: LogIndex)], silent: Set<GroupID>
    ) {
        var positions: [GroupID: (term: Term, index: LogIndex)] = [:]
        var silent: Set<GroupID> = []
        for log in backedUpLogs where !log.id.isStream {
            if let reported = log.reported, reported.at > start, let term = reported.commit.term {
                positions[log.id] = (term, reported.commit.index)
            } else {
                silent.insert(log.id)
            }
        }
        return (positions, silent)
    }

    func isBackedUp(_ log: GroupID, through entry: GroupBackup.Entry) -> Bool {
        dataBackup[log]?.hasStored(entry) == true
    }

    var backedUpLogs: [BackedUpLog] {
        var logs: [BackedUpLog] = []
        for group in groups.elements where group.record.state == .active && group.record.isRaftGroup
        {
            let id = group.record.id
            var log = BackedUpLog(id: id, group: id, writer: serving(id))
            // A new leader does not know at once how far the one before it has committed.
            if let index = group.placementIndex(node: group.leader.node),
                let report = group.reports[index], report.isServing
            {
                log.reported = ((report.lastTerm, report.commit), group.reportedAt[index])
            }
            logs.append(log)
        }
        for backup in dataBackup.elements where backup.group.isStream && !backup.isAway {
            logs.append(
                BackedUpLog(
                    id: backup.group, group: backup.source, writer: backup.node,
                    reported: backup.replica.map { (commit: (nil, $0.commit), at: $0.at) }))
        }
        return logs
    }
}
