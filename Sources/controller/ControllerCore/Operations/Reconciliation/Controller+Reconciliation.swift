// The operation behind revivals: asks all groups what they hold, carries out what `ReconciliationPlan` makes of that, and
// asks again until nothing is left. One serves all revivals, since a shard that one group lacks may be in another.

import KVBase
import ShardCore

/// Lost with the controller.
struct ReconciliationProgress: Sendable {
    /// A group's shards as they were after so many changes in the map, by its leader of that term.
    fileprivate struct Look: Sendable {
        var group: GroupID
        var changes: UInt64
        var term: Term
        /// The question, or commands, without an outcome.
        var commands: [UInt64]
        /// Nil until it has answered, and once it was told to change them.
        var shards: [ShardHolding]?
        var askAgainAt: Instant
    }

    fileprivate var firstNewTable: TableID
    fileprivate var looks = SortedRecords<GroupID, Look>()
    fileprivate var planAgainAt = Instant.origin
    /// Groups that hold nothing in the way of operations.
    fileprivate var settled: Set<GroupID> = []
    /// Shards of the map that their groups were found to hold since the last recovery.
    fileprivate var sound: Set<ShardID> = []
    /// Tables that the outcome names.
    fileprivate var incomplete: Set<TableID> = []
    /// Tables whose names were claimed again; the claims without an outcome, and when those are given up.
    fileprivate var claimed: Set<TableID> = []
    fileprivate var claims: [UInt64] = []
    fileprivate var claimAgainAt = Instant.origin
}

extension Controller {
    /// Beyond it the outcome names no more tables.
    private static let outcomeBytesMax = 1_000

    /// The operation that will look at the revived group; nil when it is not known yet whether an earlier one will.
    mutating func reconcile(
        behind revival: OperationRecord, now: Instant, into effects: inout ControllerEffects
    ) -> OperationID? {
        if let open = operations.open.first(where: { $0.record.kind == .reconcile }) {
            guard !open.isStoring else { return nil }
            let firstNewTable = TableID(ids.table)
            operations.update(open.record.id) { status in
                status.reconciliation?.firstNewTable = firstNewTable
                status.reconciliation?.settled.remove(revival.group)
                status.reconciliation?.sound = []
                status.reconciliation?.claimed = []
            }
            return open.record.id
        }
        let record = OperationRecord(
            id: operations.takeID(), kind: .reconcile, step: .moving, origin: revival.origin,
            reason: "operation \(revival.id) recovered group \(revival.group) from quorum loss",
            group: .none,
            old: .nowhere, new: .nowhere)
        begin(
            OperationChange(record: record, usesIDs: true), request: nil,
            "reconciles the shards that groups hold with the shard map", now: now, into: &effects)
        return record.id
    }

    /// Whether commands of operations on shards have to wait: they could meet what the group had long ago.
    func awaitsReconciliation(_ group: GroupID) -> Bool {
        operations.open.contains { status in
            switch status.record.kind {
            case .revive: status.record.group == group
            case .reconcile: status.reconciliation?.settled.contains(group) != true
            default: false
            }
        }
    }

    /// The unsafe quorum recovery, or its reconciliation, that may have lost the takeover of a former copy. The source
    /// would then have the only records.
    func recovery(endangering former: FormerShard) -> OperationID? {
        guard operations.quorumRecovery != nil else { return nil }
        let owners = shards.elements.filter {
            $0.table == former.table && $0.range.overlaps(former.range)
        }
        return operations.open.last { status in
            let group = status.record.group
            return switch status.record.kind {
            case .revive: group == former.group || owners.contains { $0.group == group }
            case .reconcile:
                owners.contains { status.reconciliation?.sound.contains($0.id) != true }
            default: false
            }
        }?.record.id
    }

    mutating func pumpReconciliation(
        _ status: OperationStatus, now: Instant, into effects: inout ControllerEffects
    ) {
        var record = status.record
        var progress =
            status.reconciliation ?? ReconciliationProgress(firstNewTable: TableID(ids.table))
        defer { operations.update(record.id) { $0.reconciliation = progress } }
        guard let told = askGroups(&progress, for: record.id, now: now), now >= progress.planAgainAt
        else { return }
        let plan = ReconciliationPlan(self, told, firstNewTable: progress.firstNewTable)
        progress.settled = Set(told.map(\.id)).subtracting(plan.unsettled)
        progress.sound = plan.sound
        let named = record.outcome
        for shard in plan.incomplete where progress.incomplete.insert(shard.table).inserted {
            let name = tables[shard.table]?.name ?? ""
            decide(
                "operation \(record.id): table \(name) may lack records: no group has all of shard \(shard.id)",
                event: .plain(.operationProgress),
                group: shard.group, operation: record.id, shard: shard.id, now: now, into: &effects)
            guard record.outcome.utf8.count < Self.outcomeBytesMax else { continue }
            record.outcome +=
                (record.outcome.isEmpty ? "tables that may lack records: " : ", ") + name
            if record.outcome.utf8.count >= Self.outcomeBytesMax {
                record.outcome += " and maybe more"
            }
        }
        // Once a shard is adopted, nothing tells what it lacked.
        guard record.outcome == named else {
            return save(OperationChange(record: record), now: now, into: &effects)
        }
        if let change = plan.change { return store(change, of: record, now: now, into: &effects) }
        for shard in plan.contested {
            guard let backup = dataBackup[shard.group], nodes[backup.node]?.isLive == true else {
                continue
            }
            _ = outbox.command(
                backup.node, .renewPages(shard.group, shard.table, shard.range), .hold)
        }
        guard plan.commands.isEmpty else {
            for group in told.map(\.id) {
                send(plan.commands[group] ?? [], to: group, &progress, for: record.id, now: now)
            }
            return
        }
        let unclaimed = claimNames(&progress, for: record.id, now: now)
        guard
            let wait = plan.wait
                ?? unclaimed.map({ "the name of table \($0.name) is being reserved" })
        else {
            return finish(
                OperationChange(record: record), as: .done,
                "the groups match the shard map" + (named.isEmpty ? "" : "; \(named)"),
                now: now,
                into: &effects)
        }
        operations.note(wait, of: record.id)
        progress.planAgainAt = now + settings.commandTimeout
    }

    /// The claims of names are writes like others, and may be lost. Returns a table whose claim is not answered yet.
    private mutating func claimNames(
        _ progress: inout ReconciliationProgress, for id: OperationID, now: Instant
    ) -> Table? {
        guard let names = tables.id(named: Table.ofNames), tables.isActive(names) else {
            return nil
        }
        let left = tables.named.filter { table in
            table.database == nil && table.id < progress.firstNewTable && tables.isActive(table.id)
                && !progress.claimed.contains(table.id)
        }
        guard now >= progress.claimAgainAt else { return left.first }
        for command in progress.claims { outbox.forget(command) }
        progress.claims = claimAgain(left.prefix(settings.shardCommandsMax)) { .reclaimed(id, $0) }
        progress.claimAgainAt = now + settings.commandTimeout
        return left.first
    }

    mutating func claimOutcome(
        _ id: OperationID, _ table: TableID, _ outcome: CommandOutcome, now: Instant,
        into effects: inout ControllerEffects
    ) {
        if level >= .hashConversion, tables.claims.shouldRepeat(table, after: outcome.error) {
            return
        }
        if let error = outcome.error {
            guard [.wrongKind, .tableExists, .isTable].contains(error.code) else { return }
            decide(
                "operation \(id): a recovered Redis key has the same name as table "
                    + "\(tables[table]?.name ?? "\(table)"); the key is hidden until the table is "
                    + "dropped", event: .plain(.operationProgress),
                operation: id, now: now, into: &effects)
        }
        operations.update(id) { status in
            status.reconciliation?.claimed.insert(table)
            status.reconciliation?.claims.removeAll { $0 == outcome.id }
            guard status.reconciliation?.claims.isEmpty == true else { return }
            status.reconciliation?.claimAgainAt = now
            status.reconciliation?.planAgainAt = now
        }
    }

    /// What the groups hold that serve; nil while one has yet to tell.
    private mutating func askGroups(
        _ progress: inout ReconciliationProgress, for id: OperationID, now: Instant
    ) -> [(id: GroupID, shards: [ShardHolding])]? {
        var looks = SortedRecords<GroupID, ReconciliationProgress.Look>()
        for status in groups.elements where status.record.isLed {
            let group = status.record.id
            guard let leader = serving(group) else { continue }
            let (changes, term) = (shards.changes(in: group), status.leader.term)
            if let look = progress.looks[group], look.term == term,
                look.shards == nil ? now < look.askAgainAt : look.changes == changes
            {
                progress.looks.remove(group)
                looks.set(look, for: group)
                continue
            }
            let sent = outbox.command(leader, .tellShards(group), .reconciled(id, group))
            looks.set(
                ReconciliationProgress.Look(
                    group: group, changes: changes, term: term, commands: [sent],
                    askAgainAt: now + settings.commandTimeout), for: group)
        }
        for command in progress.looks.elements.flatMap(\.commands) { outbox.forget(command) }
        progress.looks = looks
        let told = looks.elements.compactMap { look in look.shards.map { (look.group, $0) } }
        return told.count == looks.count ? told : nil
    }

    private mutating func send(
        _ actions: [NodeCommand.Action], to group: GroupID,
        _ progress: inout ReconciliationProgress, for id: OperationID, now: Instant
    ) {
        guard !actions.isEmpty, let leader = serving(group) else { return }
        let sent = actions.prefix(settings.shardCommandsMax).map {
            outbox.command(leader, $0, .reconciled(id, group))
        }
        let again = now + settings.commandTimeout
        progress.looks.update(group) { look in
            (look.commands, look.shards, look.askAgainAt) = (sent, nil, again)
        }
    }

    mutating func reconciliationOutcome(
        _ id: OperationID, _ group: GroupID, _ outcome: CommandOutcome, now: Instant
    ) {
        let pause = outcome.error == nil ? .zero : settings.commandRetryDelay * 4
        operations.update(id) { status in
            status.reconciliation?.looks.update(group) { look in
                guard look.commands.contains(outcome.id) else { return }
                look.commands.removeAll { $0 == outcome.id }
                look.shards = outcome.shards
                if look.commands.isEmpty { look.askAgainAt = now + pause }
            }
            status.note = outcome.error.map { "group \(group): \($0.message)" } ?? status.note
        }
        operations.wake(id)
    }

    private mutating func store(
        _ change: ReconciliationPlan.Change, of record: OperationRecord, now: Instant,
        into effects: inout ControllerEffects
    ) {
        switch change {
        case .end(let id, var shard):
            guard let other = operations[id], !other.isStoring else { return }
            // Above what any command of it can make, however late that comes.
            shard.epoch = shard.epoch.next().next().next()
            finish(
                OperationChange(record: other.record, shards: [shard]), as: .failed,
                "quorum recovery left shard \(shard.id) out of date; operation \(record.id) is "
                    + "reconciling it", now: now, into: &effects)
        case .place(let shard, let pieces, let epoch):
            var change = OperationChange(record: record, usesIDs: true)
            for piece in pieces {
                var part = shard
                if piece.range.start != shard.range.start {
                    part.id = IDAllocators.take(&ids.shard)
                }
                (part.range, part.group, part.epoch) = (piece.range, piece.group, epoch)
                change.shards.append(part)
                decide(
                    "operation \(record.id): recovery assigned the keys from "
                        + "'\(keyText(part.range.start, of: part.table))' onward to shard \(part.id) "
                        + "in group \(part.group), which has their newest records",
                    event: .plain(.operationProgress),
                    group: part.group, operation: record.id, shard: part.id, now: now,
                    into: &effects)
            }
            save(change, now: now, into: &effects)
        }
    }
}
