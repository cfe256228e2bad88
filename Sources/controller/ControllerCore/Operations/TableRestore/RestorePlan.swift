import KVBase
import QuorumCore
import ShardCore

/// A validated request to restore a table.
struct RestorePlan {
    /// The table with its new name and ID.
    let table: Table
    let ranges: [KeyRange]
    /// An empty table of the same name, which is dropped as the restore starts.
    let replaced: Table?
    /// The cluster's ID counters once the table has its ID.
    let ids: IDAllocators
    let work: RestoreRecord

    init(_ wanted: RestoreRequest, in cluster: some TableRestoreCluster) throws(DatabaseError) {
        var table = wanted.source
        if let objection = TableRules.objection(
            to: .create(
                name: wanted.name, partitioning: table.partitioning, engine: table.engine,
                replicas: table.replicas, splitPoints: wanted.cuts, ifMissing: false,
                quorum: table.quorum.map { QuorumTableOptions(writes: $0.writes, reads: $0.reads) }),
            splitBytesMax: cluster.settings.splitBytesMax,
            recordBytesMax: cluster.settings.recordBytesMax)
        {
            throw objection
        }
        if table.database == .zero, DatabaseID(tableName: wanted.name)?.hasTables == false {
            throw DatabaseError(
                .refused,
                "database 0 cannot be restored as another database, because it lists the tables; use kvctl keys restore"
            )
        }
        replaced = try Self.table(replacedBy: wanted, cluster.tables, cluster.operations)
        ranges = TableRules.ranges(of: table.partitioning, splits: wanted.cuts)
        guard wanted.recoveryPoints.isEmpty || wanted.recoveryPoints.count == ranges.count else {
            throw DatabaseError(
                .invalidRequest, "cannot restore the table: not every shard has a recovery point")
        }
        // Users who may write to the new name never owned the hash.
        if table.name != wanted.name { table.isConvertedHash = false }
        table.name = wanted.name
        table.renamedAt = 0
        var ids = cluster.ids
        if wanted.keepsID, Self.isFree(table.id, in: cluster) {
            ids.table = max(ids.table, table.id.rawValue + 1)
        } else {
            table.id = IDAllocators.take(&ids.table)
        }
        var work = RestoreRecord(
            records: wanted.records, source: wanted.source.name, table: table.id,
            bytes: wanted.tableBytes)
        work.restorePoints = wanted.recoveryPoints.map { ShardRestorePoint(floor: $0) }
        work.location = wanted.location
        work.needsSecrets = wanted.secrets != .empty
        work.skipsGaps = wanted.skipsGaps
        (self.table, self.ids, self.work) = (table, ids, work)
    }

    /// Returns the existing table that the restore replaces, or nil if the name is free. Throws if the name belongs to
    /// a table that may not be replaced.
    private static func table(
        replacedBy wanted: RestoreRequest, _ tables: Tables, _ operations: Operations
    ) throws(DatabaseError) -> Table? {
        guard let id = tables.id(named: wanted.name) else { return nil }
        if id == wanted.replaces, tables.isActive(id), operations.working(on: id) == nil {
            return tables[id]
        }
        let remedy =
            if !wanted.keepsID {
                "restore it under another name"
            } else if tables.isHidden(id) {
                "another restore is filling it; see kvctl ops list"
            } else {
                "to discard its records, run " + Shell.kvctl("table drop", wanted.name)
            }
        throw DatabaseError(.tableExists, "table \(wanted.name) already exists: \(remedy)")
    }

    /// Whether a restored table may use this ID: it was never allocated, or was used only by aborted restores or
    /// drills. IDs normally only increase, but no client has seen such an ID.
    private static func isFree(_ id: TableID, in cluster: some TableRestoreCluster) -> Bool {
        guard !cluster.tables.has(id) else { return false }
        let attempts = cluster.operations.elements.map(\.record).filter { $0.restore?.table == id }
        return cluster.ids.table <= id.rawValue
            || !attempts.isEmpty && attempts.allSatisfy { $0.isFinished && !$0.hasRestoredTable }
    }
}

extension OperationRecord {
    /// Whether the operation is a restore that has produced a table that clients could use, possibly with damaged
    /// collections.
    fileprivate var hasRestoredTable: Bool {
        kind == .restoreTable && (step == .done || restore?.damage.findings.isEmpty == false)
    }
}
