import KVBase
import ShardCore

/// Chooses the leaders of groups, by nomination or by transfer.
///
/// A leaderless group gets a nominee at a term above all known ones, which is stored before it is sent. A nominee
/// that does not win in time is followed by the next. A responsive leader is never deposed here, and safety never
/// depends on this, as the nominee must still win its election.
enum LeaderElection {
    private struct Nominee {
        var index: Int
        var lastTerm: Term
        var lastIndex: LogIndex
        /// Whether the candidate's node is in maintenance or on probation.
        var isAway: Bool
        var leaders: Int
        var node: NodeID
        /// Whether the candidate has too many unapplied log entries to serve at once, as after a restart.
        var isLagging: Bool

        static func isBetter(_ left: Nominee, _ right: Nominee) -> Bool {
            if left.isLagging != right.isLagging { return right.isLagging }
            if (left.lastTerm, left.lastIndex) != (right.lastTerm, right.lastIndex) {
                return (left.lastTerm, left.lastIndex) > (right.lastTerm, right.lastIndex)
            }
            return (left.isAway ? 1 : 0, left.leaders, left.node)
                < (right.isAway ? 1 : 0, right.leaders, right.node)
        }
    }

    /// Records that the group has no leader, and publishes that in the cluster map. `isLost` means that the leader
    /// failed rather than stepped down, so no leadership transfer will follow.
    static func loseLeader(
        _ id: GroupID, isLost: Bool, because reason: String, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        let now = cluster.now
        guard let group = cluster.groups[id], group.hasLeader else { return }
        if group.former == nil {
            // Clients may have waited since it was heard last.
            let former = FormerLeader(
                node: group.leader.node, since: cluster.nodes[group.leader.node]?.lastHeard ?? now,
                reason: reason)
            cluster.groups.update(id) { $0.former = former }
        }
        cluster.groups.loseLeader(of: id, isLost: isLost, on: &cluster.nodes, now: now)
        // The next leader results from the failure, not from the transfer.
        if isLost, let request = cluster.leaderTransfers.end(id) { outbox.forget(request.command) }
        cluster.rules.observe(.leaderChanged(id), now: now)
        outbox.publish(.leader(GroupLeader(group: id, term: group.leader.term, node: .none)))
    }

    /// Whether to nominate a leader now for a group that has neither a leader nor a nomination in progress.
    static func isDue(_ group: GroupStatus, _ cluster: ClusterRecords) -> Bool {
        if group.isLeaderLost { return true }
        let leaderless = cluster.now - (group.leaderlessSince ?? cluster.now)
        let count = group.record.placements.count
        if group.highestTerm == .none {
            // A new group: all its replicas, or a majority after a while.
            let created = group.createdMask.nonzeroBitCount
            return created == count
                || (created > count / 2 && leaderless >= cluster.settings.commandTimeout)
        }
        guard leaderless >= cluster.settings.leaderlessGrace else { return false }
        let areAllKnown = group.record.placements.allSatisfy {
            cluster.nodes[$0.node].map { ($0.isLive && $0.hasReported) || $0.isGone } ?? false
        }
        return areAllKnown || cluster.now - cluster.activeSince >= cluster.settings.takeOverGrace
    }

    /// Whether reports received since the nomination show another replica with a newer log than the nominee's. The
    /// nominee then cannot win, since the logs of a leaderless group do not grow. A log that ends in the nominated term
    /// does not count: it means that the nominee has won, and that another replica reported first.
    static func isBehind(
        _ attempt: GroupStatus.Attempt, _ group: GroupStatus, _ cluster: ClusterRecords
    ) -> Bool {
        guard let nominee = group.placementIndex(replica: attempt.nomination.nominee),
            let own = group.reports[nominee], group.reportedAt[nominee] > attempt.startedAt
        else { return false }
        return cluster.electableIndices(of: group.record).contains { index in
            guard let report = group.reports[index], group.reportedAt[index] > attempt.startedAt,
                report.term >= attempt.nomination.term,
                report.lastTerm < attempt.nomination.term
            else { return false }
            return (report.lastTerm, report.lastIndex) > (own.lastTerm, own.lastIndex)
        }
    }

    /// Nominates the replica that stands for election next, unless the candidates are fewer than a majority. The
    /// nomination is stored at the end of the controller's step.
    static func nominate(_ id: GroupID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        guard let group = cluster.groups[id] else { return }
        let isNew = group.highestTerm == .none
        let last = group.attempt
        let wasBehind = last.map { isBehind($0, group, cluster) } ?? false
        endAttempt(id, &cluster, &outbox)
        cluster.groups.attend(id)
        var nominees: [Nominee] = []
        for index in cluster.electableIndices(of: group.record) {
            let placement = group.record.placements[index]
            let report = group.reports[index]
            guard report != nil || (isNew && group.createdMask & (1 << index) != 0) else {
                continue
            }
            if let report, report.state != .active || report.role == .learner { continue }
            // Reports from just before the failure do not show whose log is longer; newer ones
            // decide.
            let unapplied = report.map {
                $0.lastIndex.rawValue - min($0.applied, $0.lastIndex).rawValue
            }
            nominees.append(
                Nominee(
                    index: index, lastTerm: report?.lastTerm ?? .none,
                    lastIndex: report?.lastIndex ?? .none,
                    isAway: cluster.nodes[placement.node].map {
                        $0.isInMaintenance || $0.probation.isActive
                    } == true,
                    leaders: cluster.nodes[placement.node]?.expectedLeaders ?? 0,
                    node: placement.node,
                    isLagging: !wasBehind && (unapplied ?? 0) > cluster.settings.unappliedMax))
        }
        // No nominee can win without a majority, so do not waste terms.
        guard nominees.count > group.record.placements.count / 2 else { return }
        nominees.sort(by: Nominee.isBetter)
        if isNew, let wanted = cluster.formations.firstLeader(of: id, among: cluster.operations),
            let index = nominees.firstIndex(where: { $0.node == wanted && !$0.isAway })
        {
            nominees.swapAt(0, index)
        }
        let attempts = last == nil || wasBehind ? 0 : group.attempts + 1
        let chosen = nominees[attempts % nominees.count]
        if !isNew, !group.hasLeader, group.former == nil {
            // It was lost before this controller took over.
            let former = FormerLeader(
                node: .none, since: group.leaderlessSince ?? cluster.now, reason: "")
            cluster.groups.update(id) { $0.former = former }
        }
        let nomination = Nomination(
            term: group.highestTerm.next(),
            nominee: group.record.placements[chosen.index].replica)
        cluster.groups.nominate(
            nomination, in: id, attempts: attempts, on: &cluster.nodes, now: cluster.now)
        outbox.nominate(id, nomination)
    }

    static func nominationOutcome(
        _ id: GroupID, _ term: Term, _ error: DatabaseError?, _ cluster: inout ClusterRecords
    ) {
        guard error != nil, let group = cluster.groups[id], group.attempt?.nomination.term == term
        else {
            return
        }
        // The next replica is nominated after a short delay, which avoids a busy loop.
        let deadline = cluster.now + cluster.settings.commandRetryDelay
        cluster.groups.updateAttempt(of: id) { $0.deadline = deadline }
    }

    static func endAttempt(_ id: GroupID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        if let attempt = cluster.groups.endAttempt(of: id, on: &cluster.nodes) {
            outbox.forget(attempt.command)
        }
    }

    /// Asks the group's leader to transfer leadership to the replica on `node`. `reason` is logged with the change of
    /// leader.
    static func transferLeader(
        of id: GroupID, to node: NodeID, because reason: String, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        guard let group = cluster.groups[id], group.hasLeader, group.leader.node != node,
            let index = group.placementIndex(node: node)
        else { return }
        let command = outbox.command(
            group.leader.node, .transferLeadership(id, to: group.record.placements[index].replica),
            .transfer(id))
        let request = LeaderTransfers.Request(
            group: id, to: node, reason: reason, command: command, at: cluster.now)
        if let old = cluster.leaderTransfers.begin(request) { outbox.forget(old.command) }
        outbox.emit(
            .decided(
                "moves the leader of group \(id) from node \(group.leader.node) to node \(node): "
                    + reason))
    }

    /// Ends the group's pending leadership transfer now that `node` leads. Returns the reason for the change of leader
    /// if a transfer request or an operation caused it, or nil if it was unplanned.
    static func endTransfer(
        of id: GroupID, at node: NodeID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) -> String? {
        if let request = cluster.leaderTransfers.end(id) {
            outbox.forget(request.command)
            if request.to == node { return request.reason }
        }
        guard let record = cluster.operations.working(on: id)?.record else { return nil }
        if record.kind == .transfer, record.new.node == node { return "by operation \(record.id)" }
        guard record.kind == .replaceReplica, record.step == .swapping,
            cluster.groups[id]?.former?.node == record.old.node,
            cluster.groups[id]?.isLeaderLost == false
        else { return nil }
        return "operation \(record.id) replaces its replica"
    }
}
