// Stores what routers report and operators declare about the tables of transactions.

import KVBase
import ShardCore

/// What an operator asks for. Tables are given by name.
public enum ColocationChange: Hashable, Sendable {
    case declare([String])
    case release([String])
    case setScope(String, TransactionScope)
}

extension Controller {
    /// A router's report may be this much older than a release, and must not undo it.
    private static let reportDelayMax = Nanoseconds.seconds(3)
    /// A report may name hundreds of new tables, which would displace other decisions.
    private static let decisionsPerReportMax = 4

    /// Keeps the tables of each link together from now on. If a rule had separated them, `ReunionRule` moves them back.
    mutating func observe(
        _ links: [TransactionLink], now: Instant, into effects: inout ControllerEffects
    ) {
        guard formatVersion >= .colocation else { return }
        var changed = SortedRecords<TableID, Table>()
        var decisions = 0
        for link in links {
            guard let first = shards[link.first], let second = shards[link.second] else { continue }
            let ids = Set([first.table, second.table]).sorted()
            let joined = ids.compactMap { tables[$0] }.filter {
                obstacle(toColocating: $0) == nil
                    && !tables.wasReleased($0.id, within: Self.reportDelayMax, now: now)
            }
            guard joined.count == ids.count else { continue }
            let isSeparated = first.group != second.group
            // Data that an operator or its creation put into different groups stays there. One stray transaction must
            // not gather a large table in one group.
            guard
                !isSeparated || home(of: first) == home(of: second)
                    || isDeclaredTogether(first.table, second.table)
            else { continue }
            let records = tables.colocated.joining(joined, client: link.client) { colocation in
                guard isSeparated, !colocation.awaitsReunion else { return }
                (colocation.awaitsReunion, colocation.client) = (true, link.client)
            }
            for table in records {
                keepColocation(of: table)
                changed.set(table, for: table.id)
            }
            guard !records.isEmpty, decisions < Self.decisionsPerReportMax else { continue }
            decisions += 1
            decide(
                "\(Self.list(joined)) will stay in one group: client \(link.client) sent a transaction"
                    + (link.isRefused && isSeparated
                        ? " that failed because a rule had separated its keys"
                        : " over several records"),
                event: .plain(.ruleNotice), table: joined[0].name, now: now, into: &effects)
        }
        if !changed.isEmpty {
            storeColocation(of: changed.elements, then: .nothing, into: &effects)
        }
    }

    mutating func changeColocation(
        _ change: ColocationChange, _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        try requireFormatVersion(.colocation, for: "colocation and transaction scopes")
        var records: [Table]
        let text: String
        switch change {
        case .declare(let names):
            let named = try colocatableTables(named: names)
            if let other = named.first(where: { GroupKind($0) != GroupKind(named[0]) }) {
                throw DatabaseError(
                    .refused,
                    "\(Self.list([named[0], other])) cannot share a group, because they differ in engine or replicas"
                )
            }
            records = tables.colocated.joining(named, client: "") {
                ($0.isDeclared, $0.awaitsReunion) = (true, true)
            }
            text = "the operator colocated \(Self.list(named))"
        case .release(let names):
            records = try colocatableTables(named: names)
            for index in records.indices { records[index].colocation = nil }
            text = "the operator released \(Self.list(records)) from colocation"
        case .setScope(let name, let scope):
            records = try colocatableTables(named: [name])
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
        refusals.forget(of: [.hotShard, .largeShard, .coldShards])
        for table in records {
            if table.colocation == nil { tables.didRelease(table.id, now: now) }
            keepColocation(of: table)
        }
        decide(
            text, event: .plain(.ruleNotice), table: records.first?.name, now: now, into: &effects)
        storeColocation(of: records, then: .response(request), into: &effects)
    }

    mutating func endReunion(of id: TableID, into effects: inout ControllerEffects) {
        guard !isSwapping(setOf: id) else { return }
        let records = tables.colocated.endingReunion(of: id)
        for table in records { keepColocation(of: table) }
        storeColocation(of: records, then: .nothing, into: &effects)
    }

    /// A swap stores copies of the table records that it made at its start, so these must not change meanwhile.
    private func isSwapping(setOf id: TableID) -> Bool {
        let set = tables.colocated.set(of: id)
        return operations.open.contains { status in
            status.record.swap?.ids.contains {
                $0 == id || set != nil && tables.colocated.set(of: $0) == set
            } == true
        }
    }

    /// Takes effect before it is durable, so that a drop or swap that begins meanwhile copies the new record. If the
    /// store fails, the next controller sends its own map, and routers report again.
    private mutating func keepColocation(of table: Table) {
        tables.keep(table)
        outbox.publish(.table(table))
    }

    private mutating func storeColocation(
        of records: some Collection<Table>, then continuation: Outbox.Continuation,
        into effects: inout ControllerEffects
    ) {
        var transaction = MetadataTransaction()
        for table in records { transaction.put(table) }
        store(transaction, then: continuation, into: &effects)
    }

    private func isDeclaredTogether(_ first: TableID, _ second: TableID) -> Bool {
        guard let one = tables[first]?.colocation, let other = tables[second]?.colocation else {
            return false
        }
        return one.isDeclared && other.isDeclared && one.set == other.set
    }

    private func colocatableTables(named names: [String]) throws(DatabaseError) -> [Table] {
        guard !names.isEmpty else {
            throw DatabaseError(.invalidRequest, "name at least one table")
        }
        var found = SortedRecords<TableID, Table>()
        for name in names {
            let table = try activeTable(named: name)
            if let obstacle = obstacle(toColocating: table) { throw obstacle }
            found.set(table, for: table.id)
        }
        return Array(found.elements)
    }

    private func obstacle(toColocating table: Table) -> DatabaseError? {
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
        guard tables.isActive(table.id), !isSwapping(setOf: table.id) else {
            return DatabaseError(
                .unavailable, "table \(table.name) is being changed by another operation; retry")
        }
        return nil
    }

    /// `table a`, `tables a and b`, `tables a, b, c and 4 more`.
    public static func list(_ tables: [Table]) -> String {
        var names = tables.prefix(3).map(\.name)
        if tables.count > 3 { names.append("\(tables.count - 3) more") }
        guard let last = names.popLast() else { return "no table" }
        return names.isEmpty
            ? "table \(last)" : "tables \(names.joined(separator: ", ")) and \(last)"
    }
}
