// The preconditions of a table swap, for both the dry run and the real run.

import KVBase
import QuorumCore
import ShardCore

public struct SwapPlan: Sendable {
    public let swap: SwapRecord
    /// The shards of both tables, in order of ID.
    public let shards: [Shard]
    /// The record count of each table, or nil if one of its shards has not been counted yet.
    public let recordCounts: [UInt64?]

    public init(_ name: String, with other: String, in cluster: ClusterRecords)
        throws(DatabaseError)
    {
        guard name != other else {
            throw DatabaseError(.invalidRequest, "cannot swap table \(name) with itself")
        }
        let first = try Self.idleTable(name, in: cluster)
        let second = try Self.idleTable(other, in: cluster)
        // Requests in flight move to the other table, and must keep their meaning there.
        guard first.quorum == second.quorum, first.acks == second.acks else {
            throw DatabaseError(
                .refused,
                "tables \(name) and \(other) have different consistency options (acks or quorum); "
                    + "compare them with: kvctl table list")
        }
        if let recovery = cluster.operations.quorumRecovery {
            throw DatabaseError(
                .refused,
                "operation \(recovery.record.id) is recovering from a quorum loss; retry when it is done"
            )
        }
        let shards = cluster.shards.elements.filter {
            $0.table == first.id || $0.table == second.id
        }
        self.shards = shards
        recordCounts = [first, second].map { table in
            let counts = shards.filter { $0.table == table.id }.map {
                cluster.shards.size(of: $0.id)?.records
            }
            return counts.contains(nil) ? nil : counts.compactMap { $0 }.reduce(0, +)
        }
        let highest = shards.map(\.epoch).max() ?? Epoch.none
        swap = SwapRecord(first: first, second: second, epoch: highest.next())
        for shard in shards + [name, other].compactMap({ NameClaims.homeShard(of: $0, cluster) }) {
            try Self.checkAvailable(shard, in: cluster)
        }
    }

    private static func idleTable(_ name: String, in cluster: ClusterRecords) throws(DatabaseError)
        -> Table
    {
        guard DatabaseID(tableName: name) == nil else {
            throw DatabaseError(.refused, "the internal table \(name) cannot be swapped")
        }
        // A restore that only waits for its table to be backed up changes nothing more.
        if let id = cluster.tables.id(named: name),
            let running = cluster.operations.working(on: id), running.record.step != .writing
        {
            throw cluster.isWorkedOn("table \(name)", running)
        }
        return try cluster.activeTable(named: name)
    }

    /// Throws if the shard's group could not take part now. Clients of both tables wait for the
    /// slowest group, so a swap that cannot finish must not begin.
    private static func checkAvailable(_ shard: Shard, in cluster: ClusterRecords)
        throws(DatabaseError)
    {
        let group = try cluster.find(group: shard.group)
        guard let placement = cluster.owners[shard.id]?.placement,
            let policy = cluster.tables[shard.table]?.quorum
        else {
            guard cluster.serving(shard.group) == nil else { return }
            throw DatabaseError(
                .unavailable, "group \(shard.group) has no serving leader; see: kvctl doctor")
        }
        try cluster.checkFree(shard.group)
        guard !group.isStoring else {
            throw DatabaseError(
                .unavailable, "the replicas of group \(shard.group) are changing; retry")
        }
        let live = group.stored.members.filter { cluster.nodes[$0.node]?.isLive == true }
        guard placement.fencesEarlierEpochs(stored: live.map(\.replica), policy) else {
            throw DatabaseError(
                .unavailable,
                "too many replicas of group \(shard.group) are unreachable: they could keep serving "
                    + "the old table; see: kvctl doctor")
        }
    }
}
