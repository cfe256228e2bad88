// Starts restores and drills. Their hidden tables take IDs, groups and a name, which only the controller can reserve.

import KVBase
import QuorumCore
import ShardCore

extension Controller {
    /// The oldest recovery point that a running restore or drill reads. The backup must keep what it needs.
    public var oldestRecoveryPointInUse: Sequencer? {
        operations.open.compactMap { $0.record.restore }.flatMap { work in
            work.proofs.isEmpty ? [work.records.recoveryPoint] : work.proofs.map(\.floor)
        }.filter { $0 != .zero }.min()
    }

    mutating func restore(
        _ wanted: RestoreRequest, _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        let plan = try RestorePlan(wanted, in: self)
        let (table, nextTable) = (plan.table, ids.table)
        ids = plan.ids
        var record = OperationRecord(id: operations.takeID(), kind: .restoreTable, step: .copying)
        record.restore = plan.work
        var change = OperationChange(record: record, usesIDs: true)
        do throws(DatabaseError) {
            try hide(
                table, plan.ranges, joining: RestoredColocation(wanted, tables, shards), in: &change
            )
        } catch {
            // The cluster is as empty as it was.
            ids.table = nextTable
            guard wanted.keepsID else { throw error }
            let lacksNodes = error.code == .refused && formatVersion >= .dataBackup
            throw DatabaseError(
                error.code,
                "table \(table.name) cannot be restored: \(error.message)"
                    + (lacksNodes ? "; add nodes, or restore fewer replicas with --replicas" : ""))
        }
        if let replaced = plan.replaced {
            let own = shards.elements.filter { $0.table == replaced.id }
            beginDrop(replaced, shards: own, [], into: &effects)
            // The drop has released the name.
            tables.reserve(table)
        }
        restoreSources.keep(wanted.secrets, for: record.id)
        begin(
            change, request: request,
            "restores table \(wanted.source.name) as \(wanted.name)", now: now, into: &effects)
    }

    mutating func drill(
        _ name: String?, origin: String = OperationRecord.operatorOrigin,
        reason: String = OperationRecord.operatorReason, _ request: RequestID?, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        try expectDataBackups()
        if let running = operations.open.first(where: { $0.record.kind == .drill }) {
            throw isWorkedOn("the backup", running)
        }
        let table = try RestoreDrill.table(named: name, in: tables, after: operations)
        var record = OperationRecord(kind: .drill, step: .reading, origin: origin, reason: reason)
        record.restore = RestoreRecord(
            records: ArchivedRecords(cluster: cluster, table: table.id, recoveryPoint: .zero),
            source: table.name, table: .none,
            bytes: shards.elements.filter { $0.table == table.id }
                .reduce(0) { $0 + (shards.size(of: $1.id)?.bytes ?? 0) })
        begin(
            OperationChange(record: record), request: request,
            "runs a restore drill on table \(table.name)", now: now, into: &effects)
    }

    /// Aborts the restores that an unsafe quorum recovery of the group endangers.
    mutating func giveUpRestores(
        in group: GroupID, now: Instant, into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        for status in operations.open {
            let actions = try TableRestore.interrupt(status, forRecoveryOf: group, in: self)
            perform(actions, of: status.record.id, now: now, into: &effects)
        }
    }

    /// Carries out `OperationAction.storeHiddenTable`.
    mutating func storeHiddenTable(
        _ table: Table, _ ranges: [KeyRange], with change: OperationChange, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard let stored = operations[change.record.id]?.record else { return }
        var change = change
        do throws(DatabaseError) {
            try hide(table, ranges, in: &change)
            save(change, now: now, into: &effects)
        } catch {
            finish(
                OperationChange(record: stored), as: .failed, error.message, now: now,
                into: &effects)
        }
    }

    /// Adds a hidden table and its shards to the change that begins to fill it.
    private mutating func hide(
        _ table: Table, _ ranges: [KeyRange], joining set: RestoredColocation? = nil,
        in change: inout OperationChange
    ) throws(DatabaseError) {
        try requireFormatVersion(.dataBackup, for: "restores")
        guard tables.total < settings.tablesMax else {
            throw DatabaseError(
                .tooLarge,
                "a cluster can hold at most \(settings.tablesMax) tables; drop one first")
        }
        var table = table
        table.state = .restoring
        let servesTransactions =
            table.colocation != nil || table.name == Table.keyspace && runtime[.splitKeys] == 0
        table.colocation = formatVersion >= .colocation ? set?.colocation : nil
        if formatVersion < .colocation { table.transactionScope = .block }
        var candidates = takers(of: GroupKind(table))
        if candidates.isEmpty {
            change.newGroups = try plan(GroupKind(table)).get()
            candidates = change.newGroups.map(\.group.id)
        }
        let chosen = RestorePlacement(
            tables: tables, shards: shards, operations: operations,
            splitBytes: runtime[.splitBytes], capacity: { [self] in capacity(of: $0) }
        ).groups(
            among: candidates, tableBytes: change.record.restore?.bytes ?? 0, joining: set,
            servesTransactions: servesTransactions)
        change.hidden = try newShards(of: table, ranges, on: chosen)
        if table.quorum != nil {
            // Epoch 1 would tell the backup that the change log has all records of the table.
            change.owners = firstOwners(of: change.hidden, in: change.newGroups, epoch: Epoch(2))
        }
        change.hiddenTable = table
        let groups = Set(change.hidden.map(\.group))
        tables.reserve(table, in: groups.count == 1 ? groups.first : nil)
    }
}
