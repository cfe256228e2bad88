// Which tables rules keep in one group: `_keys`, the other databases unless they are sharded, and colocated
// tables.

import BalanceCore
import KVBase
import ShardCore

/// Decides which shards rules may split or move. Transactions, `RENAME` and `MSETNX` need their keys in one group, so
/// separating keys would make working applications fail. For `_keys`, an operator can allow it with `split.keys`.
public struct KeyspacePolicy {
    static let indivisible =
        "a database is not split unless it was declared sharded: see kvctl database create --help"
    private static let reason =
        "\(Table.keyspace) is kept together for multi-key commands (split.keys is off)"

    /// Warning text that lists the restrictions on Redis commands once `_keys` is split, even within one group.
    private static let restrictionsOfSplit =
        "scripts, blocking pops and other commands or transactions on collections fail unless all their keys "
        + "are in one shard; each list, set, sorted set and stream is limited to 1 MiB and rewritten by every change; "
        + "each hash is limited to 1 MiB too"

    private let table: TableID?
    private let isSplitAllowed: Bool
    private let all: Shards
    private let tables: SortedRecords<TableID, Table>
    private let colocated: ColocatedSets

    fileprivate init(tables: Tables, isSplitAllowed: Bool, shards: Shards) {
        table = tables.id(named: Table.keyspace)
        self.tables = tables.records
        colocated = tables.colocated
        self.isSplitAllowed = isSplitAllowed
        all = shards
    }

    /// The shards of `_keys`. Walks over all shards of the cluster.
    public var shards: [Shard] { table == nil ? [] : all.elements.filter { $0.table == table } }

    /// Returns whether an automatic rule may split the shard and move one half to another group.
    func allowsSplit(of shard: Shard) -> Bool { !keepsTogether(shard.table) }

    /// Returns whether an automatic rule may split the shard if both halves stay in its group. This is allowed more
    /// often than `allowsSplit`, because a transaction may span the shards of one group.
    func allowsCut(of shard: Shard) -> Bool { !isKeptWhole(shard.table) }

    /// Returns the reason why rules do not split the table, for a table for which `allowsSplit` is false.
    func reason(keeping id: TableID) -> String {
        guard tables[id]?.database != nil, isKeptWhole(id) else {
            let client = tables[id]?.colocation?.client ?? ""
            return
                "table \(tables[id]?.name ?? "\(id)") is kept together because it serves multi-record transactions"
                + (client.isEmpty ? "" : " of client \(client)")
        }
        return id == table ? Self.reason : Self.indivisible
    }

    func obstacle(toSplitOf shard: Shard) -> Obstacle? {
        guard keepsTogether(shard.table) else { return nil }
        let isDatabase = tables[shard.table]?.database != nil && isKeptWhole(shard.table)
        return isDatabase ? .keyspace(shard.id) : .transactions(shard.id)
    }

    /// Whether transactions use the shard's table together with other tables.
    func sharesTransactions(_ shard: Shard) -> Bool {
        colocated.memberIDs(with: shard.table).count > 1
    }

    func allowsMove(of shard: Shard) -> Bool { allowsSplit(of: shard) || !hasSibling(shard) }

    /// Returns why an automatic rule may not carry out the split or move, or nil if it may. It may not separate keys
    /// that must stay together.
    func objection(to work: ShardWork) -> String? {
        guard keepsTogether(work.table), separatesKeys(work) else { return nil }
        return reason(keeping: work.table)
    }

    /// Returns warnings about the commands and transactions that will fail if an operator carries out the plan.
    public func warnings(for plan: ShardPlan) -> [String] {
        guard separatesKeys(plan.work) else { return [] }
        return [keyspaceWarning(for: plan), colocationWarning(for: plan)].compactMap(\.self)
    }

    private func colocationWarning(for plan: ShardPlan) -> String? {
        guard plan.moves, let colocation = plan.table.colocation,
            !colocated.awaitsReunion(plan.table.id)
        else { return nil }
        return
            "transactions on \(Table.list(colocated.members(with: plan.table.id))) will fail for keys in different groups"
            + (colocation.isDeclared
                ? ", and the controller will then move the shards back unless you first run: "
                    + Shell.kvctl("table release", plan.table.name)
                : " (sent by client \(colocation.client))")
    }

    private func keyspaceWarning(for plan: ShardPlan) -> String? {
        guard plan.work.table == table, plan.work.cut != nil || plan.shard.range != .all else {
            return nil
        }
        return
            "MULTI/EXEC (which many clients use for pipelines), WATCH, RENAME and MSETNX will fail for "
            + (plan.moves
                ? "keys in different groups"
                : "keys on both sides once a half moves to another group")
            + "; MSET, MGET and DEL are atomic only within one shard"
            + (plan.work.cut == nil ? "" : "; " + Self.restrictionsOfSplit)
    }

    private func keepsTogether(_ id: TableID) -> Bool {
        isKeptWhole(id) || colocated.set(of: id) != nil
    }

    private func isKeptWhole(_ id: TableID) -> Bool {
        if id == table { return !isSplitAllowed }
        // The transactions of a sharded database stay within a slot, and so within a shard.
        guard let other = tables[id], other.database != nil else { return false }
        return other.isIndivisible
    }

    private func separatesKeys(_ work: ShardWork) -> Bool {
        work.cut != nil || all[work.moving].map(hasSibling) == true
    }

    /// Returns whether transactions may use the shard together with another shard, of the same table or of a colocated
    /// table.
    private func hasSibling(_ shard: Shard) -> Bool {
        if sharesTransactions(shard) || colocated.awaitsReunion(shard.table) { return true }
        return shard.range != .all
            && all.elements.contains {
                $0.table == shard.table && $0.group == shard.group && $0.id != shard.id
            }
    }
}

extension ClusterRecords {
    public var keyspace: KeyspacePolicy {
        KeyspacePolicy(
            tables: tables, isSplitAllowed: runtime[.splitKeys] != 0,
            shards: shards)
    }

    /// Describes each load or size limit that a Redis database exceeds, and that stays exceeded because rules may not
    /// split it.
    public func keyspaceExcesses(now: Instant) -> [(database: DatabaseID, excess: String)] {
        let policy = keyspace
        var excesses: [(database: DatabaseID, excess: String)] = []
        func add(_ table: TableID?, _ excess: String) {
            if let database = table.flatMap({ tables[$0]?.database }) {
                excesses.append((database, excess))
            }
        }
        for overload in overloads {
            guard case .keyspace(let shard) = overload.obstacle else { continue }
            add(
                shards[shard]?.table,
                "\(groupedDigits(loads.operations(of: shard))) requests/s in shard \(shard), so that \(describe(overload.node))"
            )
        }
        for hot in hotGroups {
            let own = reportedShards(of: hot.group, now: now).filter {
                !policy.allowsSplit(of: $0.shard)
            }
            for table in Set(own.map(\.shard.table)).sorted() {
                let rate = own.filter { $0.shard.table == table }.reduce(0) {
                    $0 + $1.load.operations
                }
                guard rate > runtime[.splitRate] else { continue }
                add(
                    table,
                    "\(groupedDigits(rate)) requests/s in group \(hot.group), above split.rate (\(groupedDigits(runtime[.splitRate])))"
                )
            }
        }
        for shard in rules.largeShards.shards.compactMap({ shards[$0] })
        where !policy.allowsSplit(of: shard) {
            guard let bytes = shards.reports[shard.id]?.bytes else { continue }
            add(
                shard.table,
                "\(quantity(bytes)) in shard \(shard.id), above split.bytes (\(quantity(runtime[.splitBytes])))"
            )
        }
        return excesses
    }
}
