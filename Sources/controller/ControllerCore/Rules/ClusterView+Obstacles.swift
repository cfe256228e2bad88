// What keeps balancing away from a node or a group. Trouble on one node concerns only the groups that it is part of.

import KVBase
import ShardCore

extension ClusterView {
    /// Returns the problem of a node that keeps its groups from being balanced, or nil. `ignoringFailures` disregards
    /// failed disks and replicas.
    func obstacle(on node: NodeStatus, ignoringFailures: Bool = false) -> String? {
        if !node.isLive { return "\(node.record.name) is \(node.health.rawValue)" }
        if node.failedSince != nil, !ignoringFailures {
            return "a disk or replica of \(node.record.name) failed"
        }
        if node.isSlow { return "\(node.record.name) is degraded" }
        return node.isInMaintenance ? "\(node.record.name) is in maintenance" : nil
    }

    /// Why balancing may not copy into, out of or within a group; nil if it may. A failed disk may
    /// stay in its node for weeks, so only the group's own failures stop an urgent step.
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
        return serves(group) ? nil : lackOfService(group)
    }

    /// Returns the first problem of any node or group that keeps it from being balanced, or nil if there is none.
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

    /// Whether replicas and bytes may be evened out now: one step at a time, and only when no other operation makes progress.
    var isFreeToRebalance: Bool {
        mode(of: .rebalance) != .off && now - activeSince >= runtime.time(.rebalanceQuiet)
            && !operations.open.contains {
                $0.isProposed ? $0.record.rule == .rebalance : makesProgress($0)
            }
            && !expectsRepair
    }

    /// Whether a lagging follower may soon be repaired. An optional copy could then occupy the disk
    /// that the repair needs.
    private var expectsRepair: Bool {
        mode(of: .repair) == .auto
            && rules.lag.expectsRepair(patience: runtime.time(.lagAfter), now: now)
    }

    /// Whether the operation can advance now. One that is paused, finds no node or waits for a
    /// failed group may stall for days.
    private func makesProgress(_ status: OperationStatus) -> Bool {
        let record = status.record
        if operations.isHeldBack(record) { return false }
        guard let work = record.work else { return record.kind == .rebalance || !isHeldUp(status) }
        return [work.source, work.target].compactMap { groups[$0] }.allSatisfy { group in
            serves(group) || group.record.placements.allSatisfy { nodes[$0.node]?.health != .down }
        }
    }

    /// After this time, a group without a live majority no longer blocks other work.
    private static var giveUpAfter: Nanoseconds { .seconds(600) }

    /// Whether the group lost its majority so long ago that it may never have one again.
    func isGivenUp(_ id: GroupID) -> Bool {
        guard let group = groups[id], !group.hasLeader, let since = group.leaderlessSince,
            now - since >= Self.giveUpAfter
        else { return false }
        let placements = group.record.placements
        return placements.count { placement in
            guard let node = nodes[placement.node] else { return false }
            // For a leaderless group, only the silence of its nodes dates the loss of the majority.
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
                !to.isInMaintenance, !to.probation.isActive, !to.isClockAhead || from.isClockAhead,
                let report, report.role == .follower, report.state == .active,
                from.hears(placement.replica)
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

    /// The groups whose leader an operator chose less than `hold.transfer` ago, and still leads. Balancing leaves them.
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
