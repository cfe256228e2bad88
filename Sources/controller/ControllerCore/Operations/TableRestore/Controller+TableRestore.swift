// Taking a table out of the backup of the data, beside those that there are (docs/internals/data-backup.md).
//
// The records come shard by shard into a hidden table, which no map shows: so nobody has to be asked twice, and what fails or is
// cancelled leaves nothing. Once all shards are whole, and the same on all replicas, the table gets its name and appears.

import KVBase
import QuorumCore
import ShardCore

extension Controller {
    /// Shards that are filled at a time: of a group, and of an operation.
    private static let partsPerGroupMax = 2
    private static let partsMax = 16
    /// Commands that give shards up cost nearly nothing.
    private static let declinesMax = 256

    // MARK: Starting

    mutating func restore(
        _ wanted: RestoreRequest, _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        var table = wanted.source
        if let objection = TableRules.objection(
            to: .create(
                name: wanted.name, partitioning: table.partitioning, engine: table.engine,
                replicas: table.replicas, splitPoints: wanted.cuts, ifMissing: false,
                quorum: table.quorum.map { QuorumTableOptions(writes: $0.writes, reads: $0.reads) }),
            splitBytesMax: settings.splitBytesMax, recordBytesMax: settings.recordBytesMax,
            at: level)
        {
            throw objection
        }
        guard level >= .backupDestinations || wanted.location.isEmpty && !wanted.skipsGaps else {
            throw DatabaseError(
                .refused,
                "restoring table \(wanted.name) from a separate source or across gaps needs format "
                    + "version 6, but the cluster is at \(level.rawValue): see kvctl upgrade status"
            )
        }
        if table.database == .zero, DatabaseID(tableName: wanted.name)?.hasTables == false {
            throw DatabaseError(
                .refused,
                "database 0 cannot be restored as another database, because it lists the tables; use kvctl keys restore"
            )
        }
        let replaced = try tableReplaced(by: wanted)
        let ranges = TableRules.ranges(of: table.partitioning, splits: wanted.cuts)
        guard wanted.moments.isEmpty || wanted.moments.count == ranges.count else {
            throw DatabaseError(
                .invalidRequest, "cannot restore the table: not every shard has a recovery point")
        }
        // Users who may write to the new name never owned the hash.
        if table.name != wanted.name { table.isConvertedHash = false }
        table.name = wanted.name
        table.renamedAt = 0
        let nextTable = ids.table
        if wanted.keepsID, isFree(table.id) {
            ids.table = max(ids.table, table.id.rawValue + 1)
        } else {
            // Older nodes restore the claims in `_keys`, which refer to the lost cluster's IDs.
            guard !wanted.keepsID || level >= .backupDestinations else {
                throw DatabaseError(
                    .refused,
                    "ID \(table.id) of table \(table.name) was already used in this cluster; assigning "
                        + "another needs format version 6: see kvctl upgrade status")
            }
            table.id = IDAllocators.take(&ids.table)
        }
        let record = OperationRecord(
            id: operations.takeID(), kind: .restoreTable, step: .copying, group: .none,
            old: .nowhere, new: .nowhere)
        var change = OperationChange(record: record, usesIDs: true)
        change.record.restore = RestoreRecord(
            records: wanted.records, source: wanted.source.name, table: table.id,
            bytes: wanted.tableBytes)
        change.record.restore?.proofs = wanted.moments.map { ShardRestorePoint(floor: $0) }
        change.record.restore?.location = wanted.location
        change.record.restore?.needsSecrets = wanted.secrets != .empty
        change.record.restore?.skipsGaps = wanted.skipsGaps
        do throws(DatabaseError) {
            try hide(
                table, ranges, joining: RestoredColocation(wanted, tables, shards), in: &change)
        } catch {
            // The cluster is as empty as it was.
            ids.table = nextTable
            guard wanted.keepsID else { throw error }
            let lacksNodes = error.code == .refused && level >= .dataBackup
            throw DatabaseError(
                error.code,
                "table \(table.name) cannot be restored: \(error.message)"
                    + (lacksNodes ? "; add nodes, or restore fewer replicas with --replicas" : ""))
        }
        if let replaced {
            let own = shards.elements.filter { $0.table == replaced.id }
            beginDrop(replaced, shards: own, [], into: &effects)
            // The drop has released the name.
            tables.reserve(table)
        }
        restoreSources.keep(wanted.secrets, for: record.id)
        begin(
            change, request: request,
            "restores table \(wanted.source.name) as \(wanted.name)", now: now, into: &effects)
    }

    /// Nil if the name is free. Throws if its table must stay.
    private func tableReplaced(by wanted: RestoreRequest) throws(DatabaseError) -> Table? {
        guard let id = tables.id(named: wanted.name) else { return nil }
        if id == wanted.replaces, tables.isActive(id), operations.working(on: id) == nil {
            return tables[id]
        }
        let remedy =
            if !wanted.keepsID {
                "restore it under another name"
            } else if tables.isHidden(id) {
                "another restore is filling it; see kvctl ops list"
            } else {
                "to discard its records, run " + Shell.kvctl("table drop", wanted.name)
            }
        throw DatabaseError(.tableExists, "table \(wanted.name) already exists: \(remedy)")
    }

    /// Numbers rise. One that a restore gave up again, or that a drill had, was never seen by anybody.
    private func isFree(_ id: TableID) -> Bool {
        guard !tables.has(id) else { return false }
        let attempts = operations.elements.map(\.record).filter { $0.restore?.table == id }
        return ids.table <= id.rawValue
            || !attempts.isEmpty
                && attempts.allSatisfy { $0.isFinished && !$0.hasRestoredTable }
    }

    /// Adds a hidden table and its shards to the change that begins to fill it.
    mutating func hide(
        _ table: Table, _ ranges: [KeyRange], joining set: RestoredColocation? = nil,
        in change: inout OperationChange
    ) throws(DatabaseError) {
        try requireFormatVersion(.dataBackup, for: "restores")
        guard tables.total < settings.tablesMax else {
            throw DatabaseError(
                .tooLarge,
                "a cluster can hold at most \(settings.tablesMax) tables; drop one first")
        }
        var table = table
        table.state = .restoring
        let servesTransactions =
            table.colocation != nil || table.name == Table.ofNames && runtime[.splitKeys] == 0
        table.colocation = level >= .colocation ? set?.colocation : nil
        if level < .colocation { table.transactionScope = .block }
        var takers = takers(of: GroupKind(table))
        if takers.isEmpty {
            change.newGroups = try plan(GroupKind(table)).get()
            takers = change.newGroups.map(\.group.id)
        }
        // Transactions need their shards in one group. Above `split.bytes` they may not fit there.
        let tableBytes = change.record.restore?.bytes ?? 0
        let fitsOneGroup = tableBytes <= runtime[.splitBytes]
        if let set, let group = group(for: set, tableBytes: tableBytes, among: takers) {
            takers = [group]
        } else if servesTransactions, fitsOneGroup, let group = emptiest(of: takers) {
            takers = [group]
        }
        change.hidden = try newShards(of: table, ranges, on: takers)
        if table.quorum != nil {
            // By the first epoch a backup tells tables that are whole from their beginning.
            change.owners = firstOwners(of: change.hidden, in: change.newGroups, epoch: Epoch(2))
        }
        change.hiddenTable = table
        let groups = Set(change.hidden.map(\.group))
        tables.reserve(table, in: groups.count == 1 ? groups.first : nil)
    }

    /// Nil if the set needs no common group, or none has room for it. The records are then restored wherever they fit,
    /// and health reports a set that stays apart.
    private func group(
        for set: RestoredColocation, tableBytes: UInt64, among takers: [GroupID]
    ) -> GroupID? {
        let incoming = incomingRestoreBytes()
        func hasRoom(_ id: GroupID, for bytes: UInt64) -> Bool {
            capacity(of: id)?.hasRoom(for: bytes + incoming[id, default: 0])
                ?? (bytes <= runtime[.splitBytes])
        }
        func room(_ id: GroupID) -> UInt64 {
            let reported = capacity(of: id)?.room ?? 0
            return reported - min(reported, incoming[id, default: 0])
        }
        let preferred = takers.first { $0 == set.preferredGroup }
        guard set.needsOneGroup else {
            // A small table still joins a partner, which costs the spread ones nothing.
            guard let preferred, tableBytes <= runtime[.splitBytes],
                hasRoom(preferred, for: tableBytes)
            else { return nil }
            return preferred
        }
        // The partners that came first count as reported or incoming bytes of their group already.
        let earlier = restoredBytes(of: set.presentPartners)
        let outstanding = max(tableBytes, set.bytes - min(set.bytes, earlier))
        if let preferred, hasRoom(preferred, for: outstanding) { return preferred }
        let roomy = takers.filter { hasRoom($0, for: set.bytes) }
        let most = roomy.map { room($0) }.max()
        return emptiest(of: roomy.filter { room($0) == most })
    }

    /// The sizes that the latest restores of these tables were planned with.
    private func restoredBytes(of ids: [TableID]) -> UInt64 {
        var planned: [TableID: UInt64] = [:]
        for status in operations.elements {
            if let work = status.record.restore { planned[work.table] = work.bytes }
        }
        return ids.reduce(UInt64(0)) { $0 + planned[$1, default: 0] }
    }

    /// What open restores will add to the reported size of each group. For look-up only.
    private func incomingRestoreBytes() -> [GroupID: UInt64] {
        var incoming: [GroupID: UInt64] = [:]
        let works = operations.open.compactMap { $0.record.restore }
        var parts: [TableID: [Shard]] = [:]
        for work in works { parts[work.table] = [] }
        for shard in shards.elements { parts[shard.table]?.append(shard) }
        for work in works {
            // Its shards are known only once they are stored.
            if let group = tables.colocated.reservation(of: work.table)?.group {
                incoming[group, default: 0] += work.bytes
                continue
            }
            let own = parts[work.table] ?? []
            let reported = own.reduce(UInt64(0)) { $0 + (shards.size(of: $1.id)?.bytes ?? 0) }
            let missing = work.bytes - min(work.bytes, reported)
            for shard in own { incoming[shard.group, default: 0] += missing / UInt64(own.count) }
        }
        return incoming
    }

    private func emptiest(of groups: [GroupID]) -> GroupID? {
        groups.min { shards.count(in: $0) < shards.count(in: $1) }
    }

    // MARK: Driving

    /// The oldest moment that a restore or drill under way reads: nothing that it needs may be deleted.
    public var oldestMomentInUse: Sequencer? {
        operations.open.compactMap { $0.record.restore }.flatMap { work in
            work.proofs.isEmpty ? [work.records.moment] : work.proofs.map(\.floor)
        }.filter { $0 != .zero }.min()
    }

    mutating func pumpRestore(
        _ status: OperationStatus, now: Instant, into effects: inout ControllerEffects
    ) {
        guard let work = status.record.restore else { return }
        if status.record.step != .copying { restoreSources.end(status.record.id) }
        switch status.record.step {
        case .reading: pumpLiveTable(status, work, now: now, into: &effects)
        case .copying: pumpParts(status, work, now: now, into: &effects)
        case .declining: pumpGivingUp(status, work, now: now, into: &effects)
        case .naming: pumpNaming(status, work, now: now, into: &effects)
        case .writing: pumpPages(status, work, now: now, into: &effects)
        default: break
        }
    }

    private mutating func pumpParts(
        _ status: OperationStatus, _ work: RestoreRecord, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let id = status.record.id
        guard let table = tables[work.table], table.state == .restoring else {
            // Only a drill that found everything drops its table from here: the controller ended before it was noted.
            guard status.record.kind == .drill, !status.isStoring else { return }
            return finish(
                OperationChange(record: status.record), as: work.lastStep, drillOutcome(work),
                now: now, into: &effects)
        }
        if status.restore == nil {
            let own = shards.elements.filter { $0.table == table.id }
            let parts = own.enumerated().filter { $0.element.state == .creating }.map {
                RestoreProgress.Part(
                    $0.element.id, .taking,
                    proof: work.proofs.isEmpty ? nil : work.proofs[$0.offset])
            }
            let progress = RestoreProgress(parts, countsRecords: parts.count == own.count)
            operations.update(id) { $0.restore = progress }
        }
        holdParts(of: id, now: now)
        takeUpParts(id, perGroup: Self.partsPerGroupMax, most: Self.partsMax, now: now)
        var whole: [Shard] = []
        for part in operations[id]?.restore?.parts ?? [] {
            guard let shard = shards[part.shard] else { continue }
            switch pump(part, shard, table, status.record, work, now: now) {
            case .goesOn: continue
            case .isWhole(let taken): whole.append(taken)
            case .hasDamage(let damage):
                // Stored before the shard is finished, after which no controller would check it again.
                var change = OperationChange(record: status.record)
                change.record.restore?.damage = damage
                return save(change, now: now, into: &effects)
            case .isWrong(let text):
                return giveUp(status.record, as: .failed, text, now: now, into: &effects)
            }
        }
        for shard in whole { endPart(shard.id, of: id) }
        notePace(of: id, now: now)
        let isDone = operations[id]?.restore?.isDone == true
        guard isDone || !whole.isEmpty else { return }
        if status.record.kind == .drill {
            guard isDone else { return }
            return discard(
                status.record, as: work.lastStep, drillOutcome(work), now: now, into: &effects)
        }
        var change = OperationChange(record: status.record)
        change.hidden = whole
        if isDone {
            let records = operations[id]?.restore?.records
            change.record.step = .naming
            change.record.outcome =
                records == 1
                ? "1 record was restored"
                : "\(records.map { "\($0)" } ?? "all") records were restored"
            change.record.outcome += work.damageRemark
        }
        save(change, now: now, into: &effects)
    }

    private func drillOutcome(_ work: RestoreRecord) -> String {
        "the backup has all \(work.proofs.reduce(0) { $0 + $1.records }) records of table "
            + "\(work.source) and matches the live table" + work.damageRemark
    }

    /// Takes up further shards, as far as there is room.
    mutating func takeUpParts(_ id: OperationID, perGroup: Int, most: Int, now: Instant) {
        guard let status = operations[id], let progress = status.restore,
            !operations.isHeldBack(status.record), !progress.waiting.isEmpty,
            progress.underWay.count < most
        else { return }
        // For look-up only.
        var counts: [GroupID: Int] = [:]
        for part in progress.underWay.elements {
            counts[shards[part.shard]?.group ?? .none, default: 0] += 1
        }
        var room = most - progress.underWay.count
        var left: [RestoreProgress.Part] = []
        var taken: [RestoreProgress.Part] = []
        for part in progress.waiting.reversed() {
            let group = shards[part.shard]?.group ?? .none
            if room > 0, counts[group] ?? 0 < perGroup {
                counts[group, default: 0] += 1
                room -= 1
                taken.append(part)
            } else {
                left.append(part)
            }
        }
        operations.update(id) { status in
            status.restore?.waiting = left.reversed()
            for part in taken { status.restore?.begin(part, now: now) }
        }
    }

    private enum PartState {
        case goesOn
        case isWhole(Shard)
        case isWrong(String)
        /// What the record must have before the shard goes on.
        case hasDamage(RestoredDamage)
    }

    private mutating func pump(
        _ part: RestoreProgress.Part, _ shard: Shard, _ table: Table, _ record: OperationRecord,
        _ work: RestoreRecord, now: Instant
    ) -> PartState {
        guard table.quorum == nil else { return refill(part, shard, table, record, work, now: now) }
        let id = record.id
        var obstacle: DatabaseError?
        if part.phase == .taking || part.phase == .copying, let leader = serving(shard.group) {
            obstacle = order(leader, toRead: shard, work, of: id, now: now)
            if let obstacle, obstacle.code == .storageFailed { return .isWrong(obstacle.message) }
        }
        switch (part.phase, part.isConfirmed) {
        case (.taking, false):
            tell(part, shard, take(shard, table, work, part.proof), of: id, now: now)
        case (.taking, true):
            if hasNothing(shard, table, work) { return .isWhole(shard.restored(at: shard.epoch)) }
            enter(.copying, part.shard, of: id, now: now)
        case (.copying, _):
            if operations.isHeldBack(record) {
                tell(part, shard, .holdCopy(shard.group, shard.id), of: id, now: now)
            } else if let report = shards.copies[shard.id] {
                // A note that says nothing any more is worse than none.
                operations.note(obstacle?.message ?? report.problem, of: id)
                if report.isWhole { enter(.verifying, part.shard, of: id, now: now) }
            } else if serving(shard.group) == nil {
                operations.note("group \(shard.group) has no serving leader", of: id)
            } else if now - part.since >= settings.copySilence {
                // It may have been finished for a controller before this one.
                enter(.verifying, part.shard, of: id, now: now)
            }
        case (.verifying, _) where operations.isHeldBack(record): break
        case (.verifying, false):
            verify(part, shard, checksCollections: level >= .shardInspection, of: id, now: now)
        case (.verifying, true):
            return compare(
                part, shard, work, isDrill: record.kind == .drill, of: id, now: now)
        case (.finishing, false):
            tell(
                part, shard, .shard(shard.group, .finish(shard.id, shard.epoch)), of: id, now: now)
        case (.finishing, true): return .isWhole(shard.restored(at: shard.epoch.next()))
        case (.declining, _): break
        }
        return .goesOn
    }

    /// Without a leader one owner reads the records, and stores them on all that are there.
    private mutating func refill(
        _ part: RestoreProgress.Part, _ shard: Shard, _ table: Table, _ record: OperationRecord,
        _ work: RestoreRecord, now: Instant
    ) -> PartState {
        let id = record.id
        if let report = shards.copies[shard.id] {
            guard !report.isWhole else {
                operations.update(id) { status in
                    status.restore?.records? += report.records
                    status.restore?.bytes += report.bytes
                }
                return .isWhole(shard.restored(at: shard.epoch))
            }
            operations.note(report.problem, of: id)
        }
        guard !operations.isHeldBack(record), let status = owners[shard.id],
            let group = groups[shard.group]
        else { return .goesOn }
        let live = group.record.placements.enumerated().filter { index, place in
            nodes[place.node]?.isLive == true && group.reports[index]?.state == .active
        }.map(\.element)
        let holding = live.filter { status.settled.contains($0.replica) }
        let able = holding.filter { nodes[$0.node]?.backup != nil }
        let readers = able.isEmpty ? holding : able
        guard isReady(status, table), !readers.isEmpty else {
            if live.count < group.record.placements.count {
                operations.note("group \(shard.group) has too few live replicas", of: id)
            }
            return .goesOn
        }
        // A live reader that is replaced would send the same pages until its order expires.
        let reader =
            readers.first { $0.replica == part.reader }
            ?? readers[Int(shard.id.rawValue) % readers.count]
        operations.update(id) { $0.restore?.update(shard.id) { $0.reader = reader.replica } }
        if let obstacle = order(reader.node, toRead: shard, work, of: id, now: now) {
            if obstacle.code == .storageFailed { return .isWrong(obstacle.message) }
            operations.note(obstacle.message, of: id)
        }
        var records = work.records
        if let proof = part.proof { records.moment = proof.floor }
        tell(
            part, shard,
            .refill(shard.id, reader.replica, from: records, awaited: live.map(\.replica)),
            to: reader.node, of: id, now: now)
        return .goesOn
    }

    /// See `RestoreSources.order`.
    private mutating func order(
        _ node: NodeID, toRead shard: Shard, _ work: RestoreRecord, of id: OperationID, now: Instant
    ) -> DatabaseError? {
        guard level >= .backupDestinations else { return nil }
        return restoreSources.order(node, toRead: shard.id, work, of: id, &outbox, now: now)
    }

    /// Of a RANGE table only some keys are restored, and this shard has none of them.
    private func hasNothing(_ shard: Shard, _ table: Table, _ work: RestoreRecord) -> Bool {
        table.partitioning == .range && !shard.range.overlaps(work.records.keys)
    }

    private func take(
        _ shard: Shard, _ table: Table, _ work: RestoreRecord, _ proof: ShardRestorePoint?
    ) -> NodeCommand.Action {
        guard !hasNothing(shard, table, work) else {
            return .createShard(shard, table.partitioning)
        }
        var records = work.records
        if table.partitioning == .range { records.keys = .all }
        if let proof { records.moment = proof.floor }
        return .shard(shard.group, .restore(shard, table.partitioning, from: records))
    }

    private mutating func compare(
        _ part: RestoreProgress.Part, _ shard: Shard, _ work: RestoreRecord, isDrill: Bool,
        of id: OperationID, now: Instant
    ) -> PartState {
        switch compare(shard, in: shard.group, above: part.verified?.above ?? .none) {
        case .agree(_, let digest):
            // The hidden table of a drill is a copy of the live one, so that is where the damage is.
            let name = isDrill ? work.source : tables[work.table]?.name ?? work.source
            var damage = work.damage
            // Any other table may be a partial copy, whose records no command reads as collections.
            if DatabaseID(tableName: name) != nil, let report = digest.collections,
                damage.add(report, of: shard.id, in: name),
                !isDrill || part.proof?.digest == digest.digest
            {
                return .hasDamage(damage)
            }
            let bytes = shards.copies[shard.id]?.bytes ?? 0
            operations.update(id) { status in
                status.restore?.records? += digest.records
                status.restore?.bytes += bytes
            }
            if isDrill, let proof = part.proof {
                guard proof.digest == digest.digest, proof.records == digest.records else {
                    return .isWrong(
                        "backup mismatch: the backup has \(digest.records) records with the "
                            + "digest \(hex(digest.digest)) for the keys from "
                            + "\(keyText(shard.range.start, of: work.table)) of table "
                            + "\(work.source), the live table had \(proof.records) with "
                            + "\(hex(proof.digest))")
                }
                return .isWhole(shard)
            }
            enter(.finishing, part.shard, of: id, now: now)
        case .differ(let text): return .isWrong(text)
        case .waits(let text):
            operations.note(text, of: id)
            if part.lacksDigests(digestPatience(for: shard), now: now) {
                enter(.verifying, part.shard, of: id, now: now)
            }
        }
        return .goesOn
    }

    /// Adds up the finished shards and those under way.
    private mutating func notePace(of id: OperationID, now: Instant) {
        guard let progress = operations[id]?.restore else { return }
        let reports = progress.underWay.elements.filter { $0.phase != .finishing }
            .compactMap { shards.copies[$0.shard] }
        let copied = reports.reduce(progress.bytes) { $0 + $1.bytes }
        let records = progress.records.map { reports.map(\.records).reduce($0, +) } ?? 0
        let isPaused = operations[id]?.record.isPaused == true
        operations.copy(id, now: now) { progress in
            if reports.contains(where: \.isThrottled) { progress.noteThrottled(now: now) }
            progress.reach(copied, records: records, now: now)
            if isPaused { progress.interrupt() }
        }
    }

    // MARK: Telling

    /// Asks the replicas for digests of what they hold of the shard.
    mutating func verify(
        _ part: RestoreProgress.Part, _ shard: Shard, checksCollections: Bool = false,
        of id: OperationID, now: Instant
    ) {
        if part.verified == nil {
            let above = leaderApplied(of: shard.group)
            operations.update(id) { status in
                status.restore?.update(part.shard) { $0.verified = (shard.epoch, above) }
            }
        }
        let command: ShardCommand =
            checksCollections ? .inspect(shard.id, shard.epoch) : .verify(shard.id, shard.epoch)
        tell(part, shard, .shard(shard.group, command), of: id, now: now)
    }

    /// Sends the command of a part's phase when it is due. `node`: nil for the leader.
    mutating func tell(
        _ part: RestoreProgress.Part, _ shard: Shard, _ action: NodeCommand.Action,
        to node: NodeID? = nil, of id: OperationID, now: Instant
    ) {
        guard now >= part.sendAgainAt else { return }
        guard let target = node ?? serving(shard.group) else {
            return operations.note("group \(shard.group) has no serving leader", of: id)
        }
        let sent = outbox.command(target, action, .restored(id, part.shard))
        let again = now + settings.commandTimeout
        var surplus: UInt64 = 0
        operations.update(id) { status in
            status.restore?.update(part.shard) { part in
                part.sendAgainAt = again
                part.sent.append(sent)
                if part.sent.count > 8 { surplus = part.sent.removeFirst() }
            }
        }
        outbox.forget(surplus)
    }

    mutating func enter(
        _ phase: RestoreProgress.Part.Phase, _ shard: ShardID, of id: OperationID, now: Instant
    ) {
        var ended: [UInt64] = []
        operations.update(id) { ended = $0.restore?.enter(phase, shard, now: now) ?? [] }
        for command in ended { outbox.forget(command) }
        operations.wake(id)
    }

    mutating func endPart(_ shard: ShardID, of id: OperationID) {
        var ended: [UInt64] = []
        operations.update(id) { ended = $0.restore?.end(shard) ?? [] }
        for command in ended { outbox.forget(command) }
    }

    mutating func restoredOutcome(
        _ id: OperationID, _ shard: ShardID, _ outcome: CommandOutcome, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard let status = operations[id], let part = status.restore?.underWay[shard],
            part.sent.contains(outcome.id), part.phase != .copying
        else { return }
        let retryAt = now + settings.commandRetryDelay * 4
        defer { pump(id, now: now, into: &effects) }
        guard let error = outcome.error else {
            return operations.update(id) { status in
                status.restore?.update(shard) { $0.isConfirmed = true }
                status.note = ""
            }
        }
        operations.update(id) { status in
            status.restore?.update(shard) { $0.sendAgainAt = retryAt }
            status.note = error.message
        }
        switch (part.phase, error.code) {
        // It is there: so it is dropped with the table.
        case (.declining, .refused), (.declining, .fenced):
            operations.update(id) { status in
                status.restore?.update(shard) { $0.isConfirmed = true }
            }
        // Finished for a controller before this one: repeated, that succeeds.
        case (.verifying, .fenced) where status.record.step == .copying:
            operations.update(id) { $0.restore?.records = nil }
            enter(.finishing, shard, of: id, now: now)
        case (.verifying, .refused) where status.record.step == .copying,
            (.finishing, .refused):
            enter(.copying, shard, of: id, now: now)
        // The group was re-formed without what it had of the shard.
        case (.finishing, .fenced): enter(.taking, shard, of: id, now: now)
        case (.taking, .refused), (.taking, .fenced), (.taking, .tooLarge):
            guard !status.isStoring else { return }
            giveUp(
                status.record, as: .failed,
                "group \(shards[shard]?.group ?? .none) refused shard \(shard): \(error.message)",
                now: now, into: &effects)
        default: break
        }
    }

    // MARK: The end

    /// The table gets its name as a new one does, and appears with it.
    private mutating func pumpNaming(
        _ status: OperationStatus, _ work: RestoreRecord, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let record = status.record
        guard !operations.isHeldBack(record) else { return }
        guard var table = tables[work.table], table.state != .dropping else {
            return finish(
                OperationChange(record: record), as: .cancelled,
                "the table was dropped before the restore finished", now: now, into: &effects)
        }
        guard !tables.isActive(table.id) else {
            let event = ClusterEvent.tableRestored(table: table.name)
            let text = event.text(at: level)
            // Logged now, because the table stays even if the operation is cancelled. Below level 6 the
            // operation's last entry stands for the event.
            if level >= .typedEvents {
                decide(
                    "operation \(record.id): \(text)", event: event, operation: record.id, now: now,
                    into: &effects)
            }
            return advance(
                record, to: .writing, "\(text): \(record.outcome)", now: now, into: &effects)
        }
        guard tables.procedures[table.id] == nil, tables.lingering.table(named: table.name) == nil
        else { return }
        table.state = .creating
        let own = shards.elements.filter { $0.table == table.id }
        var procedure = TableProcedure(
            table: table, isDrop: false, phase: .commanding, pending: [], shards: own)
        procedure.operation = record.id
        tables.begin(procedure)
        tables.wake(table.id)
    }

    /// Imported records are no changes: until there are pages of them the backup lacks the new table.
    private mutating func pumpPages(
        _ status: OperationStatus, _ work: RestoreRecord, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let record = status.record
        guard let table = tables[work.table], table.state == .active else {
            return finish(
                OperationChange(record: record), as: work.lastStep, record.outcome, now: now,
                into: &effects)
        }
        // The first reports after the table appeared may be of before.
        guard now - status.reachedAt >= DataBackup.lagMax else { return }
        if hasDataBackup {
            let groups = Set(shards.elements.filter { $0.table == table.id }.map(\.group))
            let due = dataBackup.elements.filter { groups.contains($0.source) && !$0.isAway }
                .reduce(0) { $0 + UInt64($1.report?.pagesDue ?? 1) }
            guard due == 0 else {
                return operations.note(
                    "the table can be used; \(due) pages of its groups are still to be stored in the backup",
                    of: record.id)
            }
        }
        finish(
            OperationChange(record: record), as: work.lastStep, record.outcome, now: now,
            into: &effects)
    }

    // MARK: Giving up

    /// `record` is marked as cancelled and not stored yet.
    mutating func cancelRestore(
        _ record: OperationRecord, now: Instant, into effects: inout ControllerEffects
    ) {
        let table = record.restore?.table ?? .none
        switch record.step {
        // The table is there: only the wait for the backup ends.
        case .writing:
            finish(
                OperationChange(record: record), as: .cancelled,
                record.outcome + "; it stays, and the backup lacks it until its pages are stored",
                now: now, into: &effects)
        case .naming where tables.procedures[table] != nil:
            // Else it is appearing already, and the cancellation comes too late.
            if tables.procedures[table]?.phase.isTelling == true {
                abandon(table, into: &effects)
            }
            save(OperationChange(record: record), now: now, into: &effects)
        case .reading:
            finish(
                OperationChange(record: record), as: .cancelled, "stopped by the operator",
                now: now, into: &effects)
        case .declining: save(OperationChange(record: record), now: now, into: &effects)
        default:
            giveUp(record, as: .cancelled, "stopped by the operator", now: now, into: &effects)
        }
    }

    /// Before a revival: shards that count as whole are not looked at again, and the group may lose them.
    mutating func giveUpRestores(
        in group: GroupID, now: Instant, into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        for status in operations.open where [.copying, .naming].contains(status.record.step) {
            guard let table = status.record.restore?.table, !tables.isActive(table),
                shards.elements.contains(where: {
                    // Neither are the finished pages of a quorum shard.
                    $0.table == table && $0.group == group
                        && ($0.state == .active || owners[$0.id] != nil)
                })
            else { continue }
            guard !status.isStoring else {
                throw DatabaseError(
                    .unavailable, "operation \(status.record.id) is being stored; retry")
            }
            if let procedure = tables.procedures[table] {
                if procedure.phase.isTelling { abandon(table, into: &effects) }
            } else {
                giveUp(
                    status.record, as: .failed,
                    "group \(group) was recovered from quorum loss: restore the table again",
                    now: now, into: &effects)
            }
        }
    }

    /// Groups may have yet to hear of shards that they were told to take: they decline these first.
    mutating func giveUp(
        _ record: OperationRecord, as step: OperationRecord.Step, _ outcome: String, now: Instant,
        into effects: inout ControllerEffects
    ) {
        var record = record
        record.isCancelled = step == .cancelled
        record.isPaused = false
        record.step = .declining
        // The damaged keys go with the hidden table.
        record.restore?.damage = RestoredDamage()
        record.outcome = outcome
        decide(
            "operation \(record.id) is aborting: \(outcome)", event: .plain(.operationAborting),
            operation: record.id, now: now,
            into: &effects)
        save(OperationChange(record: record), now: now, into: &effects)
    }

    private mutating func pumpGivingUp(
        _ status: OperationStatus, _ work: RestoreRecord, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let id = status.record.id
        if status.restore == nil {
            // Owners have theirs as those of any table, and drop them with it.
            let parts = shards.elements
                .filter { $0.table == work.table && $0.state == .creating && owners[$0.id] == nil }
                .map { RestoreProgress.Part($0.id, .declining) }
            operations.update(id) { $0.restore = RestoreProgress(parts) }
        }
        takeUpParts(id, perGroup: Self.declinesMax, most: Self.declinesMax, now: now)
        for part in operations[id]?.restore?.parts ?? [] {
            guard let shard = shards[part.shard] else { continue }
            if part.isConfirmed {
                endPart(part.shard, of: id)
            } else {
                tell(
                    part, shard, .shard(shard.group, .decline(shard.id, shard.epoch)), of: id,
                    now: now)
            }
        }
        guard operations[id]?.restore?.isDone == true else { return }
        discard(
            status.record, as: status.record.isCancelled ? .cancelled : .failed,
            status.record.outcome, now: now, into: &effects)
    }

    /// Drops the hidden table, and ends the operation.
    private mutating func discard(
        _ record: OperationRecord, as step: OperationRecord.Step, _ outcome: String, now: Instant,
        into effects: inout ControllerEffects
    ) {
        restoreSources.end(record.id)
        if let work = record.restore, let table = tables[work.table], table.state == .restoring {
            var own = shards.elements.filter { $0.table == table.id }
            // The group may have finished the copy, which nobody here heard of: it drops up to this epoch.
            for index in own.indices where own[index].state == .creating {
                own[index].epoch = own[index].epoch.next()
            }
            beginDrop(table, shards: own, areChanged: true, [], into: &effects)
        }
        finish(OperationChange(record: record), as: step, outcome, now: now, into: &effects)
    }
}

extension RestoreRecord {
    /// How an operation ends that has restored all records. Its table stays even if it fails for damaged collections.
    fileprivate var lastStep: OperationRecord.Step { damage.findings.isEmpty ? .done : .failed }

    fileprivate var damageRemark: String {
        damage.findings.isEmpty ? "" : ", but \(damage.findings.summary)"
    }
}

extension OperationRecord {
    /// Whether it has ended with a table that clients could use.
    fileprivate var hasRestoredTable: Bool {
        kind == .restoreTable && (step == .done || restore?.damage.findings.isEmpty == false)
    }
}

extension Shard {
    /// As it is once all its records are there.
    fileprivate func restored(at epoch: Epoch) -> Shard {
        var shard = self
        shard.epoch = epoch
        shard.state = .active
        return shard
    }
}
