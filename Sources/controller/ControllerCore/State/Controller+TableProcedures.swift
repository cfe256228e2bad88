// The procedures that create and drop tables, step by step.
//
// Creation: store table and shards as creating (new groups with them) -> each shard's group leader
// puts it through its log -> the name is claimed (Controller+Names.swift) -> store all as active -> publish -> answer.
// Removal: store the table as dropping -> publish -> each group leader removes its shards -> the claim is taken back ->
// answer, and the name may be used again (LingeringTables.swift) -> delete the records.

import KVBase
import ShardCore

extension Controller {
    mutating func tableStored(
        _ id: TableID, now: Instant, into effects: inout ControllerEffects
    ) {
        guard let procedure = tables.procedures[id] else { return }
        switch (procedure.isDrop, procedure.phase) {
        case (false, .storing):
            keep(procedure.table, procedure.shards)
            formed(procedure.newGroups, now: now)
            keep(procedure.owners)
            tables.update(id) { $0.phase = .commanding }
            tables.wake(id)
        case (false, .finishing):
            keep(procedure.table, procedure.shards)
            for shard in procedure.shards {
                outbox.publish(.shard(shard))
                if let placement = owners[shard.id]?.placement {
                    outbox.publish(.owners(shard.id, placement))
                }
            }
            outbox.publish(.table(procedure.table))
            for waiter in procedure.waiters { outbox.respond(waiter.request, nil) }
            tables.end(procedure)
            effects.append(
                .decided(
                    "created table \(procedure.table.name) (\(id)) with "
                        + "\(procedure.shards.count) shards"))
        case (true, .storing):
            let wasActive = tables[id]?.state == .active
            keep(procedure.table, procedure.shards)
            for shard in procedure.shards { owners.drop(shard.id) }
            if wasActive {
                for shard in procedure.shards { outbox.publish(.shardRemoved(shard.id, id)) }
            }
            if wasActive || showsNewTables { outbox.publish(.tableRemoved(id)) }
            tables.update(id) { $0.phase = .commanding }
            tables.wake(id)
        case (true, .finishing):
            for shard in procedure.shards {
                shards.remove(shard.id)
                owners.remove(shard.id)
                loads.forget(shard.id)
            }
            tables.end(procedure)
            effects.append(.decided("dropped table \(procedure.table.name) (\(id))"))
        case (_, .commanding), (_, .naming):
            preconditionFailure(
                "internal error: a table change was stored while its shard commands were pending")
        }
        guard !procedure.isDrop, !procedure.dropWaiters.isEmpty else { return }
        if procedure.phase == .storing {
            abandon(id, into: &effects)
        } else {
            beginDrop(
                procedure.table, shards: procedure.shards, procedure.dropWaiters, into: &effects)
        }
    }

    mutating func shardOutcome(
        _ table: TableID, _ shard: ShardID, _ outcome: CommandOutcome, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let retryAt = now + settings.commandRetryDelay
        var problem: String?
        var isFinal = false
        // Changed in place: there may be thousands of shards.
        tables.update(table) { procedure in
            // A removal that overtook the creation's commands does not count their outcomes.
            guard procedure.phase == .commanding,
                let index = procedure.pending.firstIndex(where: { $0.command == outcome.id })
            else { return }
            guard let error = outcome.error else {
                procedure.pending.remove(at: index)
                return
            }
            if error.code != .notLeader, error.code != .unavailable {
                problem =
                    "\(procedure.isDrop ? "dropShard" : "createShard") of shard \(shard) "
                    + "failed at node \(procedure.pending[index].sentTo): \(error)"
            }
            procedure.pending[index].command = 0
            procedure.pending[index].sendAgainAt = retryAt
            // The group holds more than its shards: those that it gave up lately, and their bounds.
            isFinal = !procedure.isDrop && error.code == .tooLarge
        }
        if let problem { effects.append(.decided(problem)) }
        if isFinal { abandon(table, because: outcome.error, into: &effects) }
        tables.wake(table)
    }

    /// Sends the commands that are due and finishes the procedure when none is left.
    mutating func advance(_ id: TableID, now: Instant, into effects: inout ControllerEffects) {
        guard let procedure = tables.procedures[id], procedure.phase.isTelling else { return }
        defer { if procedure.isDrop { endLingering(id, now: now, into: &effects) } }
        if procedure.phase == .naming { return advanceNames(procedure, now: now, into: &effects) }
        if procedure.table.quorum != nil {
            return advanceOwners(procedure, now: now, into: &effects)
        }
        if procedure.pending.isEmpty { return beginNaming(procedure, now: now, into: &effects) }
        // This runs after each outcome, when mostly all other commands are under way.
        let commands = procedure.pending
        guard commands.indices.contains(where: { commands[$0].sendAgainAt <= now }) else { return }
        // Both for look-up only.
        var leaders: [GroupID: NodeID] = [:]
        var underWay: [GroupID: Int] = [:]
        for pending in procedure.pending {
            let group = pending.shard.group
            if leaders[group] == nil {
                let leader = groups[group]?.leader.node ?? .none
                leaders[group] = nodes[leader]?.isLive == true ? leader : NodeID.none
            }
            if isUnderWay(pending, leader: leaders[group], now: now) {
                underWay[group, default: 0] += 1
            }
        }
        for (index, pending) in procedure.pending.enumerated() where pending.sendAgainAt <= now {
            let groupID = pending.shard.group
            guard let leader = leaders[groupID], leader != .none,
                underWay[groupID, default: 0] < settings.shardCommandsMax
            else { continue }
            underWay[groupID, default: 0] += 1
            if pending.command != 0 { outbox.forget(pending.command) }
            let sent = outbox.command(
                leader,
                procedure.isDrop
                    ? .dropShard(pending.shard)
                    : .createShard(pending.shard, procedure.table.partitioning),
                .shard(id, pending.shard.id))
            tables.update(id) { procedure in
                procedure.pending[index].command = sent
                procedure.pending[index].sentTo = leader
                procedure.pending[index].sendAgainAt = now + settings.commandTimeout
            }
        }
    }

    mutating func expireWaiters(now: Instant) {
        for procedure in tables.procedures.elements {
            let expired = (procedure.waiters + procedure.dropWaiters).filter { $0.deadline <= now }
            guard !expired.isEmpty else { continue }
            for waiter in expired {
                refuse(
                    waiter, .unavailable,
                    "table \(procedure.table.name) is still being "
                        + (procedure.isDrop ? "dropped" : "created")
                        + "; the request timed out, but the change \(LegacyText.stillRunningSuffix)"
                )
            }
            tables.update(procedure.table.id) { procedure in
                procedure.waiters.removeAll { $0.deadline <= now }
                procedure.dropWaiters.removeAll { $0.deadline <= now }
            }
        }
    }

    mutating func finish(
        _ procedure: TableProcedure, into effects: inout ControllerEffects
    ) {
        let id = procedure.table.id
        var transaction = MetadataTransaction()
        if procedure.isDrop {
            for shard in procedure.shards {
                if transaction.changes.count >= settings.deletionsMax {
                    store(transaction, then: .nothing, into: &effects)
                    transaction = MetadataTransaction()
                }
                transaction.changes.append(.delete(key: StoreKey.shard(shard.id)))
                if procedure.table.quorum != nil {
                    transaction.changes.append(.delete(key: StoreKey.owners(shard.id)))
                }
                forgetHistory(of: shard.id, in: &transaction)
            }
            // Delete the table's record last, so that a new controller resumes the rest.
            transaction.changes.append(.delete(key: StoreKey.table(id)))
            tables.update(id) { $0.phase = .finishing }
        } else {
            var table = procedure.table
            table.state = .active
            var active = procedure.shards
            for index in active.indices { active[index].state = .active }
            transaction.put(table)
            for shard in active { transaction.put(shard) }
            tables.update(id) { procedure in
                procedure.table = table
                procedure.shards = active
                procedure.phase = .finishing
            }
        }
        store(transaction, then: .table(id), into: &effects)
    }

    private mutating func keep(_ table: Table, _ own: [Shard]) {
        tables.keep(table)
        for shard in own { shards.set(shard) }
    }

    /// Whether the command was sent to the current leader and is not overdue yet.
    private func isUnderWay(
        _ pending: TableProcedure.Pending, leader: NodeID?, now: Instant
    ) -> Bool {
        pending.command != 0 && pending.sendAgainAt > now && leader == pending.sentTo
    }
}
