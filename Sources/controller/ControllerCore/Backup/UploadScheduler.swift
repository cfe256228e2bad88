import KVBase
import ShardCore

/// Assigns the node that uploads each group's changes to the data backup. It prefers a follower that keeps up, to
/// spare the leader. Two uploaders do no harm, so a reassignment never waits. Each replica of a quorum table has
/// its own log, so all of them upload: owners, joining owners and hint replicas.
enum UploadScheduler {
    /// How often the controller reviews which node uploads each group's changes.
    private static let assignmentInterval = Nanoseconds.milliseconds(250)
    private static let assignmentRepeat = Nanoseconds.seconds(5)

    /// Records which uploads a node reports to be running, and how far they have come.
    static func observe(
        _ report: BackupReport?, of node: NodeID, isFirst: Bool, _ cluster: inout ClusterRecords
    ) {
        cluster.nodes.update(node) { node in
            node.backup = report
            if isFirst { node.assignmentsSentAt = .origin }
        }
        let lagMax = cluster.dataBackupLagMax
        for assignment in report?.assignments ?? []
        where cluster.groups[assignment.group] != nil || cluster.dataBackup[assignment.group] != nil
        {
            cluster.dataBackup.observe(assignment, from: node, lagMax: lagMax, now: cluster.now)
        }
    }

    static func assignUploads(_ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        let now = cluster.now
        // A newly active controller first learns the existing assignments.
        guard now >= cluster.dataBackup.assignAt, cluster.hasDataBackup,
            now - cluster.activeSince >= cluster.settings.takeOverGrace
        else { return }
        cluster.dataBackup.assignAt = now + assignmentInterval
        for backup in cluster.dataBackup.elements where cluster.groups[backup.source] == nil {
            cluster.dataBackup.forget(backup.group)
        }
        var changed = assignStreams(&cluster, outbox)
        // For look-up only.
        var counts: [NodeID: Int] = [:]
        var late: Set<NodeID> = []
        var isSomethingStored = false
        for backup in cluster.dataBackup.elements where !backup.group.isStream {
            counts[backup.node, default: 0] += 1
            if backup.lateSince != nil { late.insert(backup.node) }
            if backup.report != nil, backup.lateSince == nil { isSomethingStored = true }
        }
        var lacking: [NodeID: Set<GroupID>] = [:]
        for node in cluster.nodes.elements {
            lacking[node.record.id] = node.backup.map { Set($0.lacking) }
        }
        for group in cluster.groups.elements
        where group.record.state == .active && group.record.isRaftGroup {
            let id = group.record.id
            cluster.dataBackup.add(id, now: now)
            if let leader = group.placementIndex(node: group.leader.node),
                let report = group.reports[leader], report.isServing
            {
                cluster.dataBackup.update(id) {
                    $0.expect((report.lastTerm, report.commit), now: now)
                }
            }
            guard let present = cluster.dataBackup[id] else { continue }
            let able = group.record.placements.enumerated().filter { index, placement in
                canSend(group.reports[index], on: placement.node, cluster)
            }.map(\.element.node)
            // A follower that was down may lack changes, in which case even the leader is a better choice.
            let whole = able.filter { lacking[$0]?.contains(id) != true }
            let followers = whole.filter { $0 != group.leader.node }
            let candidates = !followers.isEmpty ? followers : !whole.isEmpty ? whole : able
            guard
                shouldReassign(
                    present, candidates, whole,
                    isBetter: { isSomethingStored && !late.contains($0) }, now: now)
            else { continue }
            let next = candidates.filter { $0 != present.node }
                .min {
                    (late.contains($0) ? 1 : 0, counts[$0] ?? 0, $0)
                        < (late.contains($1) ? 1 : 0, counts[$1] ?? 0, $1)
                }
            guard let next else {
                if able.isEmpty { cluster.dataBackup.update(id) { $0.node = .none } }
                continue
            }
            counts[present.node, default: 0] -= 1
            counts[next, default: 0] += 1
            changed.formUnion([present.node, next])
            let number = cluster.dataBackup.takeNumber(in: outbox.term)
            cluster.dataBackup.update(id) { backup in
                backup.node = next
                backup.number = number
                backup.since = now
                backup.report = nil
                backup.lateSince = nil
            }
            outbox.emit(
                .decided("\(cluster.name(next)) sends the changes of group \(id) to the backup"))
        }
        sendAssignments(changed, &cluster, &outbox)
    }

    private static func canSend(
        _ report: ReplicaReport?, on node: NodeID, _ cluster: ClusterRecords
    ) -> Bool {
        guard let report, report.state == .active, report.role != .learner else { return false }
        return cluster.nodes[node]?.isLive == true && cluster.nodes[node]?.backup != nil
    }

    private static func shouldReassign(
        _ backup: GroupBackup, _ candidates: [NodeID], _ whole: [NodeID],
        isBetter: (NodeID) -> Bool, now: Instant
    ) -> Bool {
        guard candidates.contains(backup.node) else {
            return !whole.contains(backup.node) || now - backup.since >= DataBackup.leaderPatience
        }
        guard let lateSince = backup.lateSince else { return false }
        // If no node can upload, a reassignment is unlikely to help, but that is not certain.
        let patience =
            candidates.contains { $0 != backup.node && isBetter($0) }
            ? DataBackup.latePatience : DataBackup.latePatience * 6
        return now - max(lateSince, backup.since) >= patience
    }

    /// Asks the uploading nodes for new full copies of the key ranges in `holes`, which cannot be restored up to the
    /// present although their group is being backed up.
    static func renewPages(
        of holes: [BackupHole], _ cluster: ClusterRecords, _ outbox: inout Outbox
    ) {
        guard outbox.isActive else { return }
        for hole in holes where hole.table.isStream {
            let id = GroupID(stream: hole.table)
            guard let backup = cluster.dataBackup[id], !backup.isAway,
                shouldRenew(hole, backup, cluster)
            else {
                continue
            }
            outbox.command(backup.node, .renewPages(id, hole.table, hole.range), .hold)
        }
        for hole in holes where !hole.table.isStream {
            for shard in cluster.shards.elements
            where shard.table == hole.table && shard.range.overlaps(hole.range) {
                guard let backup = cluster.dataBackup[shard.group],
                    shouldRenew(hole, backup, cluster)
                else {
                    continue
                }
                let isInside = compareBytes(shard.range.start, hole.range.start) < 0
                let range = KeyRange(
                    start: isInside ? hole.range.start : shard.range.start, end: shard.range.end)
                outbox.command(
                    backup.node, .renewPages(shard.group, shard.table, range), .hold)
            }
        }
    }

    /// Returns whether to request a new full copy of a key range that cannot be restored. If changes or running copies
    /// may still close the gap, it is false for up to `DataBackup.arrivalMax`, but no longer, since a busy group always
    /// has some copies running.
    private static func shouldRenew(
        _ hole: BackupHole, _ backup: GroupBackup, _ cluster: ClusterRecords
    ) -> Bool {
        guard let report = backup.report, cluster.nodes[backup.node]?.isLive == true else {
            return false
        }
        guard report.pagesDue == 0 || hole.known != .zero else { return false }
        let mayCome = !hole.isCut || report.pagesDue > 0
        return report.mark.time > hole.known.time + (mayCome ? DataBackup.arrivalMax : 0)
    }

    private static func sendAssignments(
        _ changed: Set<NodeID>, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let now = cluster.now
        let isAwaited =
            cluster.operations.open.contains {
                [.backupData, .drill, .restoreTable].contains($0.record.kind) && !$0.record.isPaused
            }
            || cluster.operations.open.contains { BackupWait.delays($0, in: cluster) }
            || cluster.dataBackup.elements.contains { $0.hasLostChanges && !$0.isAway }
        let configured = cluster.dataBackupInterval
        let isNew = cluster.dataBackup.uploads.update(
            configured: configured, isAwaited: isAwaited, now: now)
        let interval = cluster.dataBackup.uploads.current
        for node in cluster.nodes.elements where node.isLive && node.backup != nil {
            let id = node.record.id
            guard
                isNew || changed.contains(id)
                    || now >= node.assignmentsSentAt + assignmentRepeat
            else {
                continue
            }
            cluster.nodes.update(id) { $0.assignmentsSentAt = now }
            outbox.notify(
                cluster.dataBackup.assignments(of: id),
                interval: interval > UploadSchedule.intervalMin ? interval : nil, to: id)
        }
    }

    /// Assigns the log of each replica of a quorum table to its own node, and returns the nodes whose assignments
    /// have changed.
    private static func assignStreams(_ cluster: inout ClusterRecords, _ outbox: Outbox) -> Set<
        NodeID
    > {
        let now = cluster.now
        var present: Set<GroupID> = []
        var changed: Set<NodeID> = []
        var isAnyAway = false
        for group in cluster.groups.elements
        where group.record.state == .active && !group.record.isRaftGroup {
            for placement in group.stored.members {
                let id = GroupID(streamOf: placement.replica)
                present.insert(id)
                if cluster.dataBackup[id] == nil {
                    cluster.dataBackup.add(id, of: group.record.id, now: now)
                    let number = cluster.dataBackup.takeNumber(in: outbox.term)
                    cluster.dataBackup.update(id) {
                        ($0.node, $0.number) = (placement.node, number)
                    }
                    changed.insert(placement.node)
                }
                let isAway = isStreamAway(id, on: placement.node, cluster)
                if isAway { isAnyAway = true }
                cluster.dataBackup.update(id) { backup in
                    // Reports from before its absence are outdated.
                    if backup.isAway, !isAway {
                        (backup.report, backup.since, backup.awaited) = (nil, now, nil)
                    }
                    backup.isAway = isAway
                    backup.expect((nil, backup.replica?.commit ?? .none), now: now)
                }
            }
        }
        let lacking = isAnyAway ? cluster.groupsLackingStreams : []
        for backup in cluster.dataBackup.elements where backup.group.isStream {
            guard present.contains(backup.group) else {
                cluster.dataBackup.forget(backup.group)
                continue
            }
            let isSpared = backup.isAway && !lacking.contains(backup.source)
            cluster.dataBackup.update(backup.group) { $0.isCoveredByOtherOwners = isSpared }
        }
        return changed
    }

    private static func isStreamAway(_ stream: GroupID, on id: NodeID, _ cluster: ClusterRecords)
        -> Bool
    {
        guard let node = cluster.nodes[id], node.isLive, node.backup != nil,
            let backup = cluster.dataBackup[stream]
        else { return true }
        // Its node may have returned without that disk, and then never reports the replica.
        let reportedAt = backup.replica?.at ?? backup.since
        return backup.replica?.isActive == false || node.lastHeard > reportedAt + DataBackup.lagMax
    }
}
