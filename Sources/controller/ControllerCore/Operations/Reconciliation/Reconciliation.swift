import KVBase
import ShardCore
import ValueCore

/// Makes the groups and the cluster map agree on the shards after an unsafe quorum recovery (docs/internals/repair.md).
/// One operation serves all recoveries, because a shard that one group lacks may be in another.
///
/// The only stored step is `moving`. It repeats a round until nothing is left to do: `listShards` in all groups, make a
/// `ReconciliationPlan`, `reportLosses`, `changeMap`, `repairGroups`, and finally `claimNames`.
struct Reconciliation: OperationMachine {
    /// The shards that a group's leader reported. The list is valid until the term or the group's shards in the map change.
    private struct Listing: Sendable {
        var group: GroupID
        var changes: UInt64
        var term: Term
        /// The number of commands sent to the group whose outcomes have not arrived.
        var awaited = 1
        /// The reported shards. This is nil until the group has responded, and again once it was
        /// sent commands that change them.
        var shards: [ShardInventory]?
        var askAgainAt: Instant
    }

    /// Once the operation's outcome text has this size, no more losses are added to it.
    private static let outcomeBytesMax = 1_000

    /// Tables from this ID on were created after the last recovery. It is nil until the first round.
    private var firstNewTable: TableID?
    private var listings = SortedRecords<GroupID, Listing>()
    private var planAgainAt = Instant.origin
    /// The groups that hold no outdated shard that could disturb other operations.
    private(set) var settled: Set<GroupID> = []
    /// The shards that were found in the group to which the cluster map assigns them, at the map's epoch or a later
    /// one, since the last recovery.
    private(set) var sound: Set<ShardID> = []
    /// The descriptions of the losses that were already logged.
    private var losses: Set<String> = []
    /// The tables whose names have been reserved in `_keys` again since the last recovery.
    private var claimed: Set<TableID> = []
    private var awaitedClaims: [TableID] = []
    private var claimAgainAt = Instant.origin

    /// Returns the ID of the reconciliation that will check the group of `recovery`, and the action that starts or
    /// extends that reconciliation. Returns nil while a running reconciliation's record is being stored, because it may
    /// be ending.
    static func follow(_ recovery: OperationRecord, among operations: Operations)
        -> (OperationID, OperationAction)?
    {
        if let open = operations.open.first(where: { $0.record.kind == .reconcile }) {
            let id = open.record.id
            return open.isStoring ? nil : (id, .extendReconciliation(id, to: recovery.group))
        }
        let record = OperationRecord(
            kind: .reconcile, step: .moving, origin: recovery.origin,
            reason: "operation \(recovery.id) recovered group \(recovery.group) from quorum loss")
        let new = NewOperation(
            change: OperationChange(record: record),
            description: "reconciles the shards that groups hold with the shard map")
        return (OperationID(operations.next), .begin(new))
    }

    /// Includes another recovered group in the reconciliation, and discards the results that its recovery may have
    /// invalidated. `nextTable` is the next unused table ID.
    mutating func extend(to group: GroupID, nextTable: TableID) {
        if firstNewTable != nil { firstNewTable = nextTable }
        settled.remove(group)
        (sound, claimed) = ([], [])
    }

    // MARK: One round

    mutating func advance(
        _ operation: OperationSnapshot, in cluster: some ReconciliationCluster, now: Instant
    ) -> [OperationAction] {
        let firstNewTable = self.firstNewTable ?? TableID(cluster.ids.table)
        self.firstNewTable = firstNewTable
        var actions = listShards(in: cluster, now: now)
        let held = listings.elements.compactMap { listing in
            listing.shards.map { (id: listing.group, shards: $0) }
        }
        guard held.count == listings.count, now >= planAgainAt else { return actions }
        let plan = ReconciliationPlan(cluster, held, firstNewTable: firstNewTable)
        settled = Set(held.map(\.id)).subtracting(plan.unsettled)
        sound = plan.sound
        var record = operation.record
        actions += reportLosses(of: plan, in: &record, tables: cluster.tables)
        // The losses are stored first, because nothing shows them once a shard is adopted.
        guard record.outcome == operation.record.outcome else {
            return actions + [.store(OperationChange(record: record))]
        }
        if let change = plan.change { return actions + changeMap(change, record, in: cluster) }
        for shard in plan.contested {
            guard let node = cluster.backupUploader(of: shard.group) else { continue }
            actions.append(
                .command(.renewPages(shard.group, shard.table, shard.range), to: node, .hold))
        }
        guard plan.commands.isEmpty else {
            return actions + repairGroups(held.map(\.id), plan, in: cluster, now: now)
        }
        let unclaimed = unclaimedTables(in: cluster.tables, before: firstNewTable)
        actions += claimNames(of: unclaimed, in: cluster, now: now)
        let claim = unclaimed?.first.map { "the name of table \($0.name) is being reserved" }
        guard let wait = plan.wait ?? claim else {
            let lost = record.outcome.isEmpty ? "" : "; \(record.outcome)"
            return actions + [.end(record, as: .done, "the groups match the shard map" + lost)]
        }
        planAgainAt = now + cluster.settings.commandTimeout
        return actions + [.note(wait)]
    }

    /// Asks each serving group for its shards, unless its listing is still valid or awaited.
    private mutating func listShards(in cluster: some ReconciliationCluster, now: Instant)
        -> [OperationAction]
    {
        var current = SortedRecords<GroupID, Listing>()
        var requests: [OperationAction] = []
        for status in cluster.groups.elements where status.record.isRaftGroup {
            let group = status.record.id
            guard let leader = cluster.serving(group) else { continue }
            let (changes, term) = (cluster.shards.changes(in: group), status.leader.term)
            if let listing = listings[group], listing.term == term,
                listing.shards == nil ? now < listing.askAgainAt : listing.changes == changes
            {
                listings.remove(group)
                current.set(listing, for: group)
                continue
            }
            requests.append(.request(.listShards(group), to: leader, about: .group(group)))
            current.set(
                Listing(
                    group: group, changes: changes, term: term,
                    askAgainAt: now + cluster.settings.commandTimeout), for: group)
        }
        defer { listings = current }
        return listings.elements.map { .forgetCommands(about: .group($0.group)) } + requests
    }

    /// Logs each range that restarts empty and each other table that may lack records, once, and adds them to the
    /// record's outcome.
    private mutating func reportLosses(
        of plan: ReconciliationPlan, in record: inout OperationRecord, tables: Tables
    ) -> [OperationAction] {
        var actions: [OperationAction] = []
        for shard in plan.incomplete {
            let gaps = plan.empty.filter { $0.id == shard.id }
            var fates = gaps.map { "restarts empty " + Self.describeKeys(of: $0, tables) }
            if gaps.map(\.range) != [shard.range] { fates.append("may lack records") }
            for fate in fates {
                let loss = "table \(tables[shard.table]?.name ?? "") \(fate)"
                guard losses.insert(loss).inserted else { continue }
                actions.append(
                    .log(
                        "operation \(record.id): \(loss): no group has all of shard \(shard.id)",
                        .plain(.operationProgress), group: shard.group, shard: shard.id))
                guard record.outcome.utf8.count < Self.outcomeBytesMax else { continue }
                record.outcome += (record.outcome.isEmpty ? "" : "; ") + loss
                if record.outcome.utf8.count >= Self.outcomeBytesMax {
                    record.outcome += "; the events may list more"
                }
            }
        }
        return actions
    }

    private static func describeKeys(of shard: Shard, _ tables: Tables) -> String {
        func quote(_ key: Bytes) -> String { "'\(tables.keyText(key, of: shard.table))'" }
        let start = shard.range.start.isEmpty ? "the first key" : quote(shard.range.start)
        return "from \(start) " + (shard.range.end.map { "up to \(quote($0))" } ?? "to the last")
    }

    private func changeMap(
        _ change: ReconciliationPlan.Change, _ record: OperationRecord,
        in cluster: some ReconciliationCluster
    ) -> [OperationAction] {
        switch change {
        case .end(let id, var shard):
            guard let other = cluster.operations[id], !other.isStoring else { return [] }
            // No command of that operation can reach this epoch, however late it arrives.
            shard.epoch = shard.epoch.next().next().next()
            let outcome =
                "quorum recovery left shard \(shard.id) out of date; operation \(record.id) is "
                + "reconciling it"
            let change = OperationChange(record: other.record, shards: [shard])
            return [.finish(change, as: .failed, outcome: outcome)]
        case .place(let shard, let pieces, let epoch):
            var change = OperationChange(record: record, usesIDs: true)
            var ids = cluster.ids
            var actions: [OperationAction] = []
            for piece in pieces {
                var part = shard
                if piece.range.start != shard.range.start {
                    part.id = IDAllocators.take(&ids.shard)
                }
                (part.range, part.group, part.epoch) = (piece.range, piece.group, epoch)
                change.shards.append(part)
                let text =
                    "operation \(record.id): recovery assigned the keys from "
                    + "'\(cluster.keyText(part.range.start, of: part.table))' onward to shard \(part.id) "
                    + "in group \(part.group), which has their newest records"
                actions.append(
                    .log(text, .plain(.operationProgress), group: part.group, shard: part.id))
            }
            return actions + [.allocate(ids), .store(change)]
        }
    }

    /// Sends the plan's commands. A group is asked for its shards again once all of its commands have an outcome.
    private mutating func repairGroups(
        _ groups: [GroupID], _ plan: ReconciliationPlan, in cluster: some ReconciliationCluster,
        now: Instant
    ) -> [OperationAction] {
        let settings = cluster.settings
        var actions: [OperationAction] = []
        for group in groups {
            guard let commands = plan.commands[group], !commands.isEmpty,
                let leader = cluster.serving(group)
            else { continue }
            let batch = commands.prefix(settings.shardCommandsMax)
            actions += batch.map { .request($0, to: leader, about: .group(group)) }
            listings.update(group) {
                ($0.awaited, $0.shards) = (batch.count, nil)
                $0.askAgainAt = now + settings.commandTimeout
            }
        }
        return actions
    }

    /// Returns the tables whose names must be reserved in `_keys` again. Returns nil unless the `_keys` table is
    /// active, because no name has a reservation then.
    private func unclaimedTables(in tables: Tables, before firstNewTable: TableID) -> [Table]? {
        guard let keys = tables.id(named: Table.keyspace), tables.isActive(keys) else { return nil }
        return tables.named.filter {
            $0.database == nil && $0.id < firstNewTable && tables.isActive($0.id)
                && !claimed.contains($0.id)
        }
    }

    /// Writes the tables' names to `_keys` again, because the recovery may have lost those writes like any others.
    private mutating func claimNames(
        of tables: [Table]?, in cluster: some ReconciliationCluster, now: Instant
    ) -> [OperationAction] {
        guard let tables, now >= claimAgainAt else { return [] }
        let expired = awaitedClaims.map { OperationAction.forgetCommands(about: .name($0)) }
        let claims = cluster.nameClaims(
            for: Array(tables.prefix(cluster.settings.shardCommandsMax)))
        awaitedClaims = claims.map(\.table)
        claimAgainAt = now + cluster.settings.commandTimeout
        return expired + claims.map(\.request)
    }

    // MARK: Outcomes of commands

    mutating func commandEnded(
        _ outcome: CommandOutcome, about subject: PendingCommands.Subject,
        _ operation: OperationSnapshot, in cluster: some ReconciliationCluster, now: Instant
    ) -> [OperationAction] {
        switch subject {
        case .group(let group):
            let delay = outcome.error == nil ? .zero : cluster.settings.commandRetryDelay * 4
            listings.update(group) { listing in
                listing.awaited -= 1
                listing.shards = outcome.shards
                if listing.awaited == 0 { listing.askAgainAt = now + delay }
            }
            guard let error = outcome.error else { return [.wake] }
            return [.note("group \(group): \(error.message)"), .wake]
        case .name(let table):
            return claimEnded(of: table, outcome.error, operation.record.id, in: cluster, now: now)
        case .shard, .epoch: return []
        }
    }

    private mutating func claimEnded(
        of table: TableID, _ error: DatabaseError?, _ id: OperationID,
        in cluster: some ReconciliationCluster, now: Instant
    ) -> [OperationAction] {
        var actions: [OperationAction] = [.expectClaim(of: error?.table, underNameOf: table)]
        // Another table still reserves the name. The next attempt replaces that reservation.
        if error?.table != nil { return actions }
        if let error {
            guard [.wrongKind, .tableExists, .isTable].contains(error.code) else { return actions }
            let text =
                "operation \(id): a recovered Redis key has the same name as table "
                + "\(cluster.tables[table]?.name ?? "\(table)"); the key is hidden until the table is "
                + "dropped"
            actions.append(.log(text, .plain(.operationProgress)))
        }
        claimed.insert(table)
        awaitedClaims.removeAll { $0 == table }
        if awaitedClaims.isEmpty { (claimAgainAt, planAgainAt) = (now, now) }
        return actions
    }

    // MARK: Cancellation

    func obstacleToCancel(_ operation: OperationSnapshot, in cluster: some ReconciliationCluster)
        -> DatabaseError?
    {
        let id = operation.record.id
        return DatabaseError(
            .refused,
            "shards are unavailable until operation \(id) is done; for its progress: "
                + "kvctl ops show \(id)")
    }

    func cancel(
        _ operation: OperationSnapshot, in cluster: some ReconciliationCluster, now: Instant
    ) -> [OperationAction] {
        []
    }
}

// MARK: What other operations wait for

extension Operations {
    /// Whether commands about the group's shards must wait, because the group may hold outdated shards after an unsafe
    /// quorum recovery.
    func awaitsReconciliation(_ group: GroupID) -> Bool {
        open.contains { status in
            switch status.record.kind {
            case .revive: status.record.group == group
            case .reconcile: (status.machine as? Reconciliation)?.settled.contains(group) != true
            default: false
            }
        }
    }

    /// Returns the running quorum recovery or reconciliation that may have lost the handover that left `former` behind,
    /// or nil. In that case the source group's copy would hold the only records.
    func recovery(endangering former: FormerShard, in shards: Shards) -> OperationID? {
        guard quorumRecovery != nil else { return nil }
        let owners = shards.elements.filter {
            $0.table == former.table && $0.range.overlaps(former.range)
        }
        return open.last { status in
            let group = status.record.group
            return switch status.record.kind {
            case .revive: group == former.group || owners.contains { $0.group == group }
            case .reconcile:
                owners.contains {
                    (status.machine as? Reconciliation)?.sound.contains($0.id) != true
                }
            default: false
            }
        }?.record.id
    }
}
