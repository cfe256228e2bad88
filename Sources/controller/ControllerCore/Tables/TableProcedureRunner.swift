import KVBase
import ShardCore
import ValueCore

/// Carries out the procedures that create and drop tables.
///
/// A creation stores the table, its shards and any new groups as creating. Each group's leader then logs its
/// shards, the name is claimed (`NameClaims`), and everything is stored as active and published.
///
/// A drop stores and publishes the table as dropping. Each leader then removes its shards, and the name is
/// released. The request is answered (`LingeringTables`) before the records are deleted.
enum TableProcedureRunner {
    static func didStore(_ id: TableID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        guard let procedure = cluster.tables.procedures[id] else { return }
        switch (procedure.isDrop, procedure.phase) {
        case (false, .storing):
            keep(procedure.table, procedure.shards, &cluster)
            GroupBuilder.formed(procedure.newGroups, &cluster, &outbox)
            OwnerNotifier.adopt(procedure.owners, &cluster)
            cluster.tables.update(id) { $0.phase = .commanding }
            cluster.tables.wake(id)
        case (false, .finishing):
            keep(procedure.table, procedure.shards, &cluster)
            for shard in procedure.shards {
                outbox.publish(.shard(shard))
                if let placement = cluster.owners[shard.id]?.placement {
                    outbox.publish(.owners(shard.id, placement))
                }
            }
            outbox.publish(.table(procedure.table))
            for waiter in procedure.waiters { outbox.respond(waiter.request, nil) }
            cluster.tables.end(procedure)
            outbox.emit(
                .decided(
                    "created table \(procedure.table.name) (\(id)) with "
                        + "\(procedure.shards.count) shards"))
        case (true, .storing):
            let wasActive = cluster.tables[id]?.state == .active
            keep(procedure.table, procedure.shards, &cluster)
            for shard in procedure.shards { cluster.owners.drop(shard.id) }
            if wasActive {
                for shard in procedure.shards { outbox.publish(.shardRemoved(shard.id, id)) }
            }
            outbox.publish(.tableRemoved(id))
            cluster.tables.update(id) { $0.phase = .commanding }
            cluster.tables.wake(id)
        case (true, .finishing):
            for shard in procedure.shards {
                cluster.shards.remove(shard.id)
                cluster.owners.remove(shard.id)
                cluster.loads.forget(shard.id)
            }
            cluster.tables.end(procedure)
            outbox.emit(.decided("dropped table \(procedure.table.name) (\(id))"))
        case (_, .commanding), (_, .naming):
            preconditionFailure(
                "internal error: a table change was stored while its shard commands were pending")
        }
        guard !procedure.isDrop, !procedure.dropWaiters.isEmpty else { return }
        if procedure.phase == .storing {
            TableCatalog.abandon(id, &cluster, &outbox)
        } else {
            TableCatalog.beginDrop(
                procedure.table, shards: procedure.shards, procedure.dropWaiters, &cluster, &outbox)
        }
    }

    static func shardOutcome(
        _ table: TableID, _ shard: ShardID, _ outcome: CommandOutcome,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let retryAt = cluster.now + cluster.settings.commandRetryDelay
        var problem: String?
        var isFinal = false
        // Changed in place: there may be thousands of shards.
        cluster.tables.update(table) { procedure in
            // Ignore the outcomes of the creation's commands if a drop has replaced the creation.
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
            // The group may be full despite the earlier check, because it also keeps the bounds of shards that left
            // recently.
            isFinal = !procedure.isDrop && error.code == .tooLarge
        }
        if let problem { outbox.emit(.decided(problem)) }
        if isFinal { TableCatalog.abandon(table, because: outcome.error, &cluster, &outbox) }
        cluster.tables.wake(table)
    }

    /// Sends the table's creation or drop commands that are due, and moves the procedure to its next phase once all are
    /// confirmed.
    static func advance(_ id: TableID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        let now = cluster.now
        guard let procedure = cluster.tables.procedures[id], procedure.phase.isSendingCommands
        else {
            return
        }
        defer { if procedure.isDrop { endLingering(id, &cluster, &outbox) } }
        if procedure.phase == .naming { return advanceNames(procedure, &cluster, &outbox) }
        if procedure.table.quorum != nil {
            return advanceOwners(procedure, &cluster, &outbox)
        }
        if procedure.pending.isEmpty { return beginNaming(procedure, &cluster, &outbox) }
        // This runs after each outcome, when mostly all other commands are under way.
        let commands = procedure.pending
        guard commands.indices.contains(where: { commands[$0].sendAgainAt <= now }) else { return }
        // Both for look-up only.
        var leaders: [GroupID: NodeID] = [:]
        var inFlight: [GroupID: Int] = [:]
        for pending in procedure.pending {
            let group = pending.shard.group
            if leaders[group] == nil {
                let leader = cluster.groups[group]?.leader.node ?? .none
                leaders[group] = cluster.nodes[leader]?.isLive == true ? leader : NodeID.none
            }
            if isInFlight(pending, leader: leaders[group], now: now) {
                inFlight[group, default: 0] += 1
            }
        }
        for (index, pending) in procedure.pending.enumerated() where pending.sendAgainAt <= now {
            let groupID = pending.shard.group
            guard let leader = leaders[groupID], leader != .none,
                inFlight[groupID, default: 0] < cluster.settings.shardCommandsMax
            else { continue }
            inFlight[groupID, default: 0] += 1
            if pending.command != 0 { outbox.forget(pending.command) }
            let sent = outbox.command(
                leader,
                procedure.isDrop
                    ? .dropShard(pending.shard)
                    : .createShard(pending.shard, procedure.table.partitioning),
                .shard(id, pending.shard.id))
            cluster.tables.update(id) { procedure in
                procedure.pending[index].command = sent
                procedure.pending[index].sentTo = leader
                procedure.pending[index].sendAgainAt = now + cluster.settings.commandTimeout
            }
        }
    }

    static func expireWaiters(_ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        let now = cluster.now
        for procedure in cluster.tables.procedures.elements {
            let expired = (procedure.waiters + procedure.dropWaiters).filter { $0.deadline <= now }
            guard !expired.isEmpty else { continue }
            for waiter in expired {
                TableCatalog.refuse(
                    waiter, .unavailable,
                    "table \(procedure.table.name) is still being "
                        + (procedure.isDrop ? "dropped" : "created")
                        + "; the request timed out, but the change \(FrozenText.stillRunningSuffix)",
                    &outbox)
            }
            cluster.tables.update(procedure.table.id) { procedure in
                procedure.waiters.removeAll { $0.deadline <= now }
                procedure.dropWaiters.removeAll { $0.deadline <= now }
            }
        }
    }

    private static func finish(
        _ procedure: TableProcedure, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let id = procedure.table.id
        var transaction = MetadataTransaction()
        if procedure.isDrop {
            for shard in procedure.shards {
                if transaction.changes.count >= cluster.settings.deletionsMax {
                    outbox.store(transaction, then: .nothing)
                    transaction = MetadataTransaction()
                }
                transaction.changes.append(.delete(key: StoreKey.shard(shard.id)))
                if procedure.table.quorum != nil {
                    transaction.changes.append(.delete(key: StoreKey.owners(shard.id)))
                }
                ShardHistories.forget(shard.id, in: &transaction, &cluster)
            }
            // Delete the table's record last, so that a new controller resumes the rest.
            transaction.changes.append(.delete(key: StoreKey.table(id)))
            cluster.tables.update(id) { $0.phase = .finishing }
        } else {
            var table = procedure.table
            table.state = .active
            var active = procedure.shards
            for index in active.indices { active[index].state = .active }
            transaction.put(table)
            for shard in active { transaction.put(shard) }
            cluster.tables.update(id) { procedure in
                procedure.table = table
                procedure.shards = active
                procedure.phase = .finishing
            }
        }
        outbox.store(transaction, then: .table(id))
    }

    private static func keep(_ table: Table, _ own: [Shard], _ cluster: inout ClusterRecords) {
        cluster.tables.applyStored(table)
        for shard in own { cluster.shards.set(shard) }
    }

    /// Whether the command was sent to the current leader and is not overdue yet.
    private static func isInFlight(
        _ pending: TableProcedure.Pending, leader: NodeID?, now: Instant
    ) -> Bool {
        pending.command != 0 && pending.sendAgainAt > now && leader == pending.sentTo
    }

    /// Advances the creation or drop of a quorum table to the naming phase once its shards are done. For a creation,
    /// they must serve reads and writes; for a drop, no replica may have them any more.
    private static func advanceOwners(
        _ procedure: TableProcedure, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let waiting = procedure.pending.filter { pending in
            guard let status = cluster.owners[pending.shard.id] else { return false }
            return procedure.isDrop
                ? status.members.contains { !$0.isSettled }
                : !cluster.isReady(status, procedure.table)
        }
        cluster.tables.update(procedure.table.id) { $0.pending = waiting }
        if waiting.isEmpty { beginNaming(procedure, &cluster, &outbox) }
    }

    /// Starts claiming the table's name in `_keys`, or releasing it for a drop. A new `_keys` claims the names of the
    /// other tables. Call once every group has carried out the commands for the table's shards.
    private static func beginNaming(
        _ procedure: TableProcedure, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let table = procedure.table
        var named: [Table] = []
        if table.name != Table.keyspace {
            if canClaim(cluster), table.database == nil { named = [table] }
        } else if !procedure.isDrop {
            named = cluster.tables.named.filter { $0.database == nil }
        }
        if !procedure.isDrop {
            for table in named where table.state == .creating { outbox.publish(.table(table)) }
        }
        cluster.tables.update(table.id) { procedure in
            procedure.phase = .naming
            procedure.names = named.map {
                TableProcedure.PendingName(name: $0.name, table: $0.id)
            }
        }
        if let procedure = cluster.tables.procedures[table.id] {
            advanceNames(procedure, &cluster, &outbox)
        }
    }

    /// Returns whether a table can reserve its name in `_keys`: `_keys` exists, or its creation has reached the naming
    /// phase. Before that, no reservation is needed, because that phase reserves the names of all existing tables.
    private static func canClaim(_ cluster: ClusterRecords) -> Bool {
        guard let id = cluster.tables.id(named: Table.keyspace) else { return false }
        guard let procedure = cluster.tables.procedures[id] else { return true }
        return procedure.phase == .naming || procedure.phase == .finishing
    }

    /// Sends the claims or releases of table names that are due, and finishes the procedure when none is left.
    private static func advanceNames(
        _ procedure: TableProcedure, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let now = cluster.now
        let id = procedure.table.id
        // Without a keyspace table, there are no names to claim.
        guard !procedure.names.isEmpty, cluster.tables.id(named: Table.keyspace) != nil else {
            return finish(procedure, &cluster, &outbox)
        }
        var inFlight = procedure.names.count { $0.command != 0 && $0.sendAgainAt > now }
        guard inFlight < cluster.settings.shardCommandsMax else { return }
        let homes = NameClaims.homes(cluster)
        for (index, pending) in procedure.names.enumerated() where pending.sendAgainAt <= now {
            guard inFlight < cluster.settings.shardCommandsMax else { return }
            guard let home = homes.first(where: { $0.holds(name: pending.name) }),
                let leader = cluster.serving(home.group)
            else { continue }
            inFlight += 1
            if pending.command != 0 { outbox.forget(pending.command) }
            // Only the group's log knows whether the hash is still there, or already converted.
            let action: RecordUpdate.Action =
                procedure.isDrop
                ? .release(pending.table)
                : .claim(
                    pending.table, into: procedure.takesHash ? procedure.shards[0].id : .none)
            let sent = outbox.command(
                leader, .write(NameClaims.operation(action, on: pending.name, in: home, cluster)),
                .name(id, pending.table))
            cluster.tables.update(id) { procedure in
                procedure.names[index].command = sent
                procedure.names[index].sendAgainAt = now + cluster.settings.commandTimeout
            }
        }
    }

    static func nameOutcome(
        _ id: TableID, _ named: TableID, _ outcome: CommandOutcome, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        let retryAt = cluster.now + cluster.settings.commandRetryDelay
        // A restored `_keys` may be from the other side of a swap.
        let isRepeated =
            cluster.tables.procedures[id]?.operation != OperationID.none
            && cluster.tables.claims.shouldRepeat(named, after: outcome.error)
        var refusal: DatabaseError?
        cluster.tables.update(id) { procedure in
            guard procedure.phase == .naming,
                let index = procedure.names.firstIndex(where: { $0.command == outcome.id })
            else { return }
            guard let error = outcome.error else {
                procedure.names.remove(at: index)
                return
            }
            procedure.names[index].command = 0
            procedure.names[index].sendAgainAt = retryAt
            guard id == named, !procedure.isDrop, !isRepeated else { return }
            switch error.code {
            case .wrongKind, .tableExists, .isTable, .refused, .tableNotFound: refusal = error
            default: break
            }
        }
        if let refusal {
            if let procedure = cluster.tables.procedures[id], procedure.operation != .none {
                // A restore is too costly to discard, so it waits until the name is free or it is cancelled.
                cluster.tables.update(id) { procedure in
                    for index in procedure.names.indices {
                        procedure.names[index].sendAgainAt =
                            cluster.now + cluster.settings.commandTimeout * 5
                    }
                }
                cluster.operations.setNote(
                    "the name \(procedure.table.name) is taken: delete or rename the Redis key of "
                        + "that name, or stop this with: kvctl ops cancel \(procedure.operation)",
                    of: procedure.operation)
            } else {
                TableCatalog.abandon(id, because: refusal, &cluster, &outbox)
            }
        }
        cluster.tables.wake(id)
    }

    /// Responds to the requests that wait for a table's drop, and resumes requests that it has blocked, such as a
    /// creation with the same name. Does nothing until the table's shards and name reservation are gone or unreachable,
    /// or `dropPatience` has passed.
    private static func endLingering(
        _ id: TableID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        guard let procedure = cluster.tables.procedures[id],
            let until = cluster.tables.lingering.settleEnd(
                of: id, cluster.now + cluster.settings.dropPatience)
        else { return }
        let isWaitedFor =
            procedure.phase == .naming
            ? NameClaims.homeShard(of: procedure.table.name, cluster).map {
                !cluster.hasLostMajority($0.group)
            } ?? false
            : procedure.pending.contains { mayBeServed($0.shard, cluster) }
        guard cluster.now >= until || !isWaitedFor else { return }
        for waiter in procedure.dropWaiters { outbox.respond(waiter.request, waiter.refusal) }
        cluster.tables.update(id) { $0.dropWaiters = [] }
        for (waiter, request) in cluster.tables.lingering.remove(id) {
            if request == .confirmMap {
                outbox.respond(waiter.request, nil)
            } else {
                TableCatalog.create(waiter, request, &cluster, &outbox)
            }
        }
    }

    /// Returns whether some replica may still serve a dropped shard whose removal is not confirmed. Nodes that are down
    /// do not count.
    private static func mayBeServed(_ shard: Shard, _ cluster: ClusterRecords) -> Bool {
        guard let group = cluster.groups[shard.group] else { return false }
        if group.record.isRaftGroup { return !cluster.hasLostMajority(shard.group) }
        guard let status = cluster.owners[shard.id],
            status.members.contains(where: { !$0.isSettled })
        else { return false }
        return cluster.now - cluster.activeSince < cluster.settings.takeOverGrace
            || cluster.awaitsLiveReplica(status)
    }
}
