import KVBase
import ShardCore

/// Sends replicas the placements of their quorum shards until they have stored them: after a table is created or
/// dropped, and after each change of owners.
enum OwnerNotifier {
    /// The maximum number of commands in flight to one node. It is high because a shard's new placement serves no
    /// requests until its replicas have logged their commands.
    private static let commandsMax = 1_024

    static func sendDueCommands(_ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        // For look-up only.
        var inFlight: [NodeID: Int] = [:]
        for id in cluster.owners.unsettled.elements {
            guard let status = cluster.owners[id], let shard = cluster.shards[id],
                let table = cluster.tables[shard.table], let policy = table.quorum
            else {
                cluster.owners.markSettled(id)
                continue
            }
            var there: [(member: OwnerStatus.Member, node: NodeID)] = []
            var (isComing, isAway) = (false, false)
            for member in status.members where !member.isSettled {
                guard let group = cluster.groups[status.group],
                    let placement = group.placement(of: member.replica)
                else {
                    // The replica was replaced and is deleted as a whole, so it needs no command.
                    cluster.owners.settle(member.replica, of: id)
                    continue
                }
                if !group.isCreated(member.replica) {
                    isComing = true
                } else if let node = cluster.nodes[placement.node], node.isLive, node.hasReported {
                    there.append((member, placement.node))
                } else {
                    isAway = true
                }
            }
            // Send a new placement to all available replicas and to the routers at once, or not yet at all.
            let isNew = !status.isShown && !status.isDropped
            if isNew, there.contains(where: { inFlight[$0.node, default: 0] >= commandsMax }) {
                continue
            }
            for (member, node) in there {
                if member.command != 0 { inFlight[node, default: 0] += 1 }
                guard cluster.now >= member.sendAgainAt,
                    member.command != 0 || inFlight[node, default: 0] < commandsMax
                else { continue }
                if member.command == 0 {
                    inFlight[node, default: 0] += 1
                } else {
                    outbox.forget(member.command)
                }
                let sent = outbox.command(
                    node,
                    status.isDropped
                        ? .dropShard(shard)
                        : .hold(
                            shard, table.partitioning, member.replica, status.placement, policy,
                            isFirst: status.record.initialReplicas.contains(member.replica)),
                    .owner(id, member.replica))
                let again = cluster.now + cluster.settings.commandTimeout
                cluster.owners.update(member.replica, of: id) { member in
                    member.command = sent
                    member.sendAgainAt = again
                }
            }
            if isNew {
                cluster.owners.show(id)
                if table.state == .active, !cluster.operations.fencedTables.contains(table.id) {
                    outbox.publish(.owners(id, status.placement))
                }
            }
            guard there.isEmpty, !isComing else { continue }
            if isAway { cluster.owners.sleep(id) } else { cluster.owners.markSettled(id) }
        }
    }

    static func commandEnded(
        _ shard: ShardID, _ replica: ReplicaID, _ outcome: CommandOutcome,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        // An outcome from before a newer placement says nothing about that one.
        let member = cluster.owners[shard]?.members.first {
            $0.replica == replica && $0.command == outcome.id
        }
        guard let member else { return }
        guard let error = outcome.error else { return cluster.owners.settle(replica, of: shard) }
        let isRefused = error.code != .unavailable
        if isRefused, !member.isRefused {
            outbox.emit(.decided("replica \(replica) refused shard \(shard): \(error.message)"))
        }
        let again =
            cluster.now
            + (isRefused
                ? cluster.settings.commandTimeout * 4 : cluster.settings.commandRetryDelay * 4)
        cluster.owners.update(replica, of: shard) { member in
            member.isRefused = isRefused
            member.command = 0
            member.sendAgainAt = again
        }
    }

    /// Applies shard placements that have become durable to the in-memory state, which schedules sending them to their
    /// replicas.
    static func adopt(_ records: [OwnerRecord], _ cluster: inout ClusterRecords) {
        for record in records {
            if let shard = cluster.shards[record.shard] {
                cluster.owners.applyStored(record, in: shard.group)
            }
        }
    }
}
