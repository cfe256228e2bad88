// Finds the replicas that repair must replace or add.

import KVBase
import ShardCore

struct DamageFinder: Sendable {
    typealias Damage = Repair.Damage

    /// When a leader last heard from each replica whose node the controller considers down. Its
    /// iteration order is never used.
    private var heardByLeaderAt: [ReplicaID: Instant] = [:]

    /// Returns the lost, failed, degraded, lagging and outvoted replicas that repair must replace. `heard` names the
    /// nodes that the controller considers down, but whose replicas are kept because their leaders still reach them.
    mutating func lost(in cluster: any ClusterView) -> (damages: [Damage], heard: [String]) {
        let now = cluster.now
        recordLeaderContacts(in: cluster, now: now)
        var damages: [Damage] = []
        var heard: [String] = []
        func lose(_ id: GroupID, on node: NodeStatus, _ reason: String) {
            guard let group = cluster.groups[id], group.hasLeader || !cluster.isGivenUp(id),
                let index = group.placementIndex(node: node.record.id)
            else { return }
            let old = group.record.placements[index]
            guard node.health != .down || heardByLeaderAt[old.replica] == nil else {
                if heard.last != node.record.name { heard.append(node.record.name) }
                return
            }
            damages.append(
                Damage(
                    need: .lost, group: id, old: old, reason: reason,
                    good: cluster.goodReplicas(of: group, besides: old)))
        }
        // For look-up only.
        let unreported = Set(cluster.groups.select { $0.lacksReport }.map(\.record.id))
        for node in cluster.nodes.elements where !node.groups.isEmpty && !node.isInMaintenance {
            let name = node.record.name
            for (group, reason) in cluster.degradedReplicasToReplace(on: node, now: now) {
                lose(group, on: node, reason)
            }
            for group in node.groups where unreported.contains(group) {
                if let reason = cluster.absence(of: group, from: node, now: now) {
                    lose(group, on: node, reason)
                }
            }
            let since = node.health == .down ? node.downSince : node.failedSince
            guard let since, now - since >= cluster.runtime.time(.repairAfter) else { continue }
            let silence = (now - node.lastHeard).count / 1_000_000_000
            for group in node.groups {
                if node.health == .down {
                    lose(group, on: node, "no heartbeat from \(name) for \(silence) s")
                } else if let status = cluster.groups[group],
                    let index = status.placementIndex(node: node.record.id),
                    let report = status.reports[index], report.state == .failed
                {
                    lose(
                        group, on: node,
                        report.failure.isEmpty
                            ? "its disk on \(name) failed" : "on \(name) \(report.failure)")
                }
            }
        }
        for lag in cluster.lagging
        where !cluster.rules.lag.groupsWithOverloadedLeader.contains(lag.group) {
            guard let node = cluster.nodes[lag.node], node.isLive, !node.isInMaintenance else {
                continue
            }
            lose(lag.group, on: node, "its replica on \(node.record.name) is \(lag.reason)")
        }
        for mark in cluster.verdicts.outvoted.elements
        where now - mark.since >= cluster.runtime.time(.repairAfter) {
            guard let placement = cluster.groups[mark.group]?.placement(of: mark.replica),
                let node = cluster.nodes[placement.node], node.isLive, !node.isInMaintenance
            else { continue }
            lose(
                mark.group, on: node, "its replica on \(node.record.name) differs from the majority"
            )
        }
        return (damages, heard)
    }

    func lacking(in cluster: any ClusterView) -> [Damage] {
        cluster.groups.select { $0.lacking > 0 }.filter {
            !cluster.isGivenUp($0.record.id)
        }.map { group in
            let id = group.record.id
            return Damage(
                need: .lacking, group: id, old: .nowhere,
                reason: "group \(id) has \(group.record.placements.count) of \(group.wanted) "
                    + "replicas", good: cluster.goodReplicas(of: group, besides: .nowhere))
        }
    }

    /// Records which replicas on down nodes their leaders still reach. `repair.after` counts from the last contact with
    /// any leader, because a new leader has heard from no follower yet, and any follower may be late once.
    private mutating func recordLeaderContacts(in cluster: any ClusterView, now: Instant) {
        let patience = cluster.runtime.time(.repairAfter)
        heardByLeaderAt = heardByLeaderAt.filter { now - $0.value < patience }
        for pulse in cluster.nodes.pulses.elements where pulse.isDown {
            for placement in cluster.placementsHeardByLeaders(on: pulse.node) {
                heardByLeaderAt[placement.replica] = now
            }
        }
    }
}
