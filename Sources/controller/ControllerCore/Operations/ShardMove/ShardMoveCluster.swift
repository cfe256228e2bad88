import KVBase
import ShardCore

/// The part of the cluster state that suffices to cancel a shard move.
protocol ShardLookup {
    func shard(_ id: ShardID) -> Shard?
    /// Returns whether the group exists and has no shards.
    func isEmpty(_ group: GroupID) -> Bool
}

/// The cluster state that a shard move reads. A move receives it as an argument, and never keeps it.
protocol ShardMoveCluster: ShardLookup {
    var settings: ControllerSettings { get }
    /// How long the source keeps its records after a move.
    var formerCopyRetention: Nanoseconds { get }
    /// Returns milliseconds since 1970, or 0 if the time is unknown.
    func wallClock(_ now: Instant) -> UInt64

    // MARK: Groups

    /// Returns the group's leader if it is live and serving.
    func serving(_ group: GroupID) -> NodeID?
    /// Returns the nodes of the group's voters.
    func voters(of group: GroupID) -> [NodeID]
    func isLive(node: NodeID) -> Bool
    /// Returns the last applied index that the group's leader reported.
    func leaderApplied(of group: GroupID) -> LogIndex

    // MARK: Shards

    func partitioning(of table: TableID) -> Partitioning?
    /// Returns the shard's last counted or estimated size in bytes.
    func size(of shard: ShardID) -> UInt64?
    /// Returns the latest report of the leader that copies the shard.
    func copyReport(of shard: ShardID) -> CopyReport?
    /// Compares the digests that the group's replicas computed above a log index.
    func compare(_ shard: Shard, in group: GroupID, above: LogIndex) -> DigestComparison
    /// Returns how long to wait for the shard's digests after the first request, before requesting them again.
    func digestPatience(for shard: Shard) -> Nanoseconds
}

extension ClusterRecords: ShardMoveCluster {
    var formerCopyRetention: Nanoseconds { runtime.time(.releaseAfter) }

    func voters(of group: GroupID) -> [NodeID] {
        groups[group]?.record.placements.map(\.node) ?? []
    }

    func partitioning(of table: TableID) -> Partitioning? { tables[table]?.partitioning }

    func size(of shard: ShardID) -> UInt64? { shards.size(of: shard)?.bytes }

    func copyReport(of shard: ShardID) -> CopyReport? { shards.copies[shard] }
}
