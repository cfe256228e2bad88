import KVBase
import ShardCore

/// Restores a table from the data backup, beside the existing tables (docs/internals/data-backup.md).
///
/// The records go shard by shard into a hidden table that no map shows, so a failure or a cancellation
/// leaves nothing behind. The table gets its name once all shards are complete and equal on all replicas.
///
/// A *drill* first digests a live table, then restores it in the same way, compares the two, and drops the copy.
struct TableRestore: OperationMachine {
    enum Step: Sendable {
        /// A drill digests the shards of the live table; see `RestoreDrill`.
        case digestLiveTable
        /// The groups fill and verify the hidden shards; see `ShardRestore`.
        case restoreShards
        /// The table's name is reserved in `_keys`, and the table appears in the cluster map.
        case publishTable
        /// The operation waits until the new table is backed up. Restored records bypass the change
        /// log, so nodes must upload them first.
        case awaitBackup
        /// After a failure or a cancellation, the groups promise to refuse the restore's commands that are still in
        /// flight.
        case declineShards
    }

    private static let copies = RestoreProgress.Limit(perGroup: 2, total: 16)
    /// The limit on concurrent `decline` commands, which make groups refuse the shards of an aborted restore. It is
    /// high, because such a command costs almost nothing.
    private static let declines = RestoreProgress.Limit(perGroup: 256, total: 256)

    let step: Step
    /// The state of the step's shards. It is nil until the step has listed them, and in steps that work on none.
    private(set) var progress: RestoreProgress?

    /// Creates the machine that starts or resumes a stored step. Returns nil if that step is not part of a restore.
    init?(at stored: OperationRecord.Step) {
        switch stored {
        case .reading: step = .digestLiveTable
        case .copying: step = .restoreShards
        case .naming: step = .publishTable
        case .writing: step = .awaitBackup
        case .declining: step = .declineShards
        default: return nil
        }
    }

    // MARK: Steps

    mutating func advance(
        _ operation: OperationSnapshot, in cluster: some TableRestoreCluster, now: Instant
    ) -> [OperationAction] {
        guard let work = operation.record.restore else { return [] }
        let actions: [OperationAction]
        switch step {
        case .restoreShards: return restoreShards(operation, work, in: cluster, now: now)
        case .digestLiveTable:
            actions = RestoreDrill.advance(operation, work, &progress, in: cluster, now: now)
        case .publishTable: actions = publishTable(operation, work, in: cluster)
        case .awaitBackup: actions = awaitBackup(operation, work, in: cluster, now: now)
        case .declineShards: actions = declineShards(operation, work, in: cluster, now: now)
        }
        return [.closeRestoreSource] + actions
    }

    private mutating func restoreShards(
        _ operation: OperationSnapshot, _ work: RestoreRecord,
        in cluster: some TableRestoreCluster, now: Instant
    ) -> [OperationAction] {
        let record = operation.record
        guard let table = cluster.tables[work.table], table.state == .restoring else {
            // Only a successful drill drops its table in this step. Its controller ended before storing the result.
            return record.kind == .drill ? [.end(record, as: work.lastStep, work.drillOutcome)] : []
        }
        var progress = self.progress ?? RestoreProgress(restoring: work, in: cluster.shards)
        defer { self.progress = progress }
        var actions =
            operation.isPaused
            ? progress.hold(isDue: operation.isHoldDue, in: cluster, now: now) : []
        if !operation.isPaused { progress.admit(Self.copies, in: cluster.shards, now: now) }
        var complete: [Shard] = []
        for part in progress.parts {
            guard let shard = cluster.shards[part.shard] else { continue }
            var restore = ShardRestore(part, shard, table, work, operation, now: now)
            let state = restore.advance(&progress, in: cluster)
            actions += restore.actions
            switch state {
            case .inProgress: continue
            case .complete(let restored): complete.append(restored)
            case .damaged(let damage):
                // Stored before the shard is finished, after which no controller would check it again.
                var change = OperationChange(record: record)
                change.record.restore?.damage = damage
                return actions + [.store(change)]
            case .failed(let reason): return actions + Self.abort(record, as: .failed, reason)
            }
        }
        for shard in complete { actions.append(progress.end(shard.id)) }
        actions.append(.measure(progress.measurement(in: cluster.shards)))
        if record.kind == .drill {
            guard progress.isDone else { return actions }
            return actions + Self.discard(record, as: work.lastStep, work.drillOutcome, in: cluster)
        }
        guard progress.isDone || !complete.isEmpty else { return actions }
        var change = OperationChange(record: record, hidden: complete)
        if progress.isDone {
            let restored =
                progress.records == 1
                ? "1 record was" : "\(progress.records.map { "\($0)" } ?? "all") records were"
            change.record.step = .naming
            change.record.outcome = "\(restored) restored\(work.damageRemark)"
        }
        return actions + [.store(change)]
    }

    private func publishTable(
        _ operation: OperationSnapshot, _ work: RestoreRecord, in cluster: some TableRestoreCluster
    ) -> [OperationAction] {
        var record = operation.record
        let tables = cluster.tables
        guard !operation.isPaused else { return [] }
        guard var table = tables[work.table], table.state != .dropping else {
            return [
                .end(record, as: .cancelled, "the table was dropped before the restore finished")
            ]
        }
        guard !tables.isActive(table.id) else {
            let event = ClusterEvent.tableRestored(table: table.name)
            let text = event.text
            record.outcome = "\(text): \(record.outcome)"
            // Logged now, because the table stays even if the operation is cancelled.
            return [.log("operation \(record.id): \(text)", event), .proceed(record, to: .writing)]
        }
        guard tables.procedures[table.id] == nil, tables.lingering.table(named: table.name) == nil
        else { return [] }
        table.state = .creating
        var procedure = TableProcedure(
            table: table, isDrop: false, phase: .commanding, pending: [],
            shards: cluster.shards.elements.filter { $0.table == table.id })
        procedure.operation = record.id
        return [.createTable(procedure)]
    }

    private func awaitBackup(
        _ operation: OperationSnapshot, _ work: RestoreRecord,
        in cluster: some TableRestoreCluster, now: Instant
    ) -> [OperationAction] {
        if cluster.tables[work.table]?.state == .active {
            // The first reports after the table appeared may be older than it.
            guard now - operation.progressedAt >= DataBackup.lagMax else { return [] }
            let groups = cluster.shards.elements.filter { $0.table == work.table }.map(\.group)
            let due = cluster.pagesAwaitingBackup(in: Set(groups))
            guard due == 0 else {
                return [
                    .note(
                        "the table can be used; \(due) pages of its groups are still to be stored in the backup"
                    )
                ]
            }
        }
        return [.end(operation.record, as: work.lastStep, operation.record.outcome)]
    }

    private mutating func declineShards(
        _ operation: OperationSnapshot, _ work: RestoreRecord,
        in cluster: some TableRestoreCluster, now: Instant
    ) -> [OperationAction] {
        var progress = self.progress ?? RestoreProgress(declining: work, in: cluster)
        defer { self.progress = progress }
        if !operation.isPaused { progress.admit(Self.declines, in: cluster.shards, now: now) }
        var actions: [OperationAction] = []
        for part in progress.parts {
            guard let shard = cluster.shards[part.shard] else { continue }
            if part.isConfirmed {
                actions.append(progress.end(shard.id))
            } else {
                let decline = NodeCommand.Action.shard(shard.group, .decline(shard.id, shard.epoch))
                actions += progress.send(decline, for: shard, in: cluster, now: now)
            }
        }
        guard progress.isDone else { return actions }
        let record = operation.record
        let end: OperationRecord.Step = record.isCancelled ? .cancelled : .failed
        return actions + Self.discard(record, as: end, record.outcome, in: cluster)
    }

    // MARK: Outcomes of commands

    mutating func commandEnded(
        _ outcome: CommandOutcome, about subject: PendingCommands.Subject,
        _ operation: OperationSnapshot, in cluster: some TableRestoreCluster, now: Instant
    ) -> [OperationAction] {
        guard case .shard(let shard) = subject, var progress,
            let phase = progress.running[shard]?.phase, phase != .copying
        else { return [] }
        defer { self.progress = progress }
        guard let error = outcome.error else {
            progress.update(shard) { $0.isConfirmed = true }
            return [.note(""), .runAgain]
        }
        progress.update(shard) { $0.sendAgainAt = now + cluster.settings.commandRetryDelay * 4 }
        var actions: [OperationAction] = [.note(error.message)]
        switch (phase, error.code) {
        case (.declining, .refused), (.declining, .fenced):
            // The group has the shard already, and drops it with the table.
            progress.update(shard) { $0.isConfirmed = true }
        case (.verifying, .fenced) where step == .restoreShards:
            // A previous controller has finished the shard, so repeating that succeeds.
            progress.records = nil
            actions += progress.enter(.finishing, shard, now: now)
        case (.verifying, .refused) where step == .restoreShards, (.finishing, .refused):
            actions += progress.enter(.copying, shard, now: now)
        case (.finishing, .fenced):
            // An unsafe quorum recovery has lost the shard.
            actions += progress.enter(.creating, shard, now: now)
        case (.creating, .refused), (.creating, .fenced), (.creating, .tooLarge):
            guard !operation.isStoring else { break }
            let group = cluster.shards[shard]?.group ?? .none
            actions += Self.abort(
                operation.record, as: .failed,
                "group \(group) refused shard \(shard): \(error.message)")
        default: break
        }
        return actions + [.runAgain]
    }

    // MARK: Aborting

    func cancel(_ operation: OperationSnapshot, in cluster: some TableRestoreCluster, now: Instant)
        -> [OperationAction]
    {
        let record = operation.record
        let table = record.restore?.table ?? .none
        switch step {
        case .digestLiveTable: return [.end(record, as: .cancelled, "stopped by the operator")]
        case .publishTable where cluster.tables.procedures[table] != nil:
            return Self.abandon(table, in: cluster) + [.store(OperationChange(record: record))]
        case .restoreShards, .publishTable:
            return Self.abort(record, as: .cancelled, "stopped by the operator")
        case .awaitBackup:
            let remark = "; it stays, and the backup lacks it until its pages are stored"
            return [.end(record, as: .cancelled, record.outcome + remark)]
        case .declineShards: return [.store(OperationChange(record: record))]
        }
    }

    /// Returns the actions that abort a restore if it has completed shards in `group`, whose unsafe quorum recovery is
    /// beginning. The group may lose those shards, and no step would check them again. Returns no actions for other
    /// operations.
    static func interrupt(
        _ status: OperationStatus, forRecoveryOf group: GroupID,
        in cluster: some TableRestoreCluster
    ) throws(DatabaseError) -> [OperationAction] {
        let record = status.record
        guard [.copying, .naming].contains(record.step), let table = record.restore?.table,
            !cluster.tables.isActive(table),
            cluster.shards.elements.contains(where: {
                // The finished pages of a quorum shard are not checked again either.
                $0.table == table && $0.group == group
                    && ($0.state == .active || cluster.owners[$0.id] != nil)
            })
        else { return [] }
        guard !status.isStoring else {
            throw DatabaseError(.unavailable, "operation \(record.id) is being stored; retry")
        }
        guard cluster.tables.procedures[table] == nil else { return abandon(table, in: cluster) }
        return abort(
            record, as: .failed,
            "group \(group) was recovered from quorum loss: restore the table again")
    }

    /// Drops a restored table that is still reserving its name. Does nothing once its activation is being stored.
    private static func abandon(_ table: TableID, in cluster: some TableRestoreCluster)
        -> [OperationAction]
    {
        cluster.tables.procedures[table]?.phase.isSendingCommands == true
            ? [.abandonTable(table)] : []
    }

    private static func abort(
        _ record: OperationRecord, as end: OperationRecord.Step, _ outcome: String
    ) -> [OperationAction] {
        var record = record
        record.isCancelled = end == .cancelled
        record.isPaused = false
        record.step = .declining
        // The damaged keys go with the hidden table.
        record.restore?.damage = RestoredDamage()
        record.outcome = outcome
        return [
            .log("operation \(record.id) is aborting: \(outcome)", .plain(.operationAborting)),
            .store(OperationChange(record: record)),
        ]
    }

    /// Drops the hidden table, and ends the operation.
    private static func discard(
        _ record: OperationRecord, as end: OperationRecord.Step, _ outcome: String,
        in cluster: some TableRestoreCluster
    ) -> [OperationAction] {
        var actions: [OperationAction] = [.closeRestoreSource]
        if let work = record.restore, let table = cluster.tables[work.table],
            table.state == .restoring
        {
            var shards = cluster.shards.elements.filter { $0.table == table.id }
            // A group may have finished its copy unnoticed, so the drop must cover the next epoch.
            for index in shards.indices where shards[index].state == .creating {
                shards[index].epoch = shards[index].epoch.next()
            }
            actions.append(.dropTable(table, shards))
        }
        return actions + [.end(record, as: end, outcome)]
    }
}

extension RestoreRecord {
    /// The final step of an operation that has restored all records: `failed` if collections are damaged, and otherwise
    /// `done`. A restored table stays in either case.
    fileprivate var lastStep: OperationRecord.Step { damage.findings.isEmpty ? .done : .failed }

    fileprivate var damageRemark: String {
        damage.findings.isEmpty ? "" : ", but \(damage.findings.summary)"
    }

    fileprivate var drillOutcome: String {
        "the backup has all \(restorePoints.reduce(0) { $0 + $1.records }) records of table "
            + "\(source) and matches the live table" + damageRemark
    }
}

extension OperationStatus {
    var restoreProgress: RestoreProgress? {
        record.restore == nil ? nil : (machine as? TableRestore)?.progress
    }
}
