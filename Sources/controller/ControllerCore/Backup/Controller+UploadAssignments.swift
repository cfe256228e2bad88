// Assigns the node that uploads each group's changes to the data backup. It prefers a follower that
// keeps up, to spare the leader. Two uploaders do no harm, so a reassignment never waits.

import KVBase
import ShardCore

extension Controller {
    /// How often upload assignments are reviewed, and resent to nodes that may have missed them.
    private static let assignmentInterval = Nanoseconds.milliseconds(250)
    private static let assignmentRepeat = Nanoseconds.seconds(5)

    /// Whether any node is configured to upload changes to a data backup.
    public var hasDataBackup: Bool { nodes.elements.contains { $0.backup != nil } }

    /// Nodes of releases before format version 6 upload every second.
    public var dataBackupInterval: Nanoseconds {
        formatVersion >= .backupDestinations
            ? runtime.time(.dataBackupInterval) : UploadSchedule.intervalMin
    }

    /// The RPO: a group with a higher lag is late.
    public var dataBackupLagMax: Nanoseconds {
        Nanoseconds(
            DataBackup.lagMax.count + dataBackupInterval.count - UploadSchedule.intervalMin.count)
    }

    /// Why nothing at all is backed up; nil while some node sends changes.
    public var dataBackupObstacle: DatabaseError? {
        guard formatVersion >= .dataBackup else {
            return DatabaseError(
                .refused,
                "data backups need format version 4, but the cluster is at \(formatVersion.rawValue): see "
                    + "kvctl upgrade status")
        }
        return hasDataBackup
            ? nil
            : DatabaseError(
                .refused,
                "no node has a backup destination: set backup.destination (or data-backup.to) on every node"
            )
    }

    mutating func observe(
        _ report: BackupReport?, of node: NodeID, isFirst: Bool, now: Instant
    ) {
        nodes.update(node) { node in
            node.backup = report
            if isFirst { node.assignmentsSentAt = .origin }
        }
        let lagMax = dataBackupLagMax
        for assignment in report?.assignments ?? []
        where groups[assignment.group] != nil || dataBackup[assignment.group] != nil {
            dataBackup.observe(assignment, from: node, lagMax: lagMax, now: now)
        }
    }

    mutating func assignUploads(now: Instant, into effects: inout ControllerEffects) {
        // A newly active controller first learns the existing assignments.
        guard now >= dataBackup.assignAt, formatVersion >= .dataBackup, hasDataBackup,
            now - activeSince >= settings.takeOverGrace
        else { return }
        dataBackup.assignAt = now + Self.assignmentInterval
        for backup in dataBackup.elements where groups[backup.source] == nil {
            dataBackup.forget(backup.group)
        }
        var changed = assignStreams(now: now)
        // For look-up only.
        var counts: [NodeID: Int] = [:]
        var late: Set<NodeID> = []
        var isSomethingStored = false
        for backup in dataBackup.elements where !backup.group.isStream {
            counts[backup.node, default: 0] += 1
            if backup.lateSince != nil { late.insert(backup.node) }
            if backup.report != nil, backup.lateSince == nil { isSomethingStored = true }
        }
        var lacking: [NodeID: Set<GroupID>] = [:]
        for node in nodes.elements {
            lacking[node.record.id] = node.backup.map { Set($0.lacking) }
        }
        for group in groups.elements where group.record.state == .active && group.record.isRaftGroup
        {
            let id = group.record.id
            dataBackup.add(id, now: now)
            if let leader = group.placementIndex(node: group.leader.node),
                let report = group.reports[leader], report.isServing
            {
                dataBackup.update(id) { $0.expect((report.lastTerm, report.commit), now: now) }
            }
            guard let present = dataBackup[id] else { continue }
            let able = group.record.placements.enumerated().filter { index, placement in
                canSend(group.reports[index], on: placement.node)
            }.map(\.element.node)
            // One that was down lacks changes which others still have: better the leader than that.
            let whole = able.filter { lacking[$0]?.contains(id) != true }
            let followers = whole.filter { $0 != group.leader.node }
            let candidates = !followers.isEmpty ? followers : !whole.isEmpty ? whole : able
            guard
                isToPassOn(
                    present, candidates, whole,
                    isBetter: { isSomethingStored && !late.contains($0) }, now: now)
            else { continue }
            let next = candidates.filter { $0 != present.node }
                .min {
                    (late.contains($0) ? 1 : 0, counts[$0] ?? 0, $0)
                        < (late.contains($1) ? 1 : 0, counts[$1] ?? 0, $1)
                }
            guard let next else {
                if able.isEmpty { dataBackup.update(id) { $0.node = .none } }
                continue
            }
            counts[present.node, default: 0] -= 1
            counts[next, default: 0] += 1
            changed.formUnion([present.node, next])
            let number = dataBackup.takeNumber(in: term)
            dataBackup.update(id) { backup in
                backup.node = next
                backup.number = number
                backup.since = now
                backup.report = nil
                backup.lateSince = nil
            }
            effects.append(.decided("\(name(next)) sends the changes of group \(id) to the backup"))
        }
        sendAssignments(changed, now: now)
    }

    private func canSend(_ report: ReplicaReport?, on node: NodeID) -> Bool {
        guard let report, report.state == .active, report.role != .learner else { return false }
        return nodes[node]?.isLive == true && nodes[node]?.backup != nil
    }

    private func isToPassOn(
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

    /// Requests new copies of key ranges that cannot be restored up to the present, although their
    /// group is being backed up.
    mutating func renewPages(of holes: [BackupHole]) {
        guard isActive, formatVersion >= .dataBackup else { return }
        for hole in holes where hole.table.isStream {
            let id = GroupID(stream: hole.table)
            guard let backup = dataBackup[id], !backup.isAway, isToRenew(hole, backup) else {
                continue
            }
            _ = outbox.command(backup.node, .renewPages(id, hole.table, hole.range), .hold)
        }
        for hole in holes where !hole.table.isStream {
            for shard in shards.elements
            where shard.table == hole.table && shard.range.overlaps(hole.range) {
                guard let backup = dataBackup[shard.group], isToRenew(hole, backup) else {
                    continue
                }
                let isInside = compareBytes(shard.range.start, hole.range.start) < 0
                let range = KeyRange(
                    start: isInside ? hole.range.start : shard.range.start, end: shard.range.end)
                _ = outbox.command(
                    backup.node, .renewPages(shard.group, shard.table, range), .hold)
            }
        }
    }

    /// Copies in progress may close the hole, but a busy group always has some in progress.
    private func isToRenew(_ hole: BackupHole, _ backup: GroupBackup) -> Bool {
        guard let report = backup.report, nodes[backup.node]?.isLive == true else { return false }
        guard report.pagesDue == 0 || hole.known != .zero else { return false }
        let mayCome = !hole.isCut || report.pagesDue > 0
        return report.mark.time > hole.known.time + (mayCome ? DataBackup.arrivalMax : 0)
    }

    /// Estimates the seconds until new copies cover the holes. `clock` is in Unix nanoseconds.
    public func secondsToClose(_ holes: [BackupHole], clock: UInt64) -> UInt64 {
        var bytes: [NodeID: UInt64] = [:]
        for shard in shards.elements
        where holes.contains(where: {
            $0.table == shard.table && $0.range.overlaps(shard.range)
        }) {
            // A node copies one range after the other.
            bytes[dataBackup[shard.group]?.node ?? .none, default: 0] +=
                shards.size(of: shard.id)?.bytes ?? 0
        }
        let most = bytes.values.max() ?? 0
        let arrival =
            holes.filter { !$0.isCut }.map { $0.known.time + DataBackup.arrivalMax }.max() ?? 0
        return (arrival - min(arrival, clock)) / 1_000_000_000
            + (secondsToCopy(shardBytes: most) ?? most / DataBackup.copyBytesPerSecondMin)
    }

    private mutating func sendAssignments(_ changed: Set<NodeID>, now: Instant) {
        let isAwaited =
            operations.open.contains {
                [.backupData, .drill, .restoreTable].contains($0.record.kind) && !$0.record.isPaused
            }
            || dataBackup.elements.contains { $0.isTorn && !$0.isAway }
        let configured = dataBackupInterval
        let isNew = dataBackup.uploads.update(
            configured: configured, isAwaited: isAwaited, now: now)
        let interval = dataBackup.uploads.current
        for node in nodes.elements where node.isLive && node.backup != nil {
            let id = node.record.id
            guard
                isNew || changed.contains(id)
                    || now >= node.assignmentsSentAt + Self.assignmentRepeat
            else {
                continue
            }
            nodes.update(id) { $0.assignmentsSentAt = now }
            outbox.notify(
                dataBackup.assignments(of: id),
                interval: interval > UploadSchedule.intervalMin ? interval : nil, to: id)
        }
    }
}
