// Describes disks and the sizes of groups to the planner. The work never depends on the number of shards.

import BalanceCore
import KVBase
import ShardCore

struct SpaceInput {
    /// Caps each size, so that sums over many groups cannot overflow.
    private static let bytesMax: UInt64 = 1 << 50

    private let cluster: any ClusterView
    // All for look-up only.
    private var awaited: [SpaceReport.DiskID: Int] = [:]
    private var receiving: Set<SpaceReport.DiskID> = []
    private var leaving: [SpaceReport.DiskID: [GroupID]] = [:]
    private var exchanging: Set<GroupID> = []

    init(_ cluster: any ClusterView) {
        self.cluster = cluster
        receiving = Set(cluster.rules.repair.awaitedDisks.map(\.diskID))
        for status in cluster.operations.open { observe(status) }
    }

    var report: SpaceReport {
        var report = SpaceReport(
            disks: disks, groups: groups, sustain: cluster.runtime.time(.rebalanceSustain))
        report.copyRate = [cluster.operations.rates.replica, cluster.runtime.explicit(.copyRate)]
            .compactMap { $0.map { Int(clamping: $0) } }.min()
        return report
    }

    private mutating func observe(_ status: OperationStatus) {
        let record = status.record
        let copy: (bytes: UInt64, from: [Placement], to: [Placement])
        if record.kind.bringsReplica {
            copy = (
                cluster.bytesToCopy(of: record.group), [record.old],
                [status.destination ?? record.new]
            )
        } else if let work = record.work, work.moving != .none {
            if !status.isProposed { exchanging.formUnion([work.source, work.target]) }
            guard !work.isHandover else { return }
            copy = (work.bytes, placements(of: work.source), placements(of: work.target))
        } else {
            return
        }
        // What is paused or stalled may stay so for days, so nothing waits for it.
        let isRunning =
            !status.isProposed && !cluster.operations.isHeldBack(record)
            && !cluster.isHeldUp(status)
        if isRunning || status.isProposed && record.rule == .rebalance {
            let group =
                record.kind.bringsReplica ? record.group : record.work?.source ?? record.group
            for placement in copy.from { leaving[placement.diskID, default: []].append(group) }
        }
        guard !status.isProposed else { return }
        let left = min(Self.bytesMax, copy.bytes - min(copy.bytes, status.copied.bytes))
        for placement in copy.to {
            awaited[placement.diskID, default: 0] += Int(left)
            if isRunning { receiving.insert(placement.diskID) }
        }
    }

    private func placements(of group: GroupID) -> [Placement] {
        cluster.groups[group]?.record.placements ?? []
    }

    private var disks: [SpaceReport.Disk] {
        var disks: [SpaceReport.Disk] = []
        for node in cluster.nodes.elements where node.isLive && node.hasReported {
            let takesReplicas = node.objection(now: cluster.now) == nil
            for (index, report) in node.disks.enumerated() where report.state != .failed {
                let id = SpaceReport.DiskID(node: node.record.id, index: index)
                var disk = SpaceReport.Disk(
                    id: id, totalBytes: Int(clamping: report.totalBytes),
                    freeBytes: Int(clamping: min(report.freeBytes, report.totalBytes)),
                    dataBytes: Int(min(Self.bytesMax, report.dataBytes)))
                (disk.fileSystem, disk.isFull) = (report.fileSystem, report.state == .full)
                (disk.takesReplicas, disk.isSpare) = (takesReplicas, node.record.isSpare)
                disk.awaitedBytes = awaited[id] ?? 0
                (disk.isReceiving, disk.leaving) = (receiving.contains(id), leaving[id] ?? [])
                disks.append(disk)
            }
        }
        return disks
    }

    private var groups: [SpaceReport.Group] {
        let shards = cluster.shards
        return cluster.groups.elements.map { status in
            let id = status.record.id
            let isCounted = shards.isCounted(id)
            let bytes = isCounted ? shards.bytes(in: id) : cluster.bytesToCopy(of: id)
            var group = SpaceReport.Group(
                id: id, disks: status.record.placements.map(\.diskID),
                bytes: Int(min(Self.bytesMax, bytes)))
            (group.isCounted, group.isExchanging) = (isCounted, exchanging.contains(id))
            group.shardCount = shards.count(in: id)
            return group
        }
    }
}

extension Placement {
    var diskID: SpaceReport.DiskID { SpaceReport.DiskID(node: node, index: Int(disk)) }
}

extension ClusterView {
    /// The balancer's view of the used and free space on all disks. It is at most a few seconds old.
    var space: SpaceMap { rules.balancing.balancer.space }
}
