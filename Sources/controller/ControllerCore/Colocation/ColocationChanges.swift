import KVBase
import ShardCore

/// An operator's change to the colocation of tables, which are given by name.
public enum ColocationChange: Hashable, Sendable {
    case declare([String])
    case release([String])
    case setScope(String, TransactionScope)
}

/// Stores which tables must stay in one group, as routers report it and as operators declare it.
enum ColocationChanges {
    /// For this long after an operator releases a table from colocation, routers' reports of its transactions are
    /// ignored. They may predate the release, and must not undo it.
    private static let reportDelayMax = Nanoseconds.seconds(3)
    /// The most event log entries written for one router report of transactions. A report may name hundreds of tables,
    /// and would otherwise displace other entries.
    private static let decisionsPerReportMax = 4

    /// Colocates the tables of each link, which is a pair of shards that a router saw in one transaction. If they are in
    /// different groups, `ReunionRule` brings them together, provided that `Separation` allows it.
    static func observe(
        _ links: [TransactionLink], _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        var changed = SortedRecords<TableID, Table>()
        var decisions = 0
        var separation = Separation()
        for link in links {
            guard let first = cluster.shards[link.first], let second = cluster.shards[link.second]
            else { continue }
            let ids = Set([first.table, second.table]).sorted()
            let joined = ids.compactMap { cluster.tables[$0] }.filter {
                obstacle(toColocating: $0, cluster) == nil
                    && !cluster.tables.wasReleased($0.id, within: reportDelayMax, now: cluster.now)
            }
            guard joined.count == ids.count, Set(joined.map { GroupKind($0) }).count == 1 else {
                continue
            }
            for case let set? in joined.map(\.colocation?.set) {
                cluster.rules.colocationLapse.didUse(set, now: cluster.now)
            }
            let remedy = separation.remedy(for: first, second, &cluster)
            guard remedy != .leaveApart else { continue }
            let records = cluster.tables.colocated.joining(joined, client: link.client) {
                colocation in
                if remedy == .gather { colocation.isDisplaced = true }
                guard remedy != .notNeeded, !colocation.awaitsReunion else { return }
                (colocation.awaitsReunion, colocation.client) = (true, link.client)
            }
            for table in records {
                keepColocation(of: table, &cluster, &outbox)
                changed.set(table, for: table.id)
            }
            guard !records.isEmpty, decisions < decisionsPerReportMax else { continue }
            decisions += 1
            outbox.decide(
                "\(Table.list(joined)) will stay in one group: client \(link.client) sent a transaction"
                    + (link.isRefused && remedy != .notNeeded
                        ? " that failed because its keys are in different groups"
                        : " over several records"),
                event: .plain(.ruleNotice), table: joined[0].name, in: cluster)
        }
        if !changed.isEmpty {
            storeColocation(of: changed.elements, then: .nothing, &outbox)
        }
    }

    static func apply(
        _ change: ColocationChange, _ request: RequestID, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) throws(DatabaseError) {
        var records: [Table]
        let text: String
        switch change {
        case .declare(let names):
            let named = try colocatableTables(named: names, cluster)
            if let other = named.first(where: { GroupKind($0) != GroupKind(named[0]) }) {
                throw DatabaseError(
                    .refused,
                    "\(Table.list([named[0], other])) cannot share a group, because they differ in engine or replicas"
                )
            }
            records = cluster.tables.colocated.joining(named, client: "") {
                ($0.isDeclared, $0.awaitsReunion) = (true, true)
            }
            text = "the operator colocated \(Table.list(named))"
        case .release(let names):
            records = try colocatableTables(named: names, cluster)
            for index in records.indices { records[index].colocation = nil }
            text = "the operator released \(Table.list(records)) from colocation"
        case .setScope(let name, let scope):
            records = try colocatableTables(named: [name], cluster)
            guard records[0].database == nil else {
                throw DatabaseError(
                    .refused, "the transactions of a database are always atomic as a whole")
            }
            records[0].transactionScope = scope
            // Transactions that still need the table whole will be reported again.
            if scope == .shard, records[0].colocation?.isDeclared == false {
                records[0].colocation = nil
            }
            text = "the operator made transactions on table \(name) atomic per \(scope)"
        }
        cluster.refusals.forget(of: [.hotShard, .largeShard, .coldShards])
        for table in records {
            if table.colocation == nil { cluster.tables.didRelease(table.id, now: cluster.now) }
            keepColocation(of: table, &cluster, &outbox)
        }
        outbox.decide(text, event: .plain(.ruleNotice), table: records.first?.name, in: cluster)
        storeColocation(of: records, then: .response(request), &outbox)
    }

    static func endReunion(of id: TableID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox)
    {
        guard !isSwapping(setOf: id, cluster) else { return }
        let records = cluster.tables.colocated.endingReunion(of: id)
        for table in records { keepColocation(of: table, &cluster, &outbox) }
        storeColocation(of: records, then: .nothing, &outbox)
    }

    /// Releases a table whose colocation was inferred from transactions that have stopped.
    static func lapse(_ id: TableID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        guard var table = cluster.tables[id], obstacle(toColocating: table, cluster) == nil else {
            return
        }
        table.colocation = nil
        keepColocation(of: table, &cluster, &outbox)
        outbox.decide(
            "table \(table.name) is no longer colocated, because its transactions have stopped",
            event: .plain(.ruleNotice), table: table.name, in: cluster)
        storeColocation(of: [table], then: .nothing, &outbox)
    }

    /// Declares the new table `table` colocated with the table `name`, and returns the group for its shards. Throws if
    /// the two cannot share a group.
    static func admit(
        _ table: inout Table, beside name: String, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) throws(DatabaseError) -> GroupID {
        // The error of `activeTable(named:)` lists tables that the client may not know of.
        guard let partner = cluster.tables.id(named: name).flatMap({ cluster.tables[$0] }) else {
            throw DatabaseError(.invalidRequest, "there is no table named \(name)")
        }
        if let obstacle = obstacle(toColocating: partner, cluster) {
            // Clients would retry after `.refused`.
            throw obstacle.code == .refused
                ? DatabaseError(.invalidRequest, obstacle.message) : obstacle
        }
        guard GroupKind(table) == GroupKind(partner) else {
            throw DatabaseError(
                .invalidRequest,
                "a table that stays with \(name) must be a Raft table with its engine and replicas: "
                    + "ENGINE \(partner.engine) REPLICAS \(partner.replicas)")
        }
        if let running = cluster.operations.working(on: partner.id) {
            throw cluster.isWorkedOn("table \(name)", running)
        }
        guard let group = cluster.shards.onlyGroup(of: [partner.id]) else {
            throw DatabaseError(
                .invalidRequest,
                "table \(name) is spread over several groups; gather it first: "
                    + Shell.kvctl("table colocate", name))
        }
        let records = cluster.tables.colocated.joining([partner], client: "") {
            $0.isDeclared = true
        }
        for record in records { keepColocation(of: record, &cluster, &outbox) }
        if !records.isEmpty { storeColocation(of: records, then: .nothing, &outbox) }
        table.colocation = cluster.tables.colocated.set(of: partner.id).map(Colocation.init(set:))
        table.colocation?.isDeclared = true
        return group
    }

    /// Whether a running table swap includes table `id` or a table colocated with it. A swap stores copies of the table
    /// records that it made at its start, so the records must not change meanwhile.
    private static func isSwapping(setOf id: TableID, _ cluster: ClusterRecords) -> Bool {
        let set = cluster.tables.colocated.set(of: id)
        return cluster.operations.open.contains { status in
            status.record.swap?.ids.contains {
                $0 == id || set != nil && cluster.tables.colocated.set(of: $0) == set
            } == true
        }
    }

    /// Applies the table's new record in memory and publishes it before it is durable, so that a drop or swap that
    /// begins meanwhile copies the new record. If storing it fails, the next controller sends its own map, and routers
    /// report the transactions again.
    private static func keepColocation(
        of table: Table, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        cluster.tables.applyStored(table)
        outbox.publish(.table(table))
    }

    private static func storeColocation(
        of records: some Collection<Table>, then continuation: Outbox.Continuation,
        _ outbox: inout Outbox
    ) {
        var transaction = MetadataTransaction()
        for table in records { transaction.put(table) }
        outbox.store(transaction, then: continuation)
    }

    private static func colocatableTables(named names: [String], _ cluster: ClusterRecords)
        throws(DatabaseError) -> [Table]
    {
        try cluster.activeTables(named: names) { obstacle(toColocating: $0, cluster) }
    }

    private static func obstacle(toColocating table: Table, _ cluster: ClusterRecords)
        -> DatabaseError?
    {
        if table.quorum != nil {
            return DatabaseError(
                .refused, "table \(table.name) is a quorum table, which has no transactions")
        }
        if table.database != nil, table.name != Table.keyspace {
            return DatabaseError(
                .refused,
                "table \(table.name) belongs to a database whose transactions cannot include tables"
            )
        }
        guard cluster.tables.isActive(table.id), !isSwapping(setOf: table.id, cluster),
            cluster.operations.altering(table.id) == nil
        else {
            return DatabaseError(
                .unavailable, "table \(table.name) is being changed by another operation; retry")
        }
        return nil
    }
}

extension Table {
    /// Names tables in a message: `table a`, `tables a and b`, `tables a, b, c and 4 more`.
    public static func list(_ tables: [Table]) -> String {
        var names = tables.prefix(3).map(\.name)
        if tables.count > 3 { names.append("\(tables.count - 3) more") }
        guard let last = names.popLast() else { return "no table" }
        return names.isEmpty
            ? "table \(last)" : "tables \(names.joined(separator: ", ")) and \(last)"
    }
}
