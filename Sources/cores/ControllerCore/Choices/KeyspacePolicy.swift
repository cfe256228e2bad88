// Which tables rules keep in one group: `_keys`, the table of all strings and inline hashes, and tables that serve
// transactions.

import BalanceCore
import KVBase
import ShardCore

/// Transactions, `RENAME` and `MSETNX` need their keys in one group. A rule that separated keys would
/// make working applications fail, so none does unless the operator sets `split.keys`.
public struct KeyspacePolicy {
    static let reason =
        "\(Table.ofNames) is kept together for multi-key commands (split.keys is off)"

    private let table: TableID?
    private let isSplitAllowed: Bool
    private let all: Shards
    fileprivate var isTransactional: (TableID) -> Bool = { _ in false }

    fileprivate init(table: TableID?, isSplitAllowed: Bool, shards: Shards) {
        self.table = table
        self.isSplitAllowed = isSplitAllowed
        all = shards
    }

    /// The shards of `_keys`. Walks over all shards of the cluster.
    public var shards: [Shard] { table == nil ? [] : all.elements.filter { $0.table == table } }

    func allowsSplit(of shard: Shard) -> Bool { !keepsTogether(shard.table) }

    func obstacle(toSplitOf shard: Shard) -> Obstacle? {
        guard keepsTogether(shard.table) else { return nil }
        return shard.table == table ? .keyspace(shard.id) : .transactions(shard.id)
    }

    func allowsMove(of shard: Shard) -> Bool { allowsSplit(of: shard) || !hasSibling(shard) }

    /// Why a rule may not do this, or nil.
    func objection(to work: ShardWork) -> String? {
        guard keepsTogether(work.table), separatesKeys(work) else { return nil }
        return work.table == table
            ? Self.reason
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
    }

    private func keepsTogether(_ id: TableID) -> Bool {
        id == table ? !isSplitAllowed : isTransactional(id)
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
            table: tables.id(named: Table.ofNames), isSplitAllowed: runtime[.splitKeys] != 0,
            shards: shards)
    }

    /// The limits that `_keys` exceeds by itself, where `split.keys` keeps the rules from acting.
    public func keyspaceExcesses(now: Instant) -> [String] {
        let policy = keyspace
        var excesses: [String] = []
        for overload in rules.loadBalance.overloads {
            guard case .keyspace(let shard) = overload.obstacle else { continue }
            excesses.append(
                "\(Self.counted(loads.operations(of: shard))) requests/s in shard \(shard), so that \(describe(overload.node))"
            )
        }
        for hot in hotGroups {
            let own = reportedShards(of: hot.group, now: now).filter {
                !policy.allowsSplit(of: $0.shard)
            }
            let rate = own.reduce(0) { $0 + $1.load.operations }
            guard rate > runtime[.splitRate] else { continue }
            excesses.append(
                "\(Self.counted(rate)) requests/s in group \(hot.group), above split.rate (\(Self.counted(runtime[.splitRate])))"
            )
        }
        for shard in rules.largeShards.shards.compactMap({ shards[$0] })
        where !policy.allowsSplit(of: shard) {
            guard let bytes = shards.reports[shard.id]?.bytes else { continue }
            excesses.append(
                "\(quantity(bytes)) in shard \(shard.id), above split.bytes (\(quantity(runtime[.splitBytes])))"
            )
        }
        return excesses
    }
}
