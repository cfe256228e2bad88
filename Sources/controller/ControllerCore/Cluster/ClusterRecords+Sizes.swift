// How much groups hold, and how long it takes to copy that.

import KVBase
import ShardCore

extension ClusterRecords {
    /// Returns the last measured size of the group's shards, plus the copies of other groups' shards that it holds
    /// during or after a move.
    public func bytes(of group: GroupID) -> UInt64 {
        var total = shards.bytes(in: group)
        addUpFormer { if $0 == group { total += $1 } }
        return total
    }

    /// Estimates the bytes that a new replica of the group must copy. If the group was never measured, as when its
    /// leader and the controller were lost together, the estimate is the data on one of its disks that measured groups
    /// do not account for. It is then at least the average size of a group on that disk, because records can be larger
    /// than their size on disk.
    func bytesToCopy(of id: GroupID) -> UInt64 {
        guard let group = groups[id], !shards.isCounted(id) else { return bytes(of: id) }
        let parts = group.record.placements.indices.compactMap { index -> UInt64? in
            let placement = group.record.placements[index]
            guard let node = nodes[placement.node], node.isLive,
                Int(placement.disk) < node.disks.count,
                group.reports[index]?.state == .active, isUpToDate(placement.replica)
            else { return nil }
            let data = node.disks[Int(placement.disk)].dataBytes
            let there = node.groups.filter { other in
                groups[other]?.record.placements.contains {
                    $0.node == placement.node && $0.disk == placement.disk
                } ?? false
            }
            let counted = there.reduce(0) { $0 + shards.bytes(in: $1) }
            return max(data - min(data, counted), data / UInt64(max(1, there.count)))
        }
        return max(bytes(of: id), parts.min() ?? 0)
    }

    /// Returns `bytes(of:)` for every group. The dictionary's iteration order must not be used.
    func bytesOfGroups() -> [GroupID: UInt64] {
        var totals: [GroupID: UInt64] = [:]
        for group in groups.elements {
            totals[group.record.id] = shards.bytes(in: group.record.id)
        }
        addUpFormer { totals[$0, default: 0] += $1 }
        return totals
    }

    /// Calls `take` with the holding group and the size of each shard copy that is kept outside the shard's owning
    /// group: copies that finished moves have left behind, and copies of moves in progress.
    private func addUpFormer(_ take: (GroupID, UInt64) -> Void) {
        for status in pendingDeletions.former.elements {
            take(status.record.group, status.record.bytes)
        }
        for status in operations.open {
            guard pendingDeletions.former[status.record.id] == nil, status.hasBegun,
                let work = status.record.work, !work.isHandover,
                let shard = shards[work.moving], let group = secondHolder(of: shard, work)
            else { continue }
            take(group, shards.size(of: shard.id)?.bytes ?? 0)
        }
    }

    /// Returns the group that has a copy of a moving shard without owning it, or nil: the group that the shard is
    /// leaving, or is being rolled back to.
    private func secondHolder(of shard: Shard, _ work: ShardWork) -> GroupID? {
        if shard.group == work.target { return work.source }
        return work.isReversed ? work.target : nil
    }

    /// Returns the total bytes that a shard move or a restore is expected to copy, or 0 if unknown. The actual copy may
    /// be larger.
    public func expectedBytes(of status: OperationStatus) -> UInt64 {
        let copied = status.copied
        if let restore = status.record.restore {
            guard status.restoreProgress?.copiedAt == nil else { return copied.bytes }
            // A drill has counted the live table.
            let records = restore.restorePoints.reduce(0) { $0 &+ $1.records }
            return copied.bytes(ofRecords: records) ?? restore.bytes
        }
        guard let work = status.record.work else { return 0 }
        if shards.copies[work.moving]?.isWhole == true { return copied.bytes }
        // The plan of a split only estimates the size of the moving half. The source reports it after the split.
        return shards.size(of: work.moving)?.bytes ?? work.bytes
    }

    /// Estimates the seconds needed to copy and verify a shard of this size. Returns nil if no copy has been timed and
    /// `copy.rate` is not set.
    public func secondsToCopy(shardBytes: UInt64) -> UInt64? {
        operations.rates.seconds(toMove: shardBytes, limit: copyRateLimit)
    }

    /// Estimates the seconds needed to copy the new replicas of these plans. Returns nil if no replica copy has been
    /// timed.
    public func secondsToCopy(replicas plans: [Replacement]) -> UInt64? {
        operations.rates.seconds(
            toCopyReplicas: plans, parallelMax: UInt64(runtime.plannedCopiesMax))
    }

    /// Estimates the seconds needed to restore, verify and back up a table of this size. Returns nil if no restore or
    /// shard copy has been timed.
    public func secondsToRestore(bytes: UInt64) -> UInt64? {
        operations.rates.seconds(toRestore: bytes)
    }
}
