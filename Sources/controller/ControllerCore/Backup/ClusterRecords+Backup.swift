// The state of the data backup, as operations and reports read it.

import KVBase
import QuorumCore
import ShardCore

/// A log whose changes are uploaded to the data backup: a Raft group's log, or the log of one replica of a quorum
/// table.
struct BackedUpLog {
    /// The log's ID in the backup: `group` for a Raft group, or the replica's stream ID for a quorum table.
    var id: GroupID
    var group: GroupID
    /// The node that appends to the log: the group's serving leader, or the quorum replica's node. It is nil if there
    /// is none.
    var writer: NodeID?
    /// The log's last reported commit position, and when the report arrived; nil without a usable report.
    var reported: (commit: GroupBackup.Entry, at: Instant)?
}

extension ClusterRecords: BackupCluster {
    /// Whether any node is configured to upload changes to a data backup.
    public var hasDataBackup: Bool { nodes.elements.contains { $0.backup != nil } }

    /// The time between uploads.
    public var dataBackupInterval: Nanoseconds { runtime.time(.dataBackupInterval) }

    /// The recovery point objective. A group whose backup lags by more than this is late.
    public var dataBackupLagMax: Nanoseconds {
        Nanoseconds(
            DataBackup.lagMax.count + dataBackupInterval.count - UploadSchedule.intervalMin.count)
    }

    /// The error that explains why no data backup is being written, or nil if a node has a backup destination.
    public var dataBackupObstacle: DatabaseError? {
        hasDataBackup
            ? nil
            : DatabaseError(
                .refused,
                "no node has a backup destination: set backup.destination (or data-backup.to) on every node"
            )
    }

    /// Estimates the seconds until the key ranges in `holes` are fully restorable again. `clock` is the time in Unix
    /// nanoseconds.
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

    /// Returns each Raft group's commit position from a leader's report received after `start`, and as `silent` the
    /// groups without such a report. Commands and reports share a connection, so a report reflects the commands that
    /// ended before it.
    public func commitPositions(reportedAfter start: Instant) -> (
        positions: [GroupID: (term: Term, index: LogIndex)], silent: Set<GroupID>
    ) {
        var positions: [GroupID: (term: Term, index: LogIndex)] = [:]
        var silent: Set<GroupID> = []
        for log in backedUpLogs where !log.id.isStream {
            if let reported = log.reported, reported.at > start, let term = reported.commit.term {
                positions[log.id] = (term, reported.commit.index)
            } else {
                silent.insert(log.id)
            }
        }
        return (positions, silent)
    }

    func isBackedUp(_ log: GroupID, through entry: GroupBackup.Entry) -> Bool {
        dataBackup[log]?.hasStored(entry) == true
    }

    var backedUpLogs: [BackedUpLog] {
        var logs: [BackedUpLog] = []
        for group in groups.elements where group.record.state == .active && group.record.isRaftGroup
        {
            let id = group.record.id
            var log = BackedUpLog(id: id, group: id, writer: serving(id))
            // A new leader does not know at once how far the one before it has committed.
            if let index = group.placementIndex(node: group.leader.node),
                let report = group.reports[index], report.isServing
            {
                var time = group.reportedAt[index]
                if let listed = nodes[group.leader.node]?.listed, listed.contains(time) {
                    time = listed.upperBound
                }
                log.reported = ((report.lastTerm, report.commit), time)
            }
            logs.append(log)
        }
        for backup in dataBackup.elements where backup.group.isStream && !backup.isAway {
            logs.append(
                BackedUpLog(
                    id: backup.group, group: backup.source, writer: backup.node,
                    reported: backup.replica.map { (commit: (nil, $0.commit), at: $0.at) }))
        }
        return logs
    }

    private func isSending(_ replica: ReplicaID) -> Bool {
        dataBackup[GroupID(streamOf: replica)]?.isAway == false
    }

    /// The quorum groups in which fewer replicas than a read quorum upload their logs without a gap. Writes to them
    /// cannot currently be restored.
    var groupsLackingStreams: Set<GroupID> {
        var lacking: Set<GroupID> = []
        for status in owners.elements where !status.isDropped {
            guard let shard = shards[status.shard], let policy = tables[shard.table]?.quorum
            else { continue }
            let readers = status.placement.readers
            let whole = readers.count {
                isSending($0) && dataBackup[GroupID(streamOf: $0)]?.hasLostChanges == false
            }
            if whole < policy.among(readers.count).reads {
                lacking.insert(status.group)
            }
        }
        return lacking
    }

    /// For each uploading replica of a quorum table, the ID of its stream in the backup and the key ranges it must
    /// contain.
    public var backedUpStreams: [(stream: TableID, range: KeyRange)] {
        var streams: [(stream: TableID, range: KeyRange)] = []
        for status in owners.elements where !status.isDropped {
            guard let shard = shards[status.shard] else { continue }
            for replica in status.settled where isSending(replica) {
                streams.append(
                    (TableID(streamOf: replica), StreamKey.range(shard.table, shard.range)))
            }
        }
        return streams
    }
}
