import KVBase
import ShardCore

/// Starts restores and drills, and reserves the IDs, groups and name of their hidden tables.
enum RestoreAdmission {
    static func restore(
        _ wanted: RestoreRequest, _ request: RequestID, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) throws(DatabaseError) {
        let plan = try RestorePlan(wanted, in: cluster)
        let (table, nextTable) = (plan.table, cluster.ids.table)
        cluster.ids = plan.ids
        var record = OperationRecord(
            id: cluster.operations.takeID(), kind: .restoreTable, step: .copying)
        record.restore = plan.work
        var change = OperationChange(record: record, usesIDs: true)
        do throws(DatabaseError) {
            try hide(
                table, plan.ranges,
                joining: RestoredColocation(wanted, cluster.tables, cluster.shards), in: &change,
                &cluster)
        } catch {
            // Give the table ID back, so that the failed restore does not use it up.
            cluster.ids.table = nextTable
            guard wanted.keepsID else { throw error }
            let lacksNodes = error.code == .refused
            throw DatabaseError(
                error.code,
                "table \(table.name) cannot be restored: \(error.message)"
                    + (lacksNodes ? "; add nodes, or restore fewer replicas with --replicas" : ""))
        }
        if let replaced = plan.replaced {
            let own = cluster.shards.elements.filter { $0.table == replaced.id }
            TableCatalog.beginDrop(replaced, shards: own, [], &cluster, &outbox)
            // The drop has released the name.
            cluster.tables.reserve(table)
        }
        cluster.restoreSources.setSecrets(wanted.secrets, for: record.id)
        OperationStore.begin(
            change, request: request, "restores table \(wanted.source.name) as \(wanted.name)",
            &cluster, &outbox)
    }

    static func drill(
        _ name: String?, origin: String = OperationRecord.operatorOrigin,
        reason: String = OperationRecord.operatorReason, _ request: RequestID?,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) throws(DatabaseError) {
        if let running = cluster.operations.open.first(where: { $0.record.kind == .drill }) {
            throw cluster.isWorkedOn("the backup", running)
        }
        let table = try RestoreDrill.table(
            named: name, in: cluster.tables, after: cluster.operations)
        var record = OperationRecord(kind: .drill, step: .reading, origin: origin, reason: reason)
        record.restore = RestoreRecord(
            records: ArchivedRecords(
                cluster: cluster.clusterID, table: table.id, recoveryPoint: .zero),
            source: table.name, table: .none,
            bytes: cluster.shards.elements.filter { $0.table == table.id }
                .reduce(0) { $0 + (cluster.shards.size(of: $1.id)?.bytes ?? 0) })
        OperationStore.begin(
            OperationChange(record: record), request: request,
            "runs a restore drill on table \(table.name)", &cluster, &outbox)
    }

    /// Assigns the shards of a hidden (restoring) table to groups, and stores the table with the operation's change.
    /// The operation fails if the shards cannot be placed.
    static func storeHiddenTable(
        _ table: Table, _ ranges: [KeyRange], with change: OperationChange,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        guard let stored = cluster.operations[change.record.id]?.record else { return }
        var change = change
        do throws(DatabaseError) {
            try hide(table, ranges, in: &change, &cluster)
            OperationStore.save(change, &cluster, &outbox)
        } catch {
            OperationStore.finish(
                OperationChange(record: stored), as: .failed, error.message, &cluster, &outbox)
        }
    }

    /// Chooses groups for the shards of a table that is to be restored, and adds the hidden table and its shards to
    /// `change`. It also reserves the table's name.
    private static func hide(
        _ table: Table, _ ranges: [KeyRange], joining set: RestoredColocation? = nil,
        in change: inout OperationChange, _ cluster: inout ClusterRecords
    ) throws(DatabaseError) {
        guard TableBudget(cluster).admitsRestore else {
            throw DatabaseError(
                .tooLarge,
                "a cluster can hold at most \(cluster.settings.tablesMax) tables; drop one first")
        }
        var table = table
        table.state = .restoring
        let servesTransactions =
            table.colocation != nil
            || table.name == Table.keyspace && cluster.runtime[.splitKeys] == 0
        table.colocation = set?.colocation
        var candidates = ShardAllocator.eligibleGroups(of: GroupKind(table), cluster)
        if candidates.isEmpty {
            change.newGroups = try GroupBuilder.planGroups(GroupKind(table), &cluster).get()
            candidates = change.newGroups.map(\.group.id)
        }
        let chosen = RestorePlacement(
            tables: cluster.tables, shards: cluster.shards, operations: cluster.operations,
            splitBytes: cluster.runtime[.splitBytes],
            capacity: { [cluster] in cluster.capacity(of: $0) }
        ).groups(
            among: candidates, tableBytes: change.record.restore?.bytes ?? 0, joining: set,
            servesTransactions: servesTransactions)
        change.hidden = try ShardAllocator.newShards(of: table, ranges, on: chosen, &cluster)
        if table.quorum != nil {
            // Epoch 1 would tell the backup that the change log has all records of the table.
            change.owners = ShardAllocator.firstOwners(
                of: change.hidden, in: change.newGroups, epoch: Epoch(2), cluster)
        }
        change.hiddenTable = table
        let groups = Set(change.hidden.map(\.group))
        cluster.tables.reserve(table, in: groups.count == 1 ? groups.first : nil)
    }
}
