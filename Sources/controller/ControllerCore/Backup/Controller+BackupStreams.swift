// Replicas without a leader in the backup of the data. Each has a log of its own, so there is nobody to choose: each sends what
// is in it, owners, newcomers and substitutes alike.

import KVBase
import QuorumCore
import ShardCore

extension Controller {
    /// Returns the nodes that have a new duty.
    mutating func assignStreams(now: Instant) -> Set<NodeID> {
        var present: Set<GroupID> = []
        var changed: Set<NodeID> = []
        var isSomebodyAway = false
        for group in groups.elements where group.record.state == .active && !group.record.isLed {
            for place in group.stored.places {
                let id = GroupID(streamOf: place.replica)
                present.insert(id)
                if dataBackup[id] == nil {
                    dataBackup.add(id, of: group.record.id, now: now)
                    let number = dataBackup.takeNumber(in: term)
                    dataBackup.update(id) { ($0.node, $0.number) = (place.node, number) }
                    changed.insert(place.node)
                }
                let isAway = isAway(id, on: place.node)
                if isAway { isSomebodyAway = true }
                dataBackup.update(id) { backup in
                    // What it told before it was away says nothing of now.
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
        // Its node may have come back without that disk, and tells nothing of it.
        let told = backup.replica?.at ?? backup.since
        return backup.replica?.isActive == false || node.lastHeard > told + DataBackup.lagMax
    }

    private func isSending(_ replica: ReplicaID) -> Bool {
        dataBackup[GroupID(streamOf: replica)]?.isAway == false
    }

    /// Groups of which fewer owners send without a gap than a read asks: nothing that is written to them now can be restored.
    var groupsLackingStreams: Set<GroupID> {
        var lacking: Set<GroupID> = []
        for status in owners.elements where !status.isDropped {
            guard let shard = shards[status.shard], let terms = tables[shard.table]?.quorum
            else { continue }
            let readers = status.placement.readers
            let whole = readers.count {
                isSending($0) && dataBackup[GroupID(streamOf: $0)]?.isTorn == false
            }
            if whole < terms.among(readers.count).reads {
                lacking.insert(status.group)
            }
        }
        return lacking
    }

    /// What has to be in the backup of the replicas that send to it, as their streams have it.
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
