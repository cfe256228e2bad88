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
        report.fileSystems = fileSystems
        report.followers = laggingFollowers
        var totals = metrics.requestTotals
        totals.copiedBytes = disks.reduce(0) { $0 &+ $1.scheduler.copiedBytes }
        telemetry.add(report, totals: totals, slowest: context.times.takeSlowest())
        // Standbys cannot tell whether this node is a member.
        if context.cluster.node != .none, controllers.refusal == nil { controllers.sendTelemetry() }
    }

    /// Empty until the cluster map has this node's address.
    private var fileSystems: [FileSystemUsage] {
        guard let address = context.cluster.map.nodes[context.cluster.node]?.rpcAddress else {
            return []
        }
        return disks.filter { $0.failure == nil }.map {
            FileSystemUsage(
                nodeAddress: address, device: $0.size.fileSystem, freeBytes: $0.size.freeBytes,
                totalBytes: $0.size.totalBytes)
        }
    }

    private var laggingFollowers: [FollowerLag] {
        var lags: [NodeID: UInt64] = [:]
        for replica in replicas.elements where replica.isLeader && replica.isRaftGroup {
            let commit = replica.core.commit
            // A follower's position is unknown until it has responded to this leader.
            for follower in replica.core.progress
            where follower.match != .none && follower.match < commit {
                let node = follower.member.node
                lags[node] = max(lags[node] ?? 0, commit.rawValue - follower.match.rawValue)
            }
        }
        return lags.sorted { ($1.value, $0.key) < ($0.value, $1.key) }.compactMap { node, entries in
            context.cluster.map.nodes[node].map { FollowerLag(node: $0.name, entries: entries) }
        }
    }
}
