// The cluster state that the cleanup after operations reads.

import KVBase
import ShardCore

extension ClusterRecords: FormerShardCluster {
    /// Returns when the copy that a moved shard left in its source group may be deleted, in milliseconds since 1970.
    public func releaseTime(of record: FormerShard) -> UInt64 {
        record.since + (record.departure == .handedOver ? 0 : runtime[.releaseAfter] / 1_000_000)
    }

    /// Returns the copy that an earlier move left in the target group of `work`, if it overlaps the keys that are to
    /// move there. The group refuses those keys until that copy is deleted.
    func formerShard(inTheWayOf work: ShardWork) -> FormerShard? {
        guard work.moving != .none, let range = (shards[work.moving] ?? shards[work.shard])?.range
        else { return nil }
        return pendingDeletions.former.elements.first { status in
            status.record.group == work.target && status.record.table == work.table
                && status.record.range.overlaps(range)
        }?.record
    }

    /// The retired replicas whose log extends beyond the point from which their group continued without them. Each
    /// comes with a lower bound of the log entries that only it has, which may include acknowledged writes.
    public var stranded: [(replica: RetiredReplica, entries: UInt64)] {
        pendingDeletions.retired.elements.compactMap { replica in
            if replica.isKeptWhole { return (replica, 1) }
            guard let end = replica.end, let last = pendingDeletions.ends[replica.replica],
                last > end
            else { return nil }
            let common = min(last.index, end.index)
            return (replica, max(1, last.index.rawValue - common.rawValue))
        }
    }
}
