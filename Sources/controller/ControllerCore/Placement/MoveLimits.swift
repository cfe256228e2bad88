import KVBase
import ShardCore

/// Limits concurrent copies per group, disk, node and cluster. Other moves wait in their first step, and report
/// why. Handovers copy nothing, so these limits ignore them.
struct MoveLimits {
    let cluster: ClusterRecords

    /// Returns a description of what the split, move or merge must wait for, or nil if it can begin.
    func obstacle(to record: OperationRecord, _ work: ShardWork) -> String? {
        guard let owner = cluster.shards[work.shard] else {
            return "there is no shard \(work.shard)"
        }
        guard cluster.serving(owner.group) != nil else {
            return "group \(owner.group) has no serving leader"
        }
        for shard in [work.shard, work.moving, work.neighbour]
        where cluster.verdicts.disputes[shard] != nil {
            return "the replicas of shard \(shard) differ, and no majority agrees (RK042)"
        }
        guard work.moving != .none else { return nil }
        if let reader = reader(of: work), cluster.verdicts.isOutvoted(reader.replica) {
            return "the leader of group \(work.source) has wrong records (RK042)"
        }
        if let former = cluster.formerShard(inTheWayOf: work) {
            return
                "group \(former.group) must first delete its former copy of shard \(former.shard)"
        }
        for group in [work.source, work.target] where cluster.serving(group) == nil {
            if cluster.groups[group]?.record.state != .active {
                return "group \(group) is being formed"
            }
            return "group \(group) has no serving leader"
        }
        if let rival = rivalHandover(of: record.id, work) {
            return "group \(work.source) takes part in operation \(rival)"
        }
        guard !work.isHandover else { return nil }
        let moving = cluster.operations.open.filter { status in
            status.record.id != record.id && status.hasBegun
                && status.record.work.map { $0.moving != .none && !$0.isHandover } == true
        }
        guard moving.count < cluster.runtime[.movesMax] else {
            return
                "\(moving.count) shards are already moving, at most \(cluster.runtime[.movesMax]) at a "
                + "time"
        }
        for group in [work.source, work.target] {
            let busy = moving.filter {
                $0.record.work?.source == group || $0.record.work?.target == group
            }
            if busy.count >= cluster.settings.movesPerGroupMax, let first = busy.first {
                return "group \(group) takes part in operation \(first.record.id)"
            }
        }
        return busyDiskOrNode(for: work, beside: moving.compactMap(\.record.work))
    }

    /// Returns another operation that moves a shard out of the same source group and must finish first, or nil if there
    /// is none. Two such moves conflict if either is a handover.
    ///
    /// A replica that installs a snapshot keeps the frozen records of only one shard for the target's replica on its
    /// disk, so a handover excludes other moves out of its source, from its fence until its release.
    private func rivalHandover(of id: OperationID, _ work: ShardWork) -> OperationID? {
        let unreleased = cluster.pendingDeletions.former.elements.first {
            $0.record.group == work.source && $0.record.departure == .handedOver
                && $0.record.operation != id
        }
        if let unreleased { return unreleased.record.operation }
        return cluster.operations.open.first { other in
            guard other.record.id != id, let theirs = other.record.work else { return false }
            return theirs.source == work.source && theirs.moving != .none
                && (work.isHandover || theirs.isHandover)
                && [.splitting, .switching, .declining].contains(other.latestStep)
        }?.record.id
    }

    /// Returns a message that names a disk or node which `work` needs and which has reached its limit of concurrent
    /// moves, or nil if there is none. `moving` lists the moves in progress.
    private func busyDiskOrNode(for work: ShardWork, beside moving: [ShardWork]) -> String? {
        let others = moving.map(placements)
        for placement in placements(of: work) {
            let onNode = others.count { $0.contains { $0.node == placement.node } }
            let onDisk = others.count {
                $0.contains { ($0.node, $0.disk) == (placement.node, placement.disk) }
            }
            if onDisk >= cluster.runtime[.movesPerDiskMax] {
                return
                    "\(cluster.name(placement.node)) takes part in \(plural(onDisk, "move")) on disk "
                    + "\(placement.disk), at most \(cluster.runtime[.movesPerDiskMax]) at a time"
            }
            if onNode >= cluster.runtime[.movesPerNodeMax] {
                return
                    "\(cluster.name(placement.node)) takes part in \(plural(onNode, "move")), at most "
                    + "\(cluster.runtime[.movesPerNodeMax]) at a time"
            }
        }
        return nil
    }

    /// Returns the disks that a move uses: the source leader's disk, which it reads, and the disks of the target group,
    /// which it writes.
    private func placements(of work: ShardWork) -> [Placement] {
        let writers = cluster.groups[work.target]?.record.placements ?? []
        return (reader(of: work).map { [$0] } ?? []) + writers
    }

    private func reader(of work: ShardWork) -> Placement? {
        cluster.groups[work.source]?.record.placements.first {
            $0.node == cluster.serving(work.source)
        }
    }
}
