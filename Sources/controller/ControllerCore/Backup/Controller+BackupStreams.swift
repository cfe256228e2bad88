// Assigns data backup uploads for quorum tables. Each replica has its own log, so all of them
// upload: owners, joining owners and hint replicas.

import KVBase
import QuorumCore
import ShardCore

extension Controller {
    /// Returns the nodes whose upload assignment changed.
    mutating func assignStreams(now: Instant) -> Set<NodeID> {
        var present: Set<GroupID> = []
        var changed: Set<NodeID> = []
        var isSomebodyAway = false
        for group in groups.elements
        where group.record.state == .active && !group.record.isRaftGroup {
            for placement in group.stored.members {
                let id = GroupID(streamOf: placement.replica)
                present.insert(id)
                if dataBackup[id] == nil {
                    dataBackup.add(id, of: group.record.id, now: now)
                    let number = dataBackup.takeNumber(in: term)
                    dataBackup.update(id) { ($0.node, $0.number) = (placement.node, number) }
                    changed.insert(placement.node)
                }
                let isAway = isAway(id, on: placement.node)
                if isAway { isSomebodyAway = true }
                dataBackup.update(id) { backup in
                    // Reports from before its absence are outdated.
                    if backup.isAway, !isAway {
                        (backup.report, backup.since, backup.awaited) = (nil, now, nil)
                    }
                    backup.isAway = isAway
                    backup.expect((nil, backup.replica?.commit ?? .none), now: now)
                }
            }
        }
        let lacking = isSomebodyAway ? groupsLackingStreams : []
        for backup in dataBackup.elements where backup.group.isStream {
            guard present.contains(backup.group) else {
                dataBackup.forget(backup.group)
                continue
            }
            let isSpared = backup.isAway && !lacking.contains(backup.source)
            dataBackup.update(backup.group) { $0.isSpared = isSpared }
        }
        return changed
    }

    private func isAway(_ stream: GroupID, on id: NodeID) -> Bool {
        guard let node = nodes[id], node.isLive, node.backup != nil, let backup = dataBackup[stream]
        else { return true }
        // Its node may have returned without that disk, and then never reports the replica.
        let told = backup.replica?.at ?? backup.since
        return backup.replica?.isActive == false || node.lastHeard > told + DataBackup.lagMax
    }

    private func isSending(_ replica: ReplicaID) -> Bool {
        dataBackup[GroupID(streamOf: replica)]?.isAway == false
    }

    /// The groups in which fewer owners than a read quorum upload without a gap. Writes to them
    /// cannot currently be restored.
    var groupsLackingStreams: Set<GroupID> {
        var lacking: Set<GroupID> = []
        for status in owners.elements where !status.isDropped {
            guard let shard = shards[status.shard], let policy = tables[shard.table]?.quorum
            else { continue }
            let readers = status.placement.readers
            let whole = readers.count {
                isSending($0) && dataBackup[GroupID(streamOf: $0)]?.isTorn == false
            }
            if whole < policy.among(readers.count).reads {
                lacking.insert(status.group)
            }
        }
        return lacking
    }

    /// The key ranges that the backup must contain for each stream of an uploading replica.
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
