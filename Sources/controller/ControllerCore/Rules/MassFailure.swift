// Measures how much of the cluster is lost against `repair.lost.max`.

import KVBase
import ShardCore

struct MassFailure: Sendable {
    /// Describes the failure that exceeds `repair.lost.max`, such as the percentage of lost nodes. Nil if the limit is
    /// not exceeded.
    private(set) var reason: String?
    /// Whether the timer of the repair pause should run: `repair.lost.max` is exceeded if cleanly stopped nodes count
    /// too. The pause thus starts during the grace period of such nodes, so that the two waits do not add up.
    private(set) var startsPause = false
    /// Whether so much is lost that repair replaces only one replica at a time.
    private(set) var slowsRepair = false

    /// Measures how much of the cluster is lost. `due` lists the replicas that need repair now, and `awaited` lists the
    /// replicas whose node was stopped cleanly and is still in its grace period.
    init(due: [Repair.Damage], awaited: [Repair.Damage], in cluster: any ClusterView) {
        guard !due.isEmpty || !awaited.isEmpty else { return }
        // A dead node does not count if it is empty, or all its groups are given up.
        let nodes = cluster.nodes.elements.filter {
            $0.isLive || !$0.groups.allSatisfy(cluster.isGivenUp)
        }
        let lostMax = cluster.runtime[.repairLostMax]
        startsPause = RepairLimits(nodes, lostMax: lostMax).speed == .stopped
        guard !due.isEmpty else { return }
        // A planned absence does not slow repair while all of the node's groups wait for it.
        let damaged = Set(due.map(\.old.node))
        let unplanned = nodes.lazy.filter { node in
            node.isLive || damaged.contains(node.record.id)
                || !cluster.hasStoppedCleanly(node.record.id) || cluster.graceLeft(for: node) == nil
        }
        let limits = RepairLimits(unplanned, lostMax: lostMax)
        slowsRepair = limits.speed != .full
        if limits.speed == .stopped { (reason, startsPause) = (limits.reason, true) }
    }

    /// Whether this controller is so new that it may not have detected a mass failure yet. It times
    /// all failures from its own start, and its nodes need time to reconnect and report.
    static func mayBeUndetected(in cluster: any ClusterView) -> Bool {
        let silence = cluster.settings.nodeDownAfter + cluster.runtime.time(.repairAfter)
        return cluster.now - cluster.activeSince < max(silence, cluster.settings.degradedAfter) * 2
            && cluster.nodes.elements.contains {
                !$0.groups.isEmpty
                    && (!$0.isLive || !$0.hasReported || $0.failedSince != nil || $0.isSlow)
            }
    }
}
