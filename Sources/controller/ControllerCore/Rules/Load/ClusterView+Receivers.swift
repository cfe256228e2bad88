// Which groups, disks and followers can take load.

import KVBase
import ShardCore

extension ClusterView {
    /// Returns how many more bytes of shards the group can receive, or nil if it may receive no shards.
    func spaceForShards(in group: GroupStatus) -> Int? {
        let id = group.record.id
        guard group.record.isRaftGroup, shards.count(in: id) < Limits.groupShardsMax
        else { return nil }
        var least = Int.max
        if let capacity = capacity(of: id) {
            guard !capacity.isLarge else { return nil }
            least = Int(clamping: capacity.freeSpace)
        }
        for placement in group.record.placements {
            guard let disk = nodes[placement.node]?.disks.dropFirst(Int(placement.disk)).first
            else { continue }
            guard let largestCopy = spaceForCopy(on: disk) else { return nil }
            least = min(least, largestCopy)
        }
        return least
    }

    /// Returns the size of the largest copy that fits the disk, or nil if none does. Copies in
    /// progress are accounted for later, in the step's plan.
    func spaceForCopy(on disk: DiskReport) -> Int? {
        let reserve = disk.totalBytes / 100 * runtime[.disksReserved]
        guard disk.state == .healthy,
            disk.freeBytes >= max(reserve, ReplicaPlacer.bytesNeeded(for: 0))
        else { return nil }
        return Int(
            clamping: min(
                disk.freeBytes - reserve,
                ReplicaPlacer.bytesFitting(onEmptyDiskOf: disk.freeBytes, reservedPercent: 0)))
    }

    /// Returns whether the follower at placement `index` is healthy and up to date enough to become leader. Unlike
    /// `successors`, this ignores entries in flight. Otherwise the result would change with every heartbeat, and the
    /// balancer would copy data where a leader transfer suffices.
    func canTakeOver(_ index: Int, in group: GroupStatus) -> Bool {
        isGood(index, in: group)
            && nodes[group.leader.node]?.hears(group.record.placements[index].replica) == true
    }
}
