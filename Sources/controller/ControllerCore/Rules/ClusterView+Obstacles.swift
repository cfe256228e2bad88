// What keeps balancing away from a node or a group. Trouble on one node concerns only the groups that it is part of.

import KVBase
import ShardCore

extension ClusterView {
    /// Returns the node's problem that prevents balancing its groups, such as being down, degraded or in maintenance,
    /// or nil if it has none. `ignoringFailures` disregards failed disks and replicas.
    func obstacle(on node: NodeStatus, ignoringFailures: Bool = false) -> String? {
        if !node.isLive { return "\(node.record.name) is \(node.health.rawValue)" }
        if node.failedSince != nil, !ignoringFailures {
            return "a disk or replica of \(node.record.name) failed"
        }
        if node.isSlow { return "\(node.record.name) is degraded" }
        return node.isInMaintenance ? "\(node.record.name) is in maintenance" : nil
    }

    /// Returns why balancing may not copy data into, out of or within the group, or nil if it may. With `isUrgent`, a
    /// failed disk or replica on one of the group's nodes counts only if it affects this group, because a failed disk
    /// may stay in its node for weeks.
    func obstacle(in group: GroupStatus, isUrgent: Bool = false) -> String? {
        for (index, placement) in group.record.placements.enumerated() {
            guard let node = nodes[placement.node] else { continue }
            let disk = Int(placement.disk)
            let isUnaffected =
                isUrgent && disk < node.disks.count && node.disks[disk].state != .failed
                && group.reports[index]?.state == .active
            if let found = obstacle(on: node, ignoringFailures: isUnaffected) { return found }
        }
        guard group.record.state == .active, group.stored.isComplete else {
            return "group \(group.record.id) is being formed"
        }
        if verdicts.disputes.elements.contains(where: { $0.group == group.record.id }) {
            return "the replicas of group \(group.record.id) differ"
        }
        return serves(group) ? nil : lackOfService(group)
    }

    /// Returns the first problem of any node or group that prevents a rebalance, or nil if there is none. Ignores
    /// groups that lost their majority long ago, and nodes that host no other groups.
    func obstacleToRebalance() -> String? {
        for node in nodes.elements where !node.groups.allSatisfy(isGivenUp) {
            if let obstacle = obstacle(on: node) { return obstacle }
        }
        for group in groups.elements where !isGivenUp(group.record.id) {
            if let obstacle = obstacle(in: group) { return obstacle }
        }
        return nil
    }

    /// Returns an explanation if the node has not been stable for `quiet`, and otherwise nil.
    func unrest(on node: NodeStatus, within quiet: Nanoseconds) -> String? {
        guard !node.isSettled(for: quiet, now: now) else { return nil }
        return "\(node.record.name) has not been stable for \(RuntimeSetting.written(quiet))"
    }

    /// Returns an explanation if the group's leadership or one of its nodes has not been stable for
    /// `quiet`, and otherwise nil. The controller's own transfers do not count.
    func unrest(
        in group: GroupStatus, within quiet: Nanoseconds,
        ignoring isIgnored: (NodeStatus) -> Bool = { _ in false }
    ) -> String? {
        for placement in group.record.placements {
            guard let node = nodes[placement.node], !isIgnored(node) else { continue }
            if let unrest = unrest(on: node, within: quiet) { return unrest }
        }
        guard !leaderTransfers.isSettled(group.record.id, for: quiet, now: now) else { return nil }
        return "the leadership of group \(group.record.id) has not been stable for "
            + RuntimeSetting.written(quiet)
    }

    /// Whether the rebalance rule may take its next step now. The rule must be on, the controller must have been active
    /// for the rule's quiet period, no other operation may be making progress, no earlier step may await approval, and
    /// no repair may be imminent.
    var isFreeToRebalance: Bool {
        mode(of: .rebalance) != .off && now - activeSince >= runtime.time(.rebalanceQuiet)
            && !operations.open.contains {
                $0.isProposed
                    ? $0.record.rule == .rebalance
                    : !$0.record.isPeriodicVerification && makesProgress($0)
            }
            && !expectsRepair
    }

    /// Whether automatic repair may soon replace a lagging follower. Rebalancing then waits, because its copy could
    /// occupy the disk that the repair needs.
    private var expectsRepair: Bool {
        mode(of: .repair) == .auto
            && rules.lag.expectsRepair(patience: runtime.time(.lagAfter), now: now)
    }

    /// Returns whether the operation can advance now. It cannot if it is paused, finds no target node or waits for a
    /// failed group, and may then stall for days.
    private func makesProgress(_ status: OperationStatus) -> Bool {
        let record = status.record
        if operations.isHeldBack(record) { return false }
        guard let work = record.work else { return record.kind == .rebalance || !isHeldUp(status) }
        return [work.source, work.target].compactMap { groups[$0] }.allSatisfy { group in
            serves(group) || group.record.placements.allSatisfy { nodes[$0.node]?.health != .down }
        }
    }

    /// How long a group may be without a leader and a live majority before it no longer blocks other work.
    private static var giveUpAfter: Nanoseconds { .seconds(600) }

    /// Returns whether the group has had no leader for `giveUpAfter` and lacks a live majority, so that it may never
    /// recover.
    func isGivenUp(_ id: GroupID) -> Bool {
        guard let group = groups[id], !group.hasLeader, let since = group.leaderlessSince,
            now - since >= Self.giveUpAfter
        else { return false }
        let placements = group.record.placements
        return placements.count { placement in
            guard let node = nodes[placement.node] else { return false }
            // A quorum group never has a leader, so only the silence of its nodes shows when it lost its majority.
            return node.isLive
                || !group.record.isRaftGroup && now - node.lastHeard < Self.giveUpAfter
        } <= placements.count / 2
    }

    // MARK: Leaders

    /// The followers to which balancing may transfer the leadership now: healthy and caught up.
    func successors(in group: GroupStatus) -> [Placement] {
        guard group.isServing, !leaderTransfers.isPending(group.record.id),
            let from = nodes[group.leader.node], let leading = group.leaderReport,
            !leading.members.contains(where: { isCatchingUp($0, with: from) })
        else { return [] }
        return zip(group.record.placements, group.reports).compactMap { placement, report in
            guard let to = nodes[placement.node], to.isFit(disk: placement.disk), !to.isHeld,
                !to.isInMaintenance, !to.probation.isActive,
                let report, report.role == .follower, report.state == .active,
                from.hears(placement.replica), !verdicts.isOutvoted(placement.replica)
            else { return nil }
            // Under writes, a follower's own report is behind whenever it is older than the leader's.
            let match = leading.members.first { $0.replica == placement.replica }?.match ?? .none
            return max(report.lastIndex, match) >= leading.commit ? placement : nil
        }
    }

    /// Whether a follower is catching up. A new leader would lack the snapshot and the entries kept
    /// for it, and would copy everything again.
    private func isCatchingUp(_ member: MemberReport, with leader: NodeStatus) -> Bool {
        guard member.snapshotBytes == nil else { return true }
        return leader.hears(member.replica) && !isLagging(member.replica)
            && (member.role == .learner || !isUpToDate(member.replica))
    }

    // MARK: Holds

    /// The groups whose current leader was chosen by an operator less than `hold.transfer` ago. Balancing does not move
    /// these leaders.
    var pinnedLeaders: [GroupID] {
        let hold = runtime.time(.holdAfterTransfer)
        return operations.elements.filter {
            $0.record.kind == .transfer && $0.record.step == .done && age($0, now: now) < hold
                && groups[$0.record.group]?.leader.node == $0.record.new.node
        }.map(\.record.group)
    }

    /// Whether a repair of the group has failed within the time that `hold.cancel` is set to.
    func hasFailedRepair(_ group: GroupID, now: Instant) -> Bool {
        let hold = runtime.time(.holdAfterCancel)
        return operations.elements.contains {
            $0.record.step == .failed && $0.record.group == group && $0.record.work == nil
                && $0.record.origin == RuleName.repair.rawValue && age($0, now: now) < hold
        }
    }

    /// The groups in which an operator has recently placed a replica. Drains do not count, because the
    /// controller chooses their targets.
    var pinnedReplicas: [GroupID] {
        let hold = runtime.time(.holdAfterTransfer)
        return operations.elements.filter {
            $0.record.step == .done && $0.record.kind.bringsReplica
                && $0.record.origin == OperationRecord.operatorOrigin
                && $0.record.parent == .none && age($0, now: now) < hold
        }.map(\.record.group)
    }
}
