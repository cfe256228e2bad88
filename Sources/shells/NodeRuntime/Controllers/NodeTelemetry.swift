// The node's telemetry reports.

import Daemon
import KVBase
import ReplicationCore
import ShardCore
import StorageAPI
import TelemetryCore

extension NodeServer {
    func reportTelemetry(isLast: Bool = false) {
        var report = TelemetryReport()
        report.isStopping = isLast
        report.disk = diskUsage
        report.followers = laggingFollowers
        var totals = metrics.requestTotals
        totals.copiedBytes = disks.reduce(0) { $0 &+ $1.scheduler.copiedBytes }
        telemetry.add(report, totals: totals, slowest: times.takeSlowest())
        // Standbys cannot tell whether this node is a member.
        if cluster.node != .none, controllers.refusal == nil { controllers.sendTelemetry() }
    }

    /// Directories on the same file system count once.
    private var diskUsage: ResourceUsage? {
        var usage = ResourceUsage(used: 0, limit: 0)
        var counted: Set<UInt64> = []
        for disk in disks where disk.failure == nil {
            let size = disk.size
            guard size.fileSystem == 0 || counted.insert(size.fileSystem).inserted else { continue }
            usage.used &+= size.totalBytes - min(size.totalBytes, size.freeBytes)
            usage.limit &+= size.totalBytes
        }
        return usage.limit > 0 ? usage : nil
    }

    private var laggingFollowers: [FollowerLag] {
        var lags: [NodeID: UInt64] = [:]
        for replica in replicas.elements where replica.isLeader && replica.isLed {
            let commit = replica.core.commit
            // A follower's position is unknown until it has responded to this leader.
            for follower in replica.core.progress
            where follower.match != .none && follower.match < commit {
                let node = follower.member.node
                lags[node] = max(lags[node] ?? 0, commit.rawValue - follower.match.rawValue)
            }
        }
        return lags.sorted { ($1.value, $0.key) < ($0.value, $1.key) }.compactMap { node, entries in
            cluster.map.nodes[node].map { FollowerLag(node: $0.name, entries: entries) }
        }
    }
}
