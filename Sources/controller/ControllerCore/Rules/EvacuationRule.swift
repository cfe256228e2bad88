// Moves leaders off nodes that are degraded or on probation. No mode governs it, because it copies
// nothing.

import KVBase
import ShardCore

struct EvacuationRule: Rule {
    /// The latest attempt to move a group's leader off an unhealthy node.
    private struct Attempt: Sendable {
        let term: Term
        /// The number of earlier attempts to move this leader in the same term.
        let number: Int
        let retryAt: Instant
    }

    private var attempts = SortedRecords<GroupID, Attempt>()
    /// The number of leaderships that the current evaluation transfers to each node, so that they do not all go to one
    /// node.
    private var sent = SortedRecords<NodeID, Int>()

    func interval(_ settings: ControllerSettings) -> Nanoseconds { .milliseconds(100) }

    mutating func observe(_ event: RuleEvent, now: Instant) {
        if case .groupDissolved(let group) = event { attempts.remove(group) }
    }

    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        let unfit = cluster.nodes.pulses.elements.filter(\.isUnfitLeader)
        guard !unfit.isEmpty else { return [] }
        sent = SortedRecords()
        // Silent nodes are no reason to stay: a group moves its leader only with a responsive majority.
        let limits = RepairLimits(
            cluster.nodes.elements.filter(\.isLive), lostMax: cluster.runtime[.repairLostMax])
        var proposals: [Proposal] = []
        for node in unfit.compactMap({ cluster.nodes[$0.node] }) {
            proposals += evacuate(node, isThrottled: limits.speed == .stopped, cluster)
        }
        return proposals
    }

    private mutating func evacuate(
        _ node: NodeStatus, isThrottled: Bool, _ cluster: any ClusterView
    ) -> [Proposal] {
        let pinned = node.probation.isActive ? cluster.pinnedLeaders : []
        var proposals: [Proposal] = []
        var begun: [GroupID] = []
        for id in node.groups {
            let last = attempts[id]
            guard let group = cluster.groups[id], group.leader.node == node.record.id,
                let own = group.placementIndex(node: node.record.id),
                cluster.now >= last?.retryAt ?? .origin
            else { continue }
            let number = last.map { $0.term == group.leader.term ? $0.number + 1 : 0 } ?? 0
            var action: Proposal.Action?
            if let degradation = node.degradation(onDisk: group.record.placements[own].disk) {
                // A full disk takes no writes while it leads, and a transfer costs nothing.
                if degradation.isFull || !isThrottled
                    || degradation.lasted >= cluster.runtime.time(.repairPauseMax)
                {
                    action = force(group, attempt: number, cluster)
                }
            } else if node.probation.isActive, !pinned.contains(id) {
                action = ask(group, attempt: number, cluster)
            }
            guard let action else { continue }
            if case .transferLeader(_, let to) = action { sent.set((sent[to] ?? 0) + 1, for: to) }
            let pause = cluster.settings.moveTimeout * (1 << UInt64(max(0, min(number, 6) - 1)))
            attempts.set(
                Attempt(term: group.leader.term, number: number, retryAt: cluster.now + pause),
                for: id)
            if number == 0 { begun.append(id) }
            let reason = node.isDegraded ? "it is degraded" : "it is on probation"
            proposals.append(Proposal(action: action, reason: reason))
        }
        return begun.isEmpty ? proposals : [note(begun, off: node)] + proposals
    }

    /// Returns a leadership transfer away from a node on probation, or nil if no follower is ready. The leader still
    /// serves well, so only a healthy follower that has caught up may take over. `attempt` rotates among such
    /// followers.
    private func ask(
        _ group: GroupStatus, attempt: Int, _ cluster: any ClusterView
    ) -> Proposal.Action? {
        let ready = cluster.successors(in: group).compactMap { cluster.nodes[$0.node] }
            .filter(\.mayLead).sorted { leaders(on: $0) < leaders(on: $1) }
        guard !ready.isEmpty else { return nil }
        return .transferLeader(group.record.id, to: ready[attempt % ready.count].record.id)
    }

    /// Returns the action that moves the leader off a degraded node: a transfer, or an election after several failed
    /// attempts. Returns nil unless a majority of the group is responsive.
    private func force(
        _ group: GroupStatus, attempt: Int, _ cluster: any ClusterView
    ) -> Proposal.Action? {
        var fit: [(node: NodeStatus, report: ReplicaReport)] = []
        var recovering = 0
        for (placement, report) in zip(group.record.placements, group.reports) {
            guard placement.node != group.leader.node, let report, report.state == .active,
                report.role != .learner, let node = cluster.nodes[placement.node], node.isLive,
                !node.reportsSlow(disk: placement.disk)
            else { continue }
            if let degradation = node.degradation(onDisk: placement.disk) {
                if degradation.isFading { recovering += 1 }
            } else {
                fit.append((node, report))
            }
        }
        // Without a responsive majority the next leader would wait for the same disk.
        let majority = group.record.placements.count / 2 + 1
        guard !fit.isEmpty, fit.count + recovering >= majority else { return nil }
        let transfersMax = cluster.settings.moveAttemptsMax
        if attempt % (transfersMax + 1) == transfersMax, fit.count >= majority {
            return .nominate(group.record.id)
        }
        fit.sort { left, right in
            let (one, other) = (left.node, right.node)
            if one.isInMaintenance != other.isInMaintenance { return other.isInMaintenance }
            if one.probation.isActive != other.probation.isActive {
                return other.probation.isActive
            }
            // The longer log first, then the node with fewer leaders.
            return (
                right.report.lastTerm, right.report.lastIndex, leaders(on: one), one.record.id
            )
                < (
                    left.report.lastTerm, left.report.lastIndex, leaders(on: other),
                    other.record.id
                )
        }
        return .transferLeader(group.record.id, to: fit[attempt % fit.count].node.record.id)
    }

    private func leaders(on node: NodeStatus) -> Int {
        node.expectedLeaders + (sent[node.record.id] ?? 0)
    }

    private func note(_ groups: [GroupID], off node: NodeStatus) -> Proposal {
        let named = groups.prefix(8).map { "\($0)" }.joined(separator: ", ")
        let rest = groups.count > 8 ? " and \(groups.count - 8) more" : ""
        return Proposal(
            action: .note(nodes: [node.record.id], group: groups.count == 1 ? groups[0] : .none),
            reason: "moves the leaders of groups \(named)\(rest) off \(node.record.name): "
                + (node.degradation?.reason ?? "it is on probation"))
    }
}
