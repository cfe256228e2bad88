// Telling replicas which quorum shards they hold, until they have it on disk: after a table was
// made or dropped, and with each step in which owners change.

import KVBase
import QuorumCore
import ShardCore

extension Controller {
    /// The most commands in flight to one node. It is high because a shard's new placement serves
    /// no requests until its replicas have logged theirs.
    private static let commandsMax = 1_024

    mutating func notifyOwners(now: Instant) {
        // For look-up only.
        var underWay: [NodeID: Int] = [:]
        for id in owners.restless.elements {
            guard let status = owners[id], let shard = shards[id],
                let table = tables[shard.table], let policy = table.quorum
            else {
                owners.rest(id)
                continue
            }
            var there: [(member: OwnerStatus.Member, node: NodeID)] = []
            var (isComing, isAway) = (false, false)
            for member in status.members where !member.isSettled {
                guard let group = groups[status.group],
                    let placement = group.place(of: member.replica)
                else {
                    // It was replaced, and is deleted as a whole.
                    owners.settle(member.replica, of: id)
                    continue
                }
                if !group.isCreated(member.replica) {
                    isComing = true
                } else if let node = nodes[placement.node], node.isLive, node.hasReported {
                    there.append((member, placement.node))
                } else {
                    isAway = true
                }
            }
            // Routers learn of a placement when its replicas do, and those all at once.
            let isNew = !status.isShown && !status.isDropped
            if isNew, there.contains(where: { underWay[$0.node, default: 0] >= Self.commandsMax }) {
                continue
            }
            for (member, node) in there {
                if member.command != 0 { underWay[node, default: 0] += 1 }
                guard now >= member.sendAgainAt,
                    member.command != 0 || underWay[node, default: 0] < Self.commandsMax
                else { continue }
                if member.command == 0 {
                    underWay[node, default: 0] += 1
                } else {
                    outbox.forget(member.command)
                }
                let sent = outbox.command(
                    node,
                    status.isDropped
                        ? .dropShard(shard)
                        : .hold(
                            shard, table.partitioning, member.replica, status.placement, policy,
                            isFirst: status.record.firsts.contains(member.replica)),
                    .owner(id, member.replica))
                let again = now + settings.commandTimeout
                owners.update(member.replica, of: id) { member in
                    member.command = sent
                    member.sendAgainAt = again
                }
            }
            if isNew {
                owners.show(id)
                if table.state == .active, !operations.fencedTables.contains(table.id) {
                    outbox.publish(.owners(id, status.placement))
                }
            }
            guard there.isEmpty, !isComing else { continue }
            if isAway { owners.sleep(id) } else { owners.rest(id) }
        }
    }

    mutating func ownerOutcome(
        _ shard: ShardID, _ replica: ReplicaID, _ outcome: CommandOutcome, now: Instant,
        into effects: inout ControllerEffects
    ) {
        // An outcome from before a newer placement says nothing about that one.
        let member = owners[shard]?.members.first {
            $0.replica == replica && $0.command == outcome.id
        }
        guard let member else { return }
        guard let error = outcome.error else { return owners.settle(replica, of: shard) }
        let isRefused = error.code != .unavailable
        if isRefused, !member.isRefused {
            effects.append(.decided("replica \(replica) refused shard \(shard): \(error.message)"))
        }
        let again =
            now + (isRefused ? settings.commandTimeout * 4 : settings.commandRetryDelay * 4)
        owners.update(replica, of: shard) { member in
            member.isRefused = isRefused
            member.command = 0
            member.sendAgainAt = again
        }
    }

    /// Returns the owners of new shards. They all start empty, so none needs a copy.
    func firstOwners(
        of shards: [Shard], in newGroups: [GroupRecord], epoch: Epoch = Epoch(1)
    ) -> [OwnerRecord] {
        // The groups of a table that was created a moment ago may not be stored yet either.
        let unstored = newGroups + groups.planned
        return shards.compactMap { shard in
            let group =
                unstored.first { $0.group.id == shard.group } ?? groups[shard.group]?.current
            guard let group else { return nil }
            let placement = QuorumPlacement(
                epoch: epoch, owners: group.group.placements.map(\.replica),
                hintReplicas: group.hintReplicas)
            return OwnerRecord(
                shard: shard.id, placement: placement,
                firsts: placement.owners + placement.hintReplicas)
        }
    }

    /// Applies stored placements.
    mutating func keep(_ records: [OwnerRecord]) {
        for record in records {
            if let shard = shards[record.shard] { owners.keep(record, in: shard.group) }
        }
    }

    /// Advances the creation or drop of a quorum table. It exists once its shards serve reads and
    /// writes, and is gone once no replica has them.
    mutating func advanceOwners(
        _ procedure: TableProcedure, now: Instant, into effects: inout ControllerEffects
    ) {
        let waiting = procedure.pending.filter { pending in
            guard let status = owners[pending.shard.id] else { return false }
            return procedure.isDrop
                ? status.members.contains { !$0.isSettled }
                : !isReady(status, procedure.table)
        }
        tables.update(procedure.table.id) { $0.pending = waiting }
        if waiting.isEmpty { beginNaming(procedure, now: now, into: &effects) }
    }

    /// Whether every available replica has the first placement, and these suffice to copy to the
    /// others. Writes that need more wait for repair, which begins once the table exists.
    func isReady(_ status: OwnerStatus, _ table: Table) -> Bool {
        guard let policy = table.quorum, groups[status.group] != nil else { return false }
        let settled = status.settled
        let needed = policy.among(status.placement.owners.count)
        return !isSomebodyLate(status)
            && status.placement.owners.count(where: settled.contains) >= needed.reads
    }

    /// Whether an available replica has not yet carried out its command for the shard.
    func isSomebodyLate(_ status: OwnerStatus) -> Bool {
        status.members.contains { member in
            !member.isSettled && !member.isRefused
                && groups[status.group]?.place(of: member.replica).map {
                    nodes[$0.node]?.isLive == true
                } ?? false
        }
    }
}
