// Which tables rules keep in one group: `_keys`, the other databases unless they are sharded, and tables that serve
// transactions.

import BalanceCore
import KVBase
import ShardCore

/// Transactions, `RENAME` and `MSETNX` need their keys in one group. A rule that separated keys would
/// make working applications fail, so none does unless the operator sets `split.keys`.
public struct KeyspacePolicy {
    static let indivisible =
        "a database is not split unless it was declared sharded: see kvctl database create --help"
    private static let reason =
        "\(Table.ofNames) is kept together for multi-key commands (split.keys is off)"

    /// What holds from the first split of `_keys` on, even within one group.
    private static let restrictionsOfSplit =
        "scripts, blocking pops and other commands or transactions on collections fail unless all their keys "
        + "are in one shard; each list, set, sorted set and stream is limited to 1 MiB and rewritten by every change; "
        + "a hash above 32 KiB becomes a table, which cannot expire or be renamed, or else is limited to 1 MiB"

    private let table: TableID?
    private let isSplitAllowed: Bool
    private let all: Shards
    private let tables: SortedRecords<TableID, Table>
    fileprivate var isTransactional: (TableID) -> Bool = { _ in false }

    fileprivate init(tables: Tables, isSplitAllowed: Bool, shards: Shards) {
        table = tables.id(named: Table.ofNames)
        self.tables = tables.records
        self.isSplitAllowed = isSplitAllowed
        all = shards
    }

    /// The shards of `_keys`. Walks over all shards of the cluster.
    public var shards: [Shard] { table == nil ? [] : all.elements.filter { $0.table == table } }

    func allowsSplit(of shard: Shard) -> Bool { !keepsTogether(shard.table) }

    /// Why `allowsSplit` is false for a shard of a database.
    func reason(keeping id: TableID) -> String { id == table ? Self.reason : Self.indivisible }

    func obstacle(toSplitOf shard: Shard) -> Obstacle? {
        guard keepsTogether(shard.table) else { return nil }
        return tables[shard.table]?.database != nil ? .keyspace(shard.id) : .transactions(shard.id)
    }

    func allowsMove(of shard: Shard) -> Bool { allowsSplit(of: shard) || !hasSibling(shard) }

    /// Why a rule may not do this, or nil.
    func objection(to work: ShardWork) -> String? {
        guard keepsTogether(work.table), separatesKeys(work) else { return nil }
        return tables[work.table]?.database != nil
            ? reason(keeping: work.table)
            : "the table of shard \(work.shard) is kept together because it serves multi-record transactions"
    }

    /// What stops working if an operator carries out the plan.
    public func warning(for plan: ShardPlan) -> String? {
        guard plan.work.table == table, separatesKeys(plan.work) else { return nil }
        return
            "MULTI/EXEC (which many clients use for pipelines), WATCH, RENAME and MSETNX will fail for "
            + (plan.moves
                ? "keys in different groups"
                : "keys on both sides once a half moves to another group")
            + "; MSET, MGET and DEL are atomic only within one shard"
            + (plan.work.cut == nil ? "" : "; " + Self.restrictionsOfSplit)
    }

    private func keepsTogether(_ id: TableID) -> Bool {
        if id == table { return !isSplitAllowed }
        // The transactions of a sharded database stay within a slot, and so within a shard.
        guard let other = tables[id], other.database != nil else { return isTransactional(id) }
        return other.isIndivisible
    }

    private func separatesKeys(_ work: ShardWork) -> Bool {
        work.cut != nil || all[work.moving].map(hasSibling) == true
    }

    private func hasSibling(_ shard: Shard) -> Bool {
        shard.range != .all
            && all.elements.contains {
                $0.table == shard.table && $0.group == shard.group && $0.id != shard.id
            }
    }
}

extension ClusterView {
    /// Also keeps tables together that serve transactions. Rules that enforce a limit (`split.rate`, `split.bytes`)
    /// use `keyspace` instead.
    var balancingKeyspace: KeyspacePolicy {
        var policy = keyspace
        policy.isTransactional = { [tables = loads.transactionalTables, now] in
            tables.contains($0, now: now)
        }
        return policy
    }
}

extension Controller {
    public var keyspace: KeyspacePolicy {
        KeyspacePolicy(
            tables: tables, isSplitAllowed: runtime[.splitKeys] != 0,
            shards: shards)
    }

    /// The limits that a database exceeds by itself, where the rules may not split it.
    public func keyspaceExcesses(now: Instant) -> [(database: DatabaseID, excess: String)] {
        let policy = keyspace
        var excesses: [(database: DatabaseID, excess: String)] = []
        func add(_ table: TableID?, _ excess: String) {
            if let database = table.flatMap({ tables[$0]?.database }) {
                excesses.append((database, excess))
            }
        }
        for overload in rules.loadBalance.overloads {
            guard case .keyspace(let shard) = overload.obstacle else { continue }
            add(
                shards[shard]?.table,
                "\(Self.counted(loads.operations(of: shard))) requests/s in shard \(shard), so that \(describe(overload.node))"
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
                    "\(Self.counted(rate)) requests/s in group \(hot.group), above split.rate (\(Self.counted(runtime[.splitRate])))"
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
