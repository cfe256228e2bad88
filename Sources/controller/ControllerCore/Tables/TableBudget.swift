import KVBase
import SecurityCore
import ShardCore

/// Divides the limit on tables between the users that create them. Below format version 7, all count as one user.
struct TableBudget {
    private let tables: Tables
    private let limit: Int
    private let hasShares: Bool

    init(_ cluster: ClusterRecords) {
        (tables, limit) = (cluster.tables, cluster.settings.tablesMax)
        hasShares = cluster.formatVersion >= .fairShares
    }

    /// Returns the `Table.creator` for a request of `user`, which is nil for an operator.
    func creator(_ user: String?) -> UInt64 {
        guard hasShares, let user, user != User.defaultName else { return 0 }
        return UserKey(user).hash
    }

    /// Databases are few and belong to no user, so there is always room for them.
    func admitsTable(named name: String, of user: String?) -> Bool {
        tables.total < limit
            || hasShares
                && (DatabaseID(tableName: name) != nil
                    || shares.admits(1, for: creator(user), limit: limit))
    }

    /// Conversions happen without being asked for, so they leave half of the limit to other tables.
    func admitsConversion(for user: String?) -> Bool {
        guard tables.total >= limit / 2 else { return true }
        let (shares, creator) = (shares, creator(user))
        return hasShares && !shares.exceedsShare(creator, adding: 1, limit: limit / 2)
            && shares.admits(1, for: creator, limit: limit)
    }

    /// A restore may use the whole reserve, so that the tables of any cluster fit, in any order.
    var admitsRestore: Bool {
        tables.total
            < (hasShares ? FairShares<UInt64>.capacity(for: limit) + DatabaseID.count : limit)
    }

    /// Databases and tables that are only reserved count as the operator's.
    private var shares: FairShares<UInt64> {
        let unstored = tables.procedures.elements.lazy.map(\.table).filter { tables[$0.id] == nil }
        var shares = FairShares<UInt64>()
        for table in tables.records.elements { shares.add(1, to: table.creator) }
        for table in unstored { shares.add(1, to: table.creator) }
        shares.add(max(0, tables.total - shares.total), to: 0)
        return shares
    }
}
