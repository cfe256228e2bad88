// Tracks group leaders through reports, nominations and transfers.
//
// A leaderless group gets a nominee at a term above all known ones, which is stored before it is
// sent. A nominee that does not win in time is followed by the next. A responsive leader is never
// deposed here, and safety never depends on this, as the nominee must still win its election.

import KVBase
import ShardCore

extension Controller {
    mutating func observe(
        _ report: ReplicaReport, of node: NodeID, now: Instant,
        into effects: inout ControllerEffects
    ) {
        if report.role == .leaderless { dataBackup.observe(report, now: now) }
        for range in report.ranges {
            owners.take(range, from: report.replica, now: now)
        }
        guard let group = groups[report.group],
            let index = group.placementIndex(replica: report.replica),
            group.record.placements[index].node == node
        else { return observeExtra(report, of: node, now: now, into: &effects) }
        if report.role == .learner, group.reports[index] == nil, group.logs.isForgotten(in: report)
        {
            decide(
                "\(name(node)) has lost log entries of group \(report.group), possibly because "
                    + "its disk was restored from a copy: it cannot lead until it has caught up",
                event: .plain(.replicaLostEntries),
                kind: .daemon, nodes: [node], groups: [report.group], now: now, into: &effects)
        }
        let leads = report.role == .leader && report.state == .active
        // Older nodes would take the reminder for that of a group with a leader.
        let isWitnessedOwner =
            report.role == .leaderless && formatVersion >= .quorumRollbackDetection
        // Read before the update, which would copy the group's arrays if `group` were still in use.
        let leader = group.leader
        let isFirst = leader.term == .none && group.reports[index]?.lastIndex != LogIndex.none
        let isChanging =
            group.record.state != .active || group.attempt != nil
            || group.createdMask != group.stored.createdMask
        let isSettled = group.isSettled
        _ = consume group
        groups.update(report.group) { group in
            group.reports[index] = report
            group.reportedAt[index] = now
            group.createdMask |= 1 << index
            if leads, report.isServing { group.logs.hear(report) }
            if isWitnessedOwner { group.logs.hear(owner: report, among: group.record.placements) }
        }
        if leads {
            if report.term > leader.term || (report.term == leader.term && leader.node != node) {
                install(
                    GroupLeader(group: report.group, term: report.term, node: node), now: now,
                    into: &effects)
            }
            if let known = groups[report.group], known.leader.node == node,
                known.leader.term == report.term, known.isServing != report.isServing
            {
                groups.update(report.group) { $0.isServing = report.isServing }
                if report.isServing { recordService(of: report.group, now: now) }
                tables.wake(waitingFor: report.group)
                wakeOperations(on: report.group)
            }
            if groups[report.group]?.leader.node == node {
                observeLags(report, isFirst: isFirst, now: now, into: &effects)
            }
        } else if leader.node == node, report.term >= leader.term {
            // It stepped down: a hand-over may be under way, unless its disk failed.
            let isLost = report.state == .failed
            loseLeader(
                report.group, isLost: isLost,
                because: isLost ? "its replica failed" : "it stepped down", now: now)
        }
        if isChanging || !leads && (!isSettled || leader.node == node) {
            maybeConsider(report.group, now: now, into: &effects)
        }
    }

    /// Records that the group has no leader. `isLost` means that its node is gone, so no leadership
    /// transfer will follow.
    mutating func loseLeader(
        _ id: GroupID, isLost: Bool, because reason: String, now: Instant
    ) {
        guard let group = groups[id], group.hasLeader else { return }
        if group.former == nil {
            // Clients may have waited since it was heard last.
            let former = FormerLeader(
                node: group.leader.node, since: nodes[group.leader.node]?.lastHeard ?? now,
                reason: reason)
            groups.update(id) { $0.former = former }
        }
        groups.loseLeader(of: id, isLost: isLost, on: &nodes, now: now)
        // The next leader results from the failure, not from the transfer.
        if isLost, let request = leaderTransfers.end(id) { outbox.forget(request.command) }
        rules.observe(.leaderChanged(id), now: now)
        outbox.publish(.leader(GroupLeader(group: id, term: group.leader.term, node: .none)))
    }

    /// Does what the group needs now: replicas, a nomination, an activation.
    mutating func consider(
        _ id: GroupID, now: Instant, into effects: inout ControllerEffects
    ) {
        guard isActive, let group = groups[id] else { return }
        maybeStoreGroup(id, into: &effects)
        createReplicas(of: id, now: now)
        if !group.wantsLeader {
            let isSettled =
                group.record.state == .active && group.stored.isComplete && !group.isStoring
            if isSettled { groups.settle(id) }
            return
        }
        if let attempt = group.attempt {
            guard attempt.isStored else { return }
            guard now >= attempt.deadline || isBehind(attempt, group) else { return }
        } else if !isDue(group, now: now) {
            return
        }
        nominate(id, now: now)
    }

    mutating func nominated(
        _ list: [(group: GroupID, nomination: Nomination)], now: Instant
    ) {
        for (id, nomination) in list {
            guard let group = groups[id], group.attempt?.nomination == nomination,
                let index = group.placementIndex(replica: nomination.nominee)
            else { continue }
            // Back off after failed elections: the voters may be bound to a leader that this
            // controller cannot hear.
            let rounds = min(group.attempts / max(1, group.record.placements.count), 4)
            let node = group.record.placements[index].node
            let isLive = nodes[node]?.isLive == true
            groups.updateAttempt(of: id) { attempt in
                attempt.isStored = true
                attempt.startedAt = now
                attempt.deadline =
                    isLive ? now + settings.nominationTimeout * (1 << UInt64(rounds)) : now
            }
            guard isLive else {
                groups.attend(id)
                continue
            }
            nominationCount += 1
            let sent = outbox.command(
                node, .nominate(id, nomination.nominee, nomination.term),
                .nominate(id, nomination.term))
            groups.updateAttempt(of: id) { $0.command = sent }
        }
    }

    mutating func nominationOutcome(
        _ id: GroupID, _ term: Term, _ error: DatabaseError?, now: Instant
    ) {
        guard error != nil, let group = groups[id], group.attempt?.nomination.term == term else {
            return
        }
        // Refused: the next one, but not in a hot circle.
        let deadline = now + settings.commandRetryDelay
        groups.updateAttempt(of: id) { $0.deadline = deadline }
    }

    // MARK: Transfers

    /// Asks the leader to hand over. The reason is logged with the change of leader.
    mutating func transferLeader(
        of id: GroupID, to node: NodeID, because reason: String,
        into effects: inout ControllerEffects
    ) {
        guard let group = groups[id], group.hasLeader, group.leader.node != node,
            let index = group.placementIndex(node: node)
        else { return }
        let command = outbox.command(
            group.leader.node, .transferLeadership(id, to: group.record.placements[index].replica),
            .transfer(id))
        let request = LeaderTransfers.Request(
            group: id, to: node, reason: reason, command: command, at: now)
        if let old = leaderTransfers.begin(request) { outbox.forget(old.command) }
        effects.append(
            .decided(
                "moves the leader of group \(id) from node \(group.leader.node) to node \(node): "
                    + reason))
    }

    /// Why a group is now led from `node`, if the controller or an operator asked for that.
    private mutating func endTransfer(of id: GroupID, at node: NodeID) -> String? {
        if let request = leaderTransfers.end(id) {
            outbox.forget(request.command)
            if request.to == node { return request.reason }
        }
        guard let record = operations.working(on: id)?.record else { return nil }
        if record.kind == .transfer, record.new.node == node { return "by operation \(record.id)" }
        guard record.kind == .replaceReplica, record.step == .swapping,
            groups[id]?.former?.node == record.old.node, groups[id]?.isLeaderLost == false
        else { return nil }
        return "operation \(record.id) replaces its replica"
    }

    // MARK: Helpers

    private mutating func install(
        _ leader: GroupLeader, now: Instant, into effects: inout ControllerEffects
    ) {
        endAttempt(leader.group)
        if let old = groups[leader.group], old.hasLeader, old.leader.node != leader.node,
            old.former == nil
        {
            let former = FormerLeader(node: old.leader.node, since: now, reason: "")
            groups.update(leader.group) { $0.former = former }
        }
        if let reason = endTransfer(of: leader.group, at: leader.node) {
            groups.update(leader.group) { group in
                group.former?.reason = reason
                group.former?.isPlanned = true
            }
        } else {
            leaderTransfers.recordUnplanned(leader.group, now: now)
        }
        groups.install(leader, on: &nodes)
        rules.observe(.leaderChanged(leader.group), now: now)
        leaderChangeCount += 1
        outbox.publish(.leader(leader))
        effects.append(
            .decided("node \(leader.node) leads group \(leader.group) in term \(leader.term)"))
        tables.wake(waitingFor: leader.group)
        wakeOperations(on: leader.group)
    }

    private mutating func maybeConsider(
        _ id: GroupID, now: Instant, into effects: inout ControllerEffects
    ) {
        if groups[id]?.isSettled == false { consider(id, now: now, into: &effects) }
    }

    /// Whether a leaderless group without an attempt should get a nominee now.
    private func isDue(_ group: GroupStatus, now: Instant) -> Bool {
        if group.isLeaderLost { return true }
        let leaderless = now - (group.leaderlessSince ?? now)
        let count = group.record.placements.count
        if group.highestTerm == .none {
            // A new group: all its replicas, or a majority after a while.
            let created = group.createdMask.nonzeroBitCount
            return created == count
                || (created > count / 2 && leaderless >= settings.commandTimeout)
        }
        guard leaderless >= settings.leaderlessGrace else { return false }
        let areAllKnown = group.record.placements.allSatisfy {
            nodes[$0.node].map { ($0.isLive && $0.hasReported) || $0.isGone } ?? false
        }
        return areAllKnown || now - activeSince >= settings.takeOverGrace
    }

    /// Whether later reports show another replica ahead of the nominee, which then cannot win,
    /// since the logs of a leaderless group do not grow. An entry of the nominee's own term instead
    /// means that it has won, and that others reported it first.
    private func isBehind(_ attempt: GroupStatus.Attempt, _ group: GroupStatus) -> Bool {
        guard let nominee = group.placementIndex(replica: attempt.nomination.nominee),
            let own = group.reports[nominee], group.reportedAt[nominee] > attempt.startedAt
        else { return false }
        return electablePlaces(of: group.record).contains { index in
            guard let report = group.reports[index], group.reportedAt[index] > attempt.startedAt,
                report.term >= attempt.nomination.term,
                report.lastTerm < attempt.nomination.term
            else { return false }
            return (report.lastTerm, report.lastIndex) > (own.lastTerm, own.lastIndex)
        }
    }

    private struct Nominee {
        var index: Int
        var lastTerm: Term
        var lastIndex: LogIndex
        /// Its node is in maintenance or on probation.
        var isAway: Bool
        var leaders: Int
        var node: NodeID
        /// Whether it has too much left to apply to serve at once, as after a restart.
        var isLagging: Bool
        /// Whether its node's wall clock is ahead.
        var isAhead: Bool

        static func isBetter(_ left: Nominee, _ right: Nominee) -> Bool {
            if left.isLagging != right.isLagging { return right.isLagging }
            if left.isAhead != right.isAhead { return right.isAhead }
            if (left.lastTerm, left.lastIndex) != (right.lastTerm, right.lastIndex) {
                return (left.lastTerm, left.lastIndex) > (right.lastTerm, right.lastIndex)
            }
            return (left.isAway ? 1 : 0, left.leaders, left.node)
                < (right.isAway ? 1 : 0, right.leaders, right.node)
        }
    }

    mutating func nominate(_ id: GroupID, now: Instant) {
        guard let group = groups[id] else { return }
        let isNew = group.highestTerm == .none
        let last = group.attempt
        let wasBehind = last.map { isBehind($0, group) } ?? false
        endAttempt(id)
        groups.attend(id)
        var nominees: [Nominee] = []
        for index in electablePlaces(of: group.record) {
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
                    isAway: nodes[placement.node].map {
                        $0.isInMaintenance || $0.probation.isActive
                    } == true,
                    leaders: nodes[placement.node]?.expectedLeaders ?? 0, node: placement.node,
                    isLagging: !wasBehind && (unapplied ?? 0) > settings.unappliedMax,
                    isAhead: !wasBehind && nodes[placement.node]?.isClockAhead == true))
        }
        // No nominee can win without a majority, so do not waste terms.
        guard nominees.count > group.record.placements.count / 2 else { return }
        nominees.sort(by: Nominee.isBetter)
        if isNew, let wanted = formations.firstLeader(of: id, among: operations),
            let index = nominees.firstIndex(where: { $0.node == wanted && !$0.isAway })
        {
            nominees.swapAt(0, index)
        }
        let attempts = last == nil || wasBehind ? 0 : group.attempts + 1
        let chosen = nominees[attempts % nominees.count]
        if !isNew, !group.hasLeader, group.former == nil {
            // It was lost before this controller took over.
            let former = FormerLeader(
                node: .none, since: group.leaderlessSince ?? now, reason: "")
            groups.update(id) { $0.former = former }
        }
        let nomination = Nomination(
            term: group.highestTerm.next(),
            nominee: group.record.placements[chosen.index].replica)
        groups.nominate(nomination, in: id, attempts: attempts, on: &nodes, now: now)
        outbox.nominate(id, nomination)
    }

    mutating func endAttempt(_ id: GroupID) {
        if let attempt = groups.endAttempt(of: id, on: &nodes) { outbox.forget(attempt.command) }
    }
}
