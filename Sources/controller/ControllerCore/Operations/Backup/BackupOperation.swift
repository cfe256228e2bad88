import KVBase
import ShardCore

/// The cluster state that an on-demand backup reads.
protocol BackupCluster {
    var settings: ControllerSettings { get }
    var backedUpLogs: [BackedUpLog] { get }
    /// The groups of quorum tables in which too few replicas send their changes to the backup.
    var groupsLackingStreams: Set<GroupID> { get }

    /// Returns whether the data backup has the log up to this entry.
    func isBackedUp(_ log: GroupID, through entry: GroupBackup.Entry) -> Bool
}

/// An on-demand backup of the metadata or the data, or a verification of either backup. The controller's runtime does
/// the work as a job. The operation starts the job again after a failover, and records its outcome.
struct BackupOperation: OperationMachine {
    enum Step: Sendable {
        /// Waits until the data backup has all writes that were acknowledged before the operation began.
        case flushLogs
        case startJob
        case awaitJob
    }

    /// The progress of flushing one log to the data backup.
    private struct Watermark: Sendable {
        var sendAgainAt = Instant.origin
        /// When the log was known to have committed the marker entry. Later reports of its commit position include the
        /// marker, and so all writes that were acknowledged before.
        var loggedAt: Instant?
        var through: GroupBackup.Entry?
    }

    private(set) var step: Step
    private var watermarks = SortedRecords<GroupID, Watermark>()

    init(_ kind: OperationRecord.Kind) { step = kind == .backupData ? .flushLogs : .startJob }

    static func start(_ kind: OperationRecord.Kind) -> NewOperation {
        let writes = kind == .backup || kind == .backupData
        let record = OperationRecord(kind: kind, step: writes ? .writing : .reading)
        let description =
            switch kind {
            case .backup: "stores the metadata and a snapshot of it in the backup"
            case .backupData: "flushes all earlier writes to the data backup"
            case .verifyData: "reads every object of the data backup"
            default: "reads every object of the backup"
            }
        return NewOperation(change: OperationChange(record: record), description: description)
    }

    mutating func advance(
        _ operation: OperationSnapshot, in cluster: some BackupCluster, now: Instant
    ) -> [OperationAction] {
        let actions = step == .flushLogs ? flushLogs(in: cluster, now: now) : []
        guard step == .startJob else { return actions }
        step = .awaitJob
        let id = operation.record.id
        let job: ControllerEffect =
            switch operation.record.kind {
            case .backup: .backUp(id)
            case .backupData: .storeCatalogue(id)
            case .verifyData: .verifyData(id)
            default: .verifyBackup(id)
            }
        return actions + [.effect(job)]
    }

    /// Asks each log to append a watermark entry, and moves on to `startJob` once the data backup has all the
    /// watermarks.
    private mutating func flushLogs(in cluster: some BackupCluster, now: Instant)
        -> [OperationAction]
    {
        var actions: [OperationAction] = []
        var missing = 0
        for log in cluster.backedUpLogs {
            var mark = watermarks[log.id] ?? Watermark()
            if let loggedAt = mark.loggedAt, mark.through == nil, let reported = log.reported,
                reported.at > loggedAt
            {
                mark.through = reported.commit
            }
            if let through = mark.through {
                if !cluster.isBackedUp(log.id, through: through) { missing += 1 }
            } else {
                missing += 1
                if mark.loggedAt == nil, now >= mark.sendAgainAt, let writer = log.writer {
                    actions.append(.request(.mark(log.group), to: writer, about: .group(log.id)))
                    mark.sendAgainAt = now + cluster.settings.commandTimeout
                }
            }
            watermarks.set(mark, for: log.id)
        }
        actions.append(.measure(.counted(UInt64(watermarks.count - missing))))
        missing += cluster.groupsLackingStreams.count
        guard missing == 0 else {
            return actions + [.note("changes of \(plural(missing, "group")) are not backed up yet")]
        }
        step = .startJob
        return actions + [.note("")]
    }

    mutating func commandEnded(
        _ outcome: CommandOutcome, about subject: PendingCommands.Subject,
        _ operation: OperationSnapshot, in cluster: some BackupCluster, now: Instant
    ) -> [OperationAction] {
        if case .group(let log) = subject, outcome.error == nil {
            watermarks.update(log) { $0.loggedAt = $0.loggedAt ?? now }
        }
        return []
    }

    static func jobEnded(_ record: OperationRecord, _ result: Result<String, DatabaseError>)
        -> [OperationAction]
    {
        switch result {
        case .success(let outcome): [.end(record, as: .done, outcome)]
        case .failure(let error): [.end(record, as: .failed, error.message)]
        }
    }

    func cancel(_ operation: OperationSnapshot, in cluster: some BackupCluster, now: Instant)
        -> [OperationAction]
    {
        let record = operation.record
        let end = OperationAction.end(record, as: .cancelled, "stopped by the operator")
        return record.step == .reading ? [.effect(.verifyNoMore(record.id)), end] : [end]
    }
}
