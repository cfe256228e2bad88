// Degraded nodes: reachable, but with a slow disk or a stalled event loop.
//
// A degraded node still votes and replicates, but its leaders are moved away and it is the last
// choice for leadership and new replicas. It recovers after a period of healthy reports, which
// grows with each relapse. If it stays degraded, its replicas are replaced. Degradation applies to
// one disk or, for the event loop, to the whole node.

import KVBase
import ShardCore

/// Why a node or one of its disks is degraded.
public struct Degradation: Hashable, Sendable {
    /// The start of the current period of degradation.
    public var since: Instant
    /// When a report last showed the symptom. `judgedAt` is the time of the latest report, with or without the symptom.
    var shownAt: Instant
    var judgedAt: Instant
    /// The time in which reports showed the symptom, minus the time in which they did not, but at least zero.
    var lasted = Nanoseconds.zero
    /// The symptom, with the figures from the latest report that showed it.
    public var reason: String
    /// Whether the disk responds in time but is full.
    var isFull = false
    /// Whether the symptom exceeds no fixed limit, and shows only in comparison with the node's peers.
    var isRelative = false

    /// Whether the node was only slower than its peers, and the latest report no longer shows that. The comparison is
    /// already smoothed over seconds, so the node can be expected to respond in time.
    var isFading: Bool { isRelative && shownAt < judgedAt }

    /// Returns the degradation after another report, or nil once there has been no symptom for `wellAfter`. `overLimit`
    /// describes a symptom in the report that exceeds a fixed limit, and `relative` one found by comparison with peers.
    static func after(
        _ before: Degradation?, overLimit: String?, relative: String?, wellAfter: Nanoseconds,
        now: Instant
    ) -> Degradation? {
        let passed = before.map { now - $0.judgedAt } ?? .zero
        guard let reason = overLimit ?? relative else {
            guard var degradation = before, now - degradation.shownAt < wellAfter else {
                return nil
            }
            degradation.judgedAt = now
            degradation.lasted = degradation.lasted - passed
            return degradation
        }
        return Degradation(
            since: before?.since ?? now, shownAt: now, judgedAt: now,
            lasted: (before?.lasted ?? .zero) + passed, reason: reason, isRelative: overLimit == nil
        )
    }
}

extension NodeStatus {
    public var isDegraded: Bool {
        loopDegradation != nil || diskDegradations.contains { $0 != nil }
    }

    /// Whether the node is degraded for a reason other than a full disk.
    var isSlow: Bool { loopDegradation != nil || diskDegradations.contains { $0?.isFull == false } }

    /// The degradation of the event loop, or else that of the first degraded disk.
    public var degradation: Degradation? {
        loopDegradation ?? diskDegradations.lazy.compactMap { $0 }.first
    }

    /// Returns the degradation that affects the replicas on this disk.
    func degradation(onDisk disk: UInt8) -> Degradation? {
        if let loopDegradation { return loopDegradation }
        return Int(disk) < diskDegradations.count ? diskDegradations[Int(disk)] : nil
    }

    /// Returns a warning for an operator who moves a leader to a replica on this disk, or nil unless the disk or node
    /// is degraded or the node is on probation.
    public func leadershipWarning(disk: UInt8) -> String? {
        if let degradation = degradation(onDisk: disk) {
            return
                "\(record.name) is degraded (\(degradation.reason)), so the leader may be moved away again"
        }
        return probation.isActive
            ? "\(record.name) is on probation after \(probation.summary)" : nil
    }

    /// Whether replicas on the disk can be expected to respond in time.
    func isFit(disk: UInt8) -> Bool { isSound(disk: disk) && !reportsSlow(disk: disk) }

    /// Whether the node is live, neither its event loop nor the disk is degraded, and its probation does not call for
    /// replacing its replicas. Unlike `isFit`, this ignores a brief stall.
    func isSound(disk: UInt8) -> Bool {
        isLive && degradation(onDisk: disk) == nil && !probation.isReplacementDue
    }

    /// Whether the latest heartbeat alone shows the disk as slow, whatever other nodes report.
    func reportsSlow(disk: UInt8) -> Bool {
        Int(disk) < disks.count && disks[Int(disk)].state == .slow
    }

    /// Returns the slow disks to report: degraded ones (`isIll`), and those that have been slow for `patience` but are
    /// not degraded, because the rest of the cluster is slow too.
    public func slowDisks(patience: Nanoseconds) -> [(path: String, isIll: Bool)] {
        // A process that is being stalled measures slow writes on any disk.
        guard loopDegradation?.isRelative != true else { return [] }
        return disks.indices.compactMap { index in
            let degradation = index < diskDegradations.count ? diskDegradations[index] : nil
            let isReported =
                disks[index].state == .slow
                ? degradation != nil || delays.slowTime(ofDisk: index) >= patience
                : degradation?.isFull == false && loopDegradation == nil
            return isReported ? (disks[index].path, degradation != nil) : nil
        }
    }
}

extension ClusterView {
    /// Returns the indices of the replicas to consider for leadership: the healthy ones if they are
    /// a majority, otherwise all live ones.
    func electableIndices(of group: Group) -> [Int] {
        let live = group.placements.indices.filter {
            nodes[group.placements[$0].node]?.isLive ?? false
        }
        let fit = live.filter {
            nodes[group.placements[$0].node]?.isFit(disk: group.placements[$0].disk) ?? false
        }
        return fit.count > group.placements.count / 2 ? fit : live
    }

    /// Returns the nodes with which `node` is compared: the nodes that share a group with it, and therefore get the
    /// same writes, or all other nodes if there are none. Nodes that are down are left out.
    func peers(of node: NodeStatus) -> [NodeID] {
        let members = Set(node.groups.flatMap { groups[$0]?.record.placements.map(\.node) ?? [] })
        let id = node.record.id
        let sharing = members.sorted().filter { $0 != id && nodes.pulses[$0]?.isDown == false }
        guard sharing.isEmpty else { return sharing }
        return nodes.pulses.elements.filter { !$0.isDown && $0.node != id }.map(\.node)
    }

    /// Returns the groups whose replica on the node must be replaced, because the node has long
    /// been degraded or keeps failing.
    func degradedReplicasToReplace(on node: NodeStatus, now: Instant) -> [(
        group: GroupID, reason: String
    )] {
        if node.probation.isReplacementDue, node.health != .down {
            let reason = "\(node.record.name) keeps failing: \(node.probation.summary)"
            return node.groups.map { ($0, reason) }
        }
        guard node.isDegraded, node.isLive else { return [] }
        return node.groups.compactMap { group in
            guard let status = groups[group],
                let index = status.placementIndex(node: node.record.id),
                let degradation = node.degradation(onDisk: status.record.placements[index].disk),
                // A replica that is merely slower than its peers does little harm as a follower.
                degradation.lasted >= settings.degradedAfter * (degradation.isRelative ? 10 : 1)
            else { return nil }
            let seconds = degradation.lasted.count / 1_000_000_000
            return (
                group, "\(node.record.name) is degraded for \(seconds) s: \(degradation.reason)"
            )
        }
    }
}
