// Recovers shard ownership from the groups' own states, and fills the gaps between them.

import ControllerCore
import KVBase
import ShardCore

extension MetadataRecovery {
    // MARK: Tables

    mutating func findTables() {
        let claims = chooseClaims()
        ids.shard = nextShard()
        tables = olderTables
        for table in (isMapNewer ? newestMap?.tables : nil) ?? []
        where !omittedTables.contains(table.id) {
            // The nodes may have missed a swap that the backup has.
            guard table.renamedAt >= tables[table.id]?.renamedAt ?? 0 else { continue }
            tables.set(table, for: table.id)
        }
        var owned = SortedRecords<TableID, [Claim]>()
        for claim in claims { owned.add(claim, to: claim.inventory.shard.table) }
        var stored = SortedRecords<TableID, [Shard]>()
        for shard in base.shards { stored.add(shard, to: shard.table) }
        for own in owned.elements {
            guard let first = own.first, tables[first.inventory.shard.table] == nil else {
                continue
            }
            nameTable(first)
        }
        for table in tables.elements {
            let isRestoring =
                table.state == .restoring
                || owned[table.id]?.contains { $0.inventory.isRestoring } == true
            if isRestoring { giveUpRestore(of: table) }
        }
        for table in tables.elements {
            settle(table, owned[table.id] ?? [], stored[table.id] ?? [])
        }
        // Of two tables with one name, the older one is renamed.
        for table in tables.elements where table.state != .dropping {
            guard
                tables.elements.contains(where: {
                    $0.id > table.id && $0.name == table.name && $0.state != .dropping
                })
            else { continue }
            let name = "\(table.name).\(table.id)"
            observe(
                "changed",
                "table \(table.id) was renamed to \(name): a newer table is called \(table.name)")
            tables.update(table.id) { $0.name = name }
        }
        for shard in shards.elements {
            guard let replicas = tables[shard.table]?.replicas else { continue }
            groups.update(shard.group) { $0.wanted = max($0.wanted, replicas) }
        }
    }

    /// Marks a table that was still being restored from a data backup as dropping, and reports that, so that a partial
    /// table is not mistaken for a complete one.
    private mutating func giveUpRestore(of table: Table) {
        observe(
            "changed",
            "table \(table.name) was being restored from a data backup, and is dropped: restore "
                + "it again")
        tables.update(table.id) { $0.state = .dropping }
    }

    /// Adds the table of a shard that a group reports (`claim`), when neither the saved metadata nor the newest cluster
    /// map has that table. Its description comes from an older map on some node, or else it is named `recovered-ID`.
    private mutating func nameTable(_ claim: Claim) {
        let id = claim.inventory.shard.table
        for inventory in inventories.sorted(by: { $0.mapRevision > $1.mapRevision }) {
            if let table = inventory.tables.first(where: { $0.id == id }) {
                return tables.set(table, for: id)
            }
        }
        let name = "recovered-\(id)"
        observe(
            "incomplete",
            "table \(id) has shards but no known name, so it was named \(name); it may have been "
                + "dropped while some of its nodes were offline: inspect it, and drop it if so"
        )
        let group = groups[claim.group]
        tables.set(
            Table(
                id: id, name: name, partitioning: claim.inventory.partitioning,
                engine: group?.group.engine ?? .lsm, replicas: group?.wanted ?? 3,
                state: .active), for: id)
    }

    /// Rebuilds the table's shards from `claims`, the shards that its groups report. Keys that no group holds are
    /// covered by the shards in the saved metadata (`stored`) or by placeholders. Removes the table if no group holds
    /// any of it and the reports show that it was dropped or never created.
    private mutating func settle(_ table: Table, _ claims: [Claim], _ stored: [Shard]) {
        let own = withoutOverlaps(claims, of: table)
        if table.state == .dropping {
            if own.isEmpty { tables.remove(table.id) }
            return adopt(own, as: .dropping)
        }
        if own.isEmpty {
            let unsure = stored.filter { known[$0.group]?.isConfirmed != true }
            guard table.state == .active, !unsure.isEmpty else {
                observe(
                    "changed",
                    "table \(table.name): no group holds any of its shards, so it "
                        + (table.state == .creating ? "was never created" : "was dropped"))
                tables.remove(table.id)
                return
            }
        }
        let missing = KeyRange.all.without(own.map(\.shard.range))
        if table.state == .creating {
            // As the newest map has it, the name may not be the table's yet, but that of an inline
            // hash.
            let isBeingCreated =
                isMapNewer && newestMap?.tables.contains { $0.id == table.id } == true
            guard missing.isEmpty, !isBeingCreated else {
                // The controller goes on with the creation.
                adopt(own, as: .creating)
                for shard in stored where missing.contains(where: { $0.overlaps(shard.range) }) {
                    if shards[shard.id] == nil { shards.set(shard, for: shard.id) }
                }
                return
            }
            tables.update(table.id) { $0.state = .active }
        }
        if isGone(table.id) {
            observe(
                "changed",
                "table \(table.name) is kept although the newest shard map omits it; it may have "
                    + "been dropped while some of its nodes were offline: if so, drop it again")
        }
        adopt(own, as: .active)
        for hole in missing { fill(hole, table, stored) }
    }

    /// Whether the newest cluster map is at least as recent as the saved metadata and lacks the table, so that it was
    /// probably dropped. Groups that missed the drop may report conflicting shards of it, which must not block the
    /// recovery.
    private func isGone(_ table: TableID) -> Bool {
        isMapNewer && newestMap?.tables.contains { $0.id == table } == false
    }

    private mutating func adopt(_ claims: [Claim], as state: Shard.State) {
        for claim in claims {
            var shard = claim.shard
            shard.state = state
            if let stored = olderShards[shard.id], stored.group != shard.group {
                observe(
                    "changed",
                    "shard \(shard.id) is in group \(shard.group) with epoch \(shard.epoch), not in "
                        + "group \(stored.group)")
            }
            shards.set(shard, for: shard.id)
        }
    }

    /// Covers `hole`, a key range that no group holds, with placeholder shards, and reports it as a finding. It reuses
    /// the saved metadata's shards (`stored`) if possible. Requests for these keys fail.
    private mutating func fill(_ hole: KeyRange, _ table: Table, _ stored: [Shard]) {
        let start = KeyText.bound(hole.start, of: table.partitioning)
        let end = hole.end.map { KeyText.bound($0, of: table.partitioning) }
        observe(
            "incomplete",
            "no group holds the keys from '\(start)' to \(end.map { "'\($0)'" } ?? "the end") of table "
                + "\(table.name)"
                + (isGone(table.id)
                    ? "; the newest shard map has no such table, so it may have been dropped"
                    : ""))
        var rest = hole
        let candidates = stored.filter { shards[$0.id] == nil && $0.range.overlaps(hole) }
            .sorted { compareBytes($0.range.start, $1.range.start) < 0 }
        for var shard in candidates where compareBytes(shard.range.start, rest.start) <= 0 {
            shard.range.start = rest.start
            let isLast =
                shard.range.end.map { end in rest.end.map { compareBytes(end, $0) >= 0 } ?? false }
                ?? true
            if isLast { shard.range.end = rest.end }
            guard !shard.range.isEmpty, groups[shard.group] != nil else { continue }
            shard.state = .active
            shards.set(shard, for: shard.id)
            guard let end = shard.range.end, !isLast else { return }
            rest.start = end
        }
        let suitable = groups.elements.filter { $0.group.isRaftGroup == (table.quorum == nil) }
        guard
            let group = suitable.first(where: { $0.group.engine == table.engine }) ?? suitable.first
        else { return }
        let id: ShardID = IDAllocators.take(&ids.shard)
        shards.set(
            Shard(
                id: id, table: table.id, range: rest, group: group.group.id, epoch: Epoch(1),
                state: .active), for: id)
    }

    // MARK: Claims

    /// Chooses each shard's owner among the groups that report holding it, and returns those reports in order of shard
    /// ID.
    private mutating func chooseClaims() -> [Claim] {
        var claims = SortedRecords<ShardID, [Claim]>()
        for group in known.elements {
            for inventory in group.authority?.shards ?? [] {
                let claim = Claim(
                    group: group.id, isConfirmed: group.isConfirmed, inventory: inventory)
                claims.add(claim, to: inventory.shard.id)
            }
        }
        // If the group's own report is missing or may be old, the saved metadata's claim counts too.
        for shard in base.shards where known[shard.group]?.isConfirmed == false {
            guard let table = olderTables[shard.table], table.state == .active else { continue }
            let claim = Claim(
                group: shard.group, isConfirmed: false,
                inventory: ShardInventory(
                    shard: shard, partitioning: table.partitioning, ownership: .owned))
            claims.add(claim, to: shard.id)
        }
        return claims.elements.compactMap { choose($0) }
    }

    private mutating func choose(_ claims: [Claim]) -> Claim? {
        guard let first = claims.first else { return nil }
        let id = first.inventory.shard.id
        let serving = claims.filter(\.inventory.isServing)
        let sure = serving.filter(\.isConfirmed)
        if sure.count > 1, !isGone(first.inventory.shard.table) {
            observe(
                "refused",
                "shard \(id) is served by the groups "
                    + sure.map { "\($0.group) (epoch \($0.inventory.shard.epoch))" }
                    .joined(separator: " and ") + " at once")
        }
        let best = serving.max { Self.isWorse($0, $1) }
        guard let owner = best else { return claims.max { Self.isWorse($0, $1) } }
        // Distrust an unconfirmed claim that is older than what another group has given up.
        let newest = claims.max { $0.inventory.shard.epoch < $1.inventory.shard.epoch }
        if let newest, !owner.isConfirmed, newest.isConfirmed,
            newest.inventory.shard.epoch > owner.inventory.shard.epoch
        {
            return newest
        }
        return owner
    }

    private static func isWorse(_ left: Claim, _ right: Claim) -> Bool {
        (left.isConfirmed ? 1 : 0, left.inventory.shard.epoch)
            < (right.isConfirmed ? 1 : 0, right.inventory.shard.epoch)
    }

    /// Returns the shards that groups report (`claims`) in key order, without overlaps. If two overlap, it keeps one
    /// and records the conflict as a finding.
    private mutating func withoutOverlaps(_ claims: [Claim], of table: Table) -> [Claim] {
        var kept: [Claim] = []
        let serving = claims.filter(\.inventory.isServing)
        // Only the former copy remains of a shard that moved away and was then merged.
        let current = claims.filter { claim in
            claim.inventory.isServing
                || !serving.contains {
                    $0.shard.range.overlaps(claim.shard.range)
                        && $0.shard.epoch > claim.shard.epoch.next()
                }
        }
        for claim in current.sorted(by: { left, right in
            let order = compareBytes(left.shard.range.start, right.shard.range.start)
            return order == 0 ? left.shard.id < right.shard.id : order < 0
        }) {
            guard let last = kept.last, last.shard.range.overlaps(claim.shard.range) else {
                kept.append(claim)
                continue
            }
            let text =
                "shard \(last.shard.id) of group \(last.group) and shard \(claim.shard.id) of group "
                + "\(claim.group) hold the same keys of table \(table.name)"
            if last.isConfirmed, claim.isConfirmed, !isGone(table.id) {
                observe("refused", text)
            } else {
                let loser = Self.isWorse(last, claim) ? last : claim
                observe("changed", text + "; shard \(loser.shard.id) is stale and was skipped")
                if Self.isWorse(last, claim) { kept[kept.count - 1] = claim }
            }
        }
        return kept
    }

    // MARK: Operations

    /// Records the restore itself as the latest operation.
    mutating func recordRestore() {
        var record = OperationRecord(
            restored: IDAllocators.take(&nextOperation), kind: .restore, step: .done,
            origin: OperationRecord.operatorOrigin, reason: "all controllers were lost", at: clock)
        record.outcome = summary
        record.endedAt = clock
        operations.append(record)
        ended.append(record.id)
    }

    /// Ends the operations that were running in the saved metadata, except swaps and decommissions that have steps
    /// left. Creates operations to resume the shard moves that the groups report.
    mutating func settleOperations() {
        for var record in base.operations {
            if !record.isFinished, let swap = record.swap,
                tables[swap.first.id]?.name == swap.second.name
            {
                // The names were exchanged, so `_keys` has to follow.
                record.step = .naming
            } else if !record.isFinished, record.kind == .decommission {
                // It ends by its own rollback, which restores the weights of its nodes.
                (record.isCancelled, record.isPaused) = (true, false)
                record.outcome = "ended by the restore of the metadata from \(origin)"
            } else if !record.isFinished {
                // A backup that contains the record of its own operation has evidently succeeded.
                let isKept = record.kind == .backup
                record.step = isKept ? .done : .failed
                record.endedAt = clock
                record.changedAt = clock
                record.outcome =
                    isKept
                    ? "the metadata was restored from its backup"
                    : "ended by the restore of the metadata from \(origin)"
                ended.append(record.id)
                if record.kind == .drain || record.kind == .replaceNode {
                    released.append(record.old.node)
                }
            }
            operations.append(record)
        }
        // Like every counter, above what can have been issued.
        nextOperation += Self.idJump
        var held = SortedRecords<ShardID, [Claim]>()
        for group in known.elements {
            for inventory in group.authority?.shards ?? [] where inventory.ownership != .owned {
                let claim = Claim(
                    group: group.id, isConfirmed: group.isConfirmed, inventory: inventory)
                held.add(claim, to: inventory.shard.id)
            }
        }
        for claims in held.elements {
            guard let first = claims.first?.inventory.shard, let table = tables[first.table],
                table.state == .active
            else { continue }
            if let shard = shards[first.id] {
                resumeMove(shard, claims)
            } else {
                for claim in claims { recordFormerCopy(claim) }
            }
        }
    }

    private mutating func resumeMove(_ shard: Shard, _ claims: [Claim]) {
        if let own = claims.first(where: { $0.group == shard.group }) {
            switch own.inventory.ownership {
            case .owned: break
            case .importing(let source):
                let origin = claims.first { $0.group == source }
                guard origin != nil || known[source]?.isConfirmed == false else {
                    return observe(
                        "incomplete",
                        "group \(shard.group) copies shard \(shard.id) from group \(source), which does "
                            + "not hold it")
                }
                return add(shard, .copying, from: source, to: shard.group, isReversed: false)
            case .fenced(let target, let isWhole):
                guard groups[target] != nil else {
                    return observe(
                        "incomplete",
                        "shard \(shard.id) is moving from group \(shard.group) to unknown group "
                            + "\(target) and is unavailable")
                }
                return add(
                    shard, .switching, from: shard.group, to: target, isReversed: !isWhole)
            }
        }
        for claim in claims where claim.group != shard.group {
            guard !recordFormerCopy(claim) else { continue }
            observe(
                "changed",
                "group \(claim.group) keeps records of shard \(shard.id) with epoch "
                    + "\(claim.inventory.shard.epoch), which group \(shard.group) has with epoch "
                    + "\(shard.epoch); they are not served")
        }
    }

    /// If a group still has data of a shard that moved away, records it as a `FormerShard` for later deletion and
    /// returns true. That requires that the shard is fenced in this group, and that other groups own its keys at a
    /// later epoch.
    @discardableResult
    private mutating func recordFormerCopy(_ claim: Claim) -> Bool {
        let held = claim.inventory.shard
        let owners = shards.elements.filter {
            $0.table == held.table && $0.range.overlaps(held.range)
        }
        guard case .fenced = claim.inventory.ownership, !owners.isEmpty,
            owners.allSatisfy({ $0.epoch > held.epoch.next() && $0.group != claim.group })
        else { return false }
        former.append(
            FormerShard(
                operation: IDAllocators.take(&nextOperation), shard: held.id, table: held.table,
                range: held.range, group: claim.group, epoch: held.epoch.next().next(),
                since: max(1, clock), bytes: 0, departure: .unknown))
        observe(
            "changed",
            "group \(claim.group) has a former copy of shard \(held.id), epoch \(held.epoch): it "
                + "is deleted once the current owners' copies are verified")
        return true
    }

    private mutating func add(
        _ shard: Shard, _ step: OperationRecord.Step, from source: GroupID, to target: GroupID,
        isReversed: Bool
    ) {
        var work = ShardWork(
            table: shard.table, shard: shard.id, moving: shard.id, source: source, target: target,
            epoch: shard.epoch)
        work.isReversed = isReversed
        var record = OperationRecord(
            restored: IDAllocators.take(&nextOperation), kind: .move, step: step, origin: "restore",
            reason: "was in progress before the metadata restore", work: work, at: clock)
        // A reversal must not be cancelled again: neither group has all the records, so it cannot be declined.
        record.isCancelled = isReversed
        operations.append(record)
        observe(
            "changed",
            "shard \(shard.id) is moving from group \(source) to group \(target): the move "
                + "continues as operation \(record.id)")
    }
}

extension SortedRecords {
    /// Appends `element` to the list stored under `id`, creating the list if needed. It appends in place, since a table
    /// may have a million shards.
    fileprivate mutating func add<Element>(_ element: Element, to id: ID)
    where Record == [Element] {
        if !update(id, { $0.append(element) }) { set([element], for: id) }
    }
}
