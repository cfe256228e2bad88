// On-demand metadata and data backups, and their verification. The shell does the work; the
// operation carries it across controller failovers and records the outcome.

import KVBase
import ShardCore

/// How far a group's changes must be stored to complete an on-demand backup.
struct GroupWatermark: Sendable {
    var sendAgainAt = Instant.origin
    /// When it had committed one: what it reports from then on includes it, and all that was acknowledged before.
    var loggedAt: Instant?
    var through: GroupBackup.Entry?
}

extension Controller {
    mutating func beginBackup(
        _ kind: OperationRecord.Kind, _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        if let running = operations.open.first(where: { $0.record.kind == kind }) {
            throw isWorkedOn("the backup", running)
        }
        let isOfData = kind == .backupData || kind == .verifyData
        if isOfData { try expectDataBackups() }
        if kind == .backupData, let obstacle = dataBackupObstacle { throw obstacle }
        let writes = kind == .backup || kind == .backupData
        let record = OperationRecord(
            id: operations.takeID(), kind: kind, step: writes ? .writing : .reading,
            group: .none, old: .nowhere, new: .nowhere)
        let place = isOfData ? "the data backup" : "the backup"
        begin(
            OperationChange(record: record, usesIDs: true), request: request,
            !writes
                ? "reads every object of \(place)"
                : isOfData
                    ? "flushes all earlier writes to \(place)"
                    : "stores the metadata and a snapshot of it in the backup",
            now: now, into: &effects)
    }

    /// Controllers of older levels could not even read the operation.
    func expectDataBackups() throws(DatabaseError) {
        if level < .dataBackup, let obstacle = dataBackupObstacle { throw obstacle }
    }

    /// Asks for it once in each controller's time.
    mutating func pumpBackup(
        _ status: OperationStatus, now: Instant, into effects: inout ControllerEffects
    ) {
        guard status.sendAgainAt != .distantFuture else { return }
        let id = status.record.id
        guard status.record.kind != .backupData || isStored(status, now: now) else { return }
        operations.update(id) { $0.sendAgainAt = .distantFuture }
        switch status.record.kind {
        case .backup: effects.append(.backUp(id))
        case .backupData: effects.append(.storeCatalogue(id))
        case .verifyData: effects.append(.verifyData(id))
        default: effects.append(.verifyBackup(id))
        }
    }

    mutating func backupEnded(
        _ id: OperationID, _ result: Result<String, DatabaseError>, now: Instant,
        into effects: inout ControllerEffects
    ) {
        // It may have been cancelled meanwhile.
        guard isActing, let status = operations[id], !status.isStoring, !status.record.isFinished
        else { return }
        let change = OperationChange(record: status.record)
        switch result {
        case .success(let outcome):
            finish(change, as: .done, outcome, now: now, into: &effects)
        case .failure(let error):
            finish(change, as: .failed, error.message, now: now, into: &effects)
        }
    }

    // MARK: Data

    /// Whether everything that was acknowledged before the operation began is in the backup of the data. Sees to it that
    /// the groups say how far that is.
    private mutating func isStored(_ status: OperationStatus, now: Instant) -> Bool {
        let id = status.record.id
        var marks = status.marks ?? SortedRecords()
        var missing = 0
        for log in backedUpLogs {
            var mark = marks[log.id] ?? GroupWatermark()
            if let loggedAt = mark.loggedAt, mark.through == nil, let told = log.told,
                told.at > loggedAt
            {
                mark.through = told.commit
            }
            if let through = mark.through {
                if dataBackup[log.id]?.hasStored(through) != true { missing += 1 }
            } else {
                missing += 1
                if mark.loggedAt == nil, now >= mark.sendAgainAt, let writer = log.writer {
                    _ = outbox.command(writer, .mark(log.group), .marked(id, log.id))
                    mark.sendAgainAt = now + settings.commandTimeout
                }
            }
            marks.set(mark, for: log.id)
        }
        let reached = marks.count - missing
        missing += groupsLackingStreams.count
        let note =
            missing == 0 ? "" : "changes of \(plural(missing, "group")) are not backed up yet"
        operations.update(id) { status in
            status.marks = marks
            status.note = note
            status.reached = UInt64(reached)
        }
        return missing == 0
    }

    /// Brings the backup up to the present. Nothing reports the end: the caller polls the backup.
    mutating func markLogs() {
        guard isActing, level >= .dataBackup, hasDataBackup else { return }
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
            if let told = log.told, told.at > start, let term = told.commit.term {
                positions[log.id] = (term, told.commit.index)
            } else {
                silent.insert(log.id)
            }
        }
        return (positions, silent)
    }

    private struct BackedUpLog {
        /// As the backup knows it.
        var id: GroupID
        var group: GroupID
        /// The node that appends log entries, if any.
        var writer: NodeID?
        /// How far it is committed, and when that was heard.
        var told: (commit: GroupBackup.Entry, at: Instant)?
    }

    /// Of each group its log, without a leader those of the replicas that send.
    private var backedUpLogs: [BackedUpLog] {
        var logs: [BackedUpLog] = []
        for group in groups.elements where group.record.state == .active && group.record.isLed {
            let id = group.record.id
            var log = BackedUpLog(id: id, group: id, writer: serving(id))
            // A new leader does not know at once how far the one before it has committed.
            if let index = group.placementIndex(node: group.leader.node),
                let report = group.reports[index], report.isServing
            {
                log.told = ((report.lastTerm, report.commit), group.reportedAt[index])
            }
            logs.append(log)
        }
        for backup in dataBackup.elements where backup.group.isStream && !backup.isAway {
            logs.append(
                BackedUpLog(
                    id: backup.group, group: backup.source, writer: backup.node,
                    told: backup.replica.map { (commit: (nil, $0.commit), at: $0.at) }))
        }
        return logs
    }

    mutating func markOutcome(
        _ id: OperationID, _ group: GroupID, _ outcome: CommandOutcome, now: Instant
    ) {
        guard outcome.error == nil else { return }
        operations.update(id) { status in
            status.marks?.update(group) { $0.loggedAt = $0.loggedAt ?? now }
        }
    }
}
