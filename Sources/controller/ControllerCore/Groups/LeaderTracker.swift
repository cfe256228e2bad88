import KVBase
import ShardCore

/// Learns from the reports of replicas which node leads each group, publishes that, and logs the changes.
struct LeaderTracker: Sendable {
    /// The maximum number of nodes or groups that a list in a log message names.
    private static let namesMax = 8

    private var changes = LeaderChanges()
    private(set) var nominationCount: UInt64 = 0
    private(set) var leaderChangeCount: UInt64 = 0

    /// Records a replica's report, and detects whether the replica has become or ceased to be the leader.
    mutating func observe(
        _ report: ReplicaReport, of node: NodeID, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        let now = cluster.now
        if report.role == .leaderless { cluster.dataBackup.observe(report, now: now) }
        for range in report.ranges {
            cluster.owners.observe(range, from: report.replica, now: now)
        }
        guard let group = cluster.groups[report.group],
            let index = group.placementIndex(replica: report.replica),
            group.record.placements[index].node == node
        else { return DeletionSweeper.observeExtra(report, of: node, &cluster) }
        if report.role == .learner, group.reports[index] == nil, group.logs.isAhead(of: report) {
            outbox.decide(
                "\(cluster.name(node)) has lost log entries of group \(report.group), possibly because "
                    + "its disk was restored from a copy: it cannot lead until it has caught up",
                event: .plain(.replicaLostEntries), kind: .daemon, nodes: [node],
                groups: [report.group], in: cluster)
        }
        let leads = report.role == .leader && report.state == .active
        // Read before the update, which would copy the group's arrays if `group` were still in use.
        let leader = group.leader
        let isFirst = leader.term == .none && group.reports[index]?.lastIndex != LogIndex.none
        let isChanging =
            group.record.state != .active || group.attempt != nil
            || group.createdMask != group.stored.createdMask
        let isSettled = group.isSettled
        _ = consume group
        cluster.groups.update(report.group) { group in
            group.reports[index] = report
            group.reportedAt[index] = now
            group.createdMask |= 1 << index
            if leads, report.isServing { group.logs.observe(report) }
        }
        if leads {
            if report.term > leader.term || (report.term == leader.term && leader.node != node) {
                install(
                    GroupLeader(group: report.group, term: report.term, node: node), &cluster,
                    &outbox)
            }
            if let known = cluster.groups[report.group], known.leader.node == node,
                known.leader.term == report.term, known.isServing != report.isServing
            {
                cluster.groups.update(report.group) { $0.isServing = report.isServing }
                if report.isServing { recordService(of: report.group, &cluster) }
                cluster.tables.wake(waitingFor: report.group)
                OperationRunner.wakeOperations(on: report.group, &cluster)
            }
            if cluster.groups[report.group]?.leader.node == node {
                observeLags(report, isFirst: isFirst, &cluster, &outbox)
            }
        } else if leader.node == node, report.term >= leader.term {
            // It stepped down: a hand-over may be under way, unless its disk failed.
            let isLost = report.state == .failed
            LeaderElection.loseLeader(
                report.group, isLost: isLost,
                because: isLost ? "its replica failed" : "it stepped down", &cluster, &outbox)
        }
        if isChanging || !leads && (!isSettled || leader.node == node) {
            GroupSupervisor.superviseIfUnsettled(report.group, &cluster, &outbox)
        }
    }

    private mutating func install(
        _ leader: GroupLeader, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let now = cluster.now
        LeaderElection.endAttempt(leader.group, &cluster, &outbox)
        if let old = cluster.groups[leader.group], old.hasLeader, old.leader.node != leader.node,
            old.former == nil
        {
            let former = FormerLeader(node: old.leader.node, since: now, reason: "")
            cluster.groups.update(leader.group) { $0.former = former }
        }
        if let reason = LeaderElection.endTransfer(
            of: leader.group, at: leader.node, &cluster, &outbox)
        {
            cluster.groups.update(leader.group) { group in
                group.former?.reason = reason
                group.former?.isPlanned = true
            }
        } else {
            cluster.leaderTransfers.recordUnplanned(leader.group, now: now)
        }
        cluster.groups.install(leader, on: &cluster.nodes)
        cluster.rules.observe(.leaderChanged(leader.group), now: now)
        leaderChangeCount += 1
        outbox.publish(.leader(leader))
        outbox.emit(
            .decided("node \(leader.node) leads group \(leader.group) in term \(leader.term)"))
        cluster.tables.wake(waitingFor: leader.group)
        OperationRunner.wakeOperations(on: leader.group, &cluster)
    }

    /// Sends nominations that have become durable to their nominees.
    mutating func sendNominations(
        _ list: [(group: GroupID, nomination: Nomination)], _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        let now = cluster.now
        for (id, nomination) in list {
            guard let group = cluster.groups[id], group.attempt?.nomination == nomination,
                let index = group.placementIndex(replica: nomination.nominee)
            else { continue }
            // Back off after failed elections: the voters may be bound to a leader that this
            // controller cannot hear.
            let rounds = min(group.attempts / max(1, group.record.placements.count), 4)
            let node = group.record.placements[index].node
            let isLive = cluster.nodes[node]?.isLive == true
            cluster.groups.updateAttempt(of: id) { attempt in
                attempt.isStored = true
                attempt.startedAt = now
                attempt.deadline =
                    isLive ? now + cluster.settings.nominationTimeout * (1 << UInt64(rounds)) : now
            }
            guard isLive else {
                cluster.groups.attend(id)
                continue
            }
            nominationCount += 1
            let sent = outbox.command(
                node, .nominate(id, nomination.nominee, nomination.term),
                .nominate(id, nomination.term))
            cluster.groups.updateAttempt(of: id) { $0.command = sent }
        }
    }

    private func observeLags(
        _ report: ReplicaReport, isFirst: Bool, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        guard let group = cluster.groups[report.group] else { return }
        let recovered = cluster.rules.lag.observe(
            report, of: group, isFirst: isFirst, entriesMax: cluster.runtime[.lagEntries],
            now: cluster.now
        ) {
            cluster.shards.copies.elements.contains {
                cluster.shards[$0.shard]?.group == report.group
            }
        }
        for node in recovered {
            outbox.decide(
                "the replica of group \(report.group) on \(cluster.name(node)) has caught up",
                event: .plain(.replicaCaughtUp), nodes: [node], group: report.group, in: cluster)
        }
    }

    /// Records that the group's leader has begun to serve. The change of leader is logged later, together with
    /// related changes.
    private mutating func recordService(of id: GroupID, _ cluster: inout ClusterRecords) {
        guard let group = cluster.groups[id], let former = group.former else { return }
        cluster.groups.update(id) { $0.former = nil }
        // The leader never changed: this controller nominated a replica before it had heard from the existing leader.
        if former.node == .none, group.leader.term < group.nomination?.term ?? .none { return }
        changes.record(
            LeaderChange(
                group: id, from: former.node, to: group.leader.node, reason: former.reason,
                gap: cluster.now - former.since, isPlanned: former.isPlanned), now: cluster.now)
    }

    mutating func logChanges(_ cluster: ClusterRecords, _ outbox: inout Outbox) {
        for list in changes.takeSettled(now: cluster.now) {
            let groups = list.map(\.group).sorted()
            let nodes = Set(list.flatMap { [$0.from, $0.to] }).filter { $0 != .none }.sorted()
            let from = list[0].from
            let event = ClusterEvent.leadersChanged(
                from: from == .none || from == list[0].to ? "" : cluster.name(from),
                reason: list[0].reason)
            outbox.decide(
                describe(list, event, cluster), event: event, kind: .leaders, nodes: nodes,
                group: groups.count == 1 ? groups[0] : .none, groups: groups,
                ago: cluster.now - list[0].at, in: cluster)
        }
    }

    /// Returns the log message for leader changes that have the same former leader and the same reason.
    private func describe(
        _ changes: [LeaderChange], _ event: ClusterEvent, _ cluster: ClusterRecords
    ) -> String {
        let from = changes[0].from
        let isSame = changes[0].to == from
        let leaders = Set(changes.map(\.to)).sorted()
        var text = leaders.prefix(Self.namesMax).map { node in
            let groups = changes.filter { $0.to == node }.map(\.group).sorted()
            return "\(cluster.name(node)) leads \(Self.named(groups))"
        }.joined(separator: ", ")
        if leaders.count > Self.namesMax {
            text += " and \(leaders.count - Self.namesMax) more nodes lead other groups"
        }
        if isSame { text += " again" }
        text += event.text
        let gap = changes.map(\.gap).max() ?? .zero
        guard gap >= .milliseconds(1) else { return text }
        let time = "\(groupedDigits(gap.count / 1_000_000)) ms"
        return text + "; unavailable for "
            + (from == .none ? "\(time) or longer" : "up to \(time)")
    }

    /// Formats groups for a message, such as `group 3` or `groups 1, 2`.
    private static func named(_ groups: [GroupID]) -> String {
        let names = groups.prefix(Self.namesMax).map { "\($0)" }.joined(separator: ", ")
        return "group\(groups.count == 1 ? "" : "s") \(names)"
            + (groups.count > Self.namesMax ? " and \(groups.count - Self.namesMax) more" : "")
    }
}
