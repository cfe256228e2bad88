// Names of tables, which plain keys and inline hashes have too.
//
// A name is that of a table or of a value, never of both: the group that holds its record in the table of names is
// the judge. So a table claims its name there before it appears, and gives it back when it is gone. The table of names
// itself appears when the names of all others are claimed; until then no value has one.

import KVBase
import ShardCore
import ValueCore

extension Controller {
    /// Whether the map shows tables being created, so that a name claim can be resolved.
    var showsNewTables: Bool { formatVersion >= .loggedUpdates }

    // MARK: Claims

    /// Call once every group has carried out the commands for the table's shards.
    mutating func beginNaming(
        _ procedure: TableProcedure, now: Instant, into effects: inout ControllerEffects
    ) {
        let table = procedure.table
        var named: [Table] = []
        if table.name != Table.keyspace {
            if canClaim, table.database == nil { named = [table] }
        } else if !procedure.isDrop {
            named = tables.named.filter { $0.database == nil }
        }
        if !procedure.isDrop {
            for table in named where table.state == .creating { outbox.publish(.table(table)) }
        }
        tables.update(table.id) { procedure in
            procedure.phase = .naming
            procedure.names = named.map {
                TableProcedure.PendingName(name: $0.name, table: $0.id)
            }
        }
        if let procedure = tables.procedures[table.id] {
            advanceNames(procedure, now: now, into: &effects)
        }
    }

    /// Whether the keyspace table exists, or is claiming the names of other tables now. At an
    /// earlier stage, it will find every existing table by itself.
    private var canClaim: Bool {
        guard let id = tables.id(named: Table.keyspace) else { return false }
        guard let procedure = tables.procedures[id] else { return true }
        return procedure.phase == .naming || procedure.phase == .finishing
    }

    /// Sends the name commands that are due, and finishes the procedure when none is left.
    mutating func advanceNames(
        _ procedure: TableProcedure, now: Instant, into effects: inout ControllerEffects
    ) {
        let id = procedure.table.id
        // Without a keyspace table, there are no names to claim.
        guard !procedure.names.isEmpty, tables.id(named: Table.keyspace) != nil else {
            return finish(procedure, into: &effects)
        }
        var underWay = procedure.names.count { $0.command != 0 && $0.sendAgainAt > now }
        guard underWay < settings.shardCommandsMax else { return }
        let homes = homes
        for (index, pending) in procedure.names.enumerated() where pending.sendAgainAt <= now {
            guard underWay < settings.shardCommandsMax else { return }
            guard let home = homes.first(where: { $0.holds(pending.name) }),
                let leader = serving(home.group)
            else { continue }
            underWay += 1
            if pending.command != 0 { outbox.forget(pending.command) }
            // Only the group's log knows whether the hash is still there, or already converted.
            let action: RecordUpdate.Action =
                procedure.isDrop
                ? .release(pending.table)
                : .claim(
                    pending.table, into: procedure.takesHash ? procedure.shards[0].id : .none)
            let sent = outbox.command(
                leader, .write(operation(action, on: pending.name, in: home)),
                .name(id, pending.table))
            tables.update(id) { procedure in
                procedure.names[index].command = sent
                procedure.names[index].sendAgainAt = now + settings.commandTimeout
            }
        }
    }

    /// Returns the commands that claim the names of existing tables again, for those whose group in `_keys` is serving.
    func nameClaims(for named: [Table]) -> [NameClaim] {
        let homes = homes
        return named.compactMap { table in
            guard let home = homes.first(where: { $0.holds(table.name) }),
                let leader = serving(home.group)
            else { return nil }
            let claim = operation(.claim(table.id, into: .none), on: table.name, in: home)
            return NameClaim(table: table.id, leader: leader, command: .write(claim))
        }
    }

    /// The shards that hold the name records. Scans all shards.
    private var homes: [Shard] {
        guard let table = tables.id(named: Table.keyspace) else { return [] }
        return shards.elements.filter { $0.table == table }
    }

    func home(of name: String) -> Shard? { homes.first { $0.holds(name) } }

    /// Stops claiming the name of a dropped table. A new table of that name may claim it before the
    /// keyspace table exists, and would block this claim forever.
    mutating func claimNoMore(_ table: TableID) {
        guard let names = tables.id(named: Table.keyspace) else { return }
        tables.update(names) { $0.names.removeAll { $0.table == table } }
    }

    private func operation(
        _ action: RecordUpdate.Action, on name: String, in home: Shard
    ) -> Bytes {
        var update = ByteWriter()
        var stale = TableID.none
        if case .claim(let table, _) = action { stale = tables.claims.holder(ofNameOf: table) }
        RecordUpdate(action, gone: stale).encode(into: &update)
        var flags: OperationFlags = []
        if case .claim(_, into: let shard) = action, shard != .none,
            formatVersion >= .hashConversion
        {
            flags = .keepsSequencer
        }
        var writer = ByteWriter()
        Bytes(name.utf8).withUnsafeBytes { key in
            update.bytes.withUnsafeBytes {
                writer.writeOperation(
                    group: home.group, shard: home.id, epoch: home.epoch, code: .updateName,
                    flags: flags, key: key, value: $0)
            }
        }
        return writer.take()
    }

    mutating func nameOutcome(
        _ id: TableID, _ named: TableID, _ outcome: CommandOutcome, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let retryAt = now + settings.commandRetryDelay
        // A restored `_keys` may be from the other side of a swap.
        let isRepeated =
            formatVersion >= .hashConversion && tables.procedures[id]?.operation != OperationID.none
            && tables.claims.shouldRepeat(named, after: outcome.error)
        var refusal: DatabaseError?
        tables.update(id) { procedure in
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
            if let procedure = tables.procedures[id], procedure.operation != .none {
                // Its records took their time: the name may become free, or the restore is cancelled.
                tables.update(id) { procedure in
                    for index in procedure.names.indices {
                        procedure.names[index].sendAgainAt = now + settings.commandTimeout * 5
                    }
                }
                operations.setNote(
                    "the name \(procedure.table.name) is taken: delete or rename the Redis key of "
                        + "that name, or stop this with: kvctl ops cancel \(procedure.operation)",
                    of: procedure.operation)
            } else {
                abandon(id, because: refusal, into: &effects)
            }
        }
        tables.wake(id)
    }

    // MARK: Inline hashes

    /// Promotes an inline hash to a table in the same group, so the records transfer atomically.
    mutating func grow(
        _ waiter: TableProcedure.Waiter, _ name: String, into effects: inout ControllerEffects
    ) {
        if let id = tables.id(named: name) { return join(waiter, id) }
        guard TableRules.isValid(name) else {
            return refuse(
                waiter, .refused,
                "the key is not a valid table name, so the hash cannot be converted to a table")
        }
        guard tables.total < settings.tablesMax / 2 else {
            return refuse(
                waiter, .tooLarge,
                "hashes are converted to tables only while there are fewer than "
                    + "\(settings.tablesMax / 2) tables; drop one first")
        }
        guard let id = tables.id(named: Table.keyspace), tables.isActive(id),
            let names = tables[id], let home = home(of: name)
        else { return refuse(waiter, .tableNotFound, "there is no hash named \(name)") }
        var table = names
        table.id = IDAllocators.take(&ids.table)
        table.name = name
        table.state = .creating
        table.isConvertedHash = formatVersion >= .hashConversion
        begin(table, on: [home.group], takesHash: true, waiter, into: &effects)
    }

    /// Responds once the table exists.
    mutating func join(_ waiter: TableProcedure.Waiter, _ id: TableID) {
        if tables.isHidden(id) {
            refuse(waiter, .refused, "a table of this name is being restored; see: kvctl ops list")
        } else if tables.procedures[id] == nil {
            outbox.respond(waiter.request, nil)
        } else {
            tables.update(id) { $0.waiters.append(waiter) }
        }
    }
}

extension Shard {
    /// Whether this shard of the keyspace table contains the name.
    fileprivate func holds(_ name: String) -> Bool { range.contains(Bytes(name.utf8)) }
}
