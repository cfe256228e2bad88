import KVBase
import SecurityCore
import ShardCore

/// Divides the limit on tables between the users that create them.
struct TableBudget {
    private let tables: Tables
    private let limit: Int

    init(_ cluster: ClusterRecords) {
        (tables, limit) = (cluster.tables, cluster.settings.tablesMax)
    }

    /// Returns the value of `Table.creator` for a table that `user` creates: a hash of the user's name. It is 0 for an
    /// operator (nil) and for the default user.
    func creator(_ user: String?) -> UInt64 {
        guard let user, user != User.defaultName else { return 0 }
        return UserKey(user).hash
    }

    /// Returns whether `user` may create another table. A user within its fair share may do so even when the limit is
    /// reached. A database is then always admitted too, because databases are few and belong to no user.
    func admitsTable(named name: String, of user: String?) -> Bool {
        tables.total < limit || DatabaseID(tableName: name) != nil
            || shares.admits(1, for: creator(user), limit: limit)
    }

    /// Returns whether another of the user's Redis hashes may be converted to a table. Conversions happen without being
    /// asked for, so they get only half of the table limit, and beyond that only the user's fair share.
    func admitsConversion(for user: String?) -> Bool {
        guard tables.total >= limit / 2 else { return true }
        let (shares, creator) = (shares, creator(user))
        return !shares.exceedsShare(creator, adding: 1, limit: limit / 2)
            && shares.admits(1, for: creator, limit: limit)
    }

    /// Whether another table may be restored. A restore may also use the whole reserve that `FairShares` allows above
    /// the table limit, so that the tables of any cluster fit, in any order.
    var admitsRestore: Bool {
        tables.total < FairShares<UInt64>.capacity(for: limit) + DatabaseID.count
    }

    /// The number of tables of each user, including those being created. Databases, and tables whose name is only
    /// reserved, count as the operator's.
    private var shares: FairShares<UInt64> {
        let unstored = tables.procedures.elements.lazy.map(\.table).filter { tables[$0.id] == nil }
        var shares = FairShares<UInt64>()
        for table in tables.records.elements { shares.add(1, to: table.creator) }
        for table in unstored { shares.add(1, to: table.creator) }
        shares.add(max(0, tables.total - shares.total), to: 0)
        return shares
    }
}
