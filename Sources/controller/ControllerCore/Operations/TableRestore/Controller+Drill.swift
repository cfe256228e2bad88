// A drill: proof that a table could be restored. What the replicas of each live shard hold at one place of their log is
// digested; the backup must have the same for that moment. The table may change meanwhile, and clients notice nothing.

import KVBase
import ShardCore

extension Controller {
    /// Digests that a replica makes at a time are few.
    private static let digestsPerGroupMax = 4
    private static let digestsMax = 64

    /// Without a name it is the turn of the table that was tried longest ago.
    mutating func drill(
        _ name: String?, origin: String = OperationRecord.operatorOrigin,
        reason: String = OperationRecord.operatorReason, _ request: RequestID?, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        try expectDataBackups()
        if let running = operations.open.first(where: { $0.record.kind == .drill }) {
            throw isWorkedOn("the backup", running)
        }
        let table: Table
        if let name {
            guard let id = tables.id(named: name), let named = tables[id], tables.isActive(id)
            else { throw DatabaseError(.tableNotFound, "there is no table named \(name)") }
            guard named.quorum == nil else {
                throw DatabaseError(
                    .refused,
                    "table \(name) is a quorum table, so a drill has no single state to compare "
                        + "with; test its backup with kvctl table restore")
            }
            table = named
        } else {
            let tried = operations.elements.compactMap { status in
                status.record.kind == .drill ? status.record.restore?.records.table : nil
            }
            let turns = tables.elements.filter { tables.isActive($0.id) && $0.quorum == nil }
                .map { table in (tried.lastIndex(of: table.id) ?? -1, table) }
            guard let next = turns.min(by: { ($0.0, $0.1.id) < ($1.0, $1.1.id) }) else {
                throw DatabaseError(.refused, "there is no table to run a restore drill on")
            }
            table = next.1
        }
        let record = OperationRecord(
            id: operations.takeID(), kind: .drill, step: .reading, origin: origin, reason: reason,
            group: .none, old: .nowhere, new: .nowhere)
        var change = OperationChange(record: record, usesIDs: true)
        change.record.restore = RestoreRecord(
            records: ArchivedRecords(cluster: cluster, table: table.id, moment: .zero),
            source: table.name, table: .none,
            bytes: shards.elements.filter { $0.table == table.id }
                .reduce(0) { $0 + (shards.size(of: $1.id)?.bytes ?? 0) })
        begin(
            change, request: request, "runs a restore drill on table \(table.name)", now: now,
            into: &effects)
    }

    /// Digests what the live shards hold. One that is cut, joined or moved meanwhile is asked again.
    mutating func pumpLiveTable(
        _ status: OperationStatus, _ work: RestoreRecord, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let id = status.record.id
        guard let table = tables[work.records.table], tables.isActive(table.id) else {
            return finish(
                OperationChange(record: status.record), as: .failed,
                "table \(work.source) was dropped during the restore drill", now: now,
                into: &effects)
        }
        if status.restore?.isDone ?? true {
            let live = shards.elements.filter { $0.table == table.id }
            let proofs = live.compactMap { shard in
                status.restore?.proofs[shard.id].flatMap {
                    $0.epoch == shard.epoch ? $0.proof : nil
                }
            }
            if proofs.count == live.count {
                return beginTrial(status.record, table, live, proofs, now: now, into: &effects)
            }
            operations.update(id) { status in
                let known = status.restore?.proofs ?? SortedRecords()
                let rest = live.filter { known[$0.id]?.epoch != $0.epoch }
                status.restore = RestoreProgress(rest.map { .init($0.id, .verifying) })
                status.restore?.proofs = known
            }
        }
        guard !operations.isHeldBack(status.record) else { return holdParts(of: id, now: now) }
        takeUpParts(id, perGroup: Self.digestsPerGroupMax, most: Self.digestsMax, now: now)
        for part in operations[id]?.restore?.parts ?? [] {
            guard let shard = shards[part.shard] else {
                endPart(part.shard, of: id)
                continue
            }
            // While it is copied digests take in tombstones, which no backup has.
            if let running = operations.working(on: shard.id) {
                operations.note(
                    "operation \(running.record.id) is in progress on shard \(shard.id)", of: id)
                continue
            }
            guard part.verified.map({ $0.epoch == shard.epoch }) ?? true else {
                enter(.verifying, part.shard, of: id, now: now)
                continue
            }
            guard part.isConfirmed else {
                verify(part, shard, of: id, now: now)
                continue
            }
            switch compare(shard, in: shard.group, above: part.verified?.above ?? .none) {
            case .agree(_, let digest):
                guard digest.floor != .zero else {
                    // A replica that has just started learns the moment with the next entry.
                    enter(.verifying, part.shard, of: id, now: now)
                    continue
                }
                let proof = ShardRestorePoint(
                    floor: digest.floor, digest: digest.digest, records: digest.records)
                operations.update(id) { status in
                    status.restore?.proofs.set((shard.epoch, proof), for: shard.id)
                }
                endPart(shard.id, of: id)
            case .differ(let text):
                return finish(
                    OperationChange(record: status.record), as: .failed, text, now: now,
                    into: &effects)
            case .waits(let text):
                operations.note(text, of: id)
                if part.lacksDigests(digestPatience(for: shard), now: now) {
                    enter(.verifying, part.shard, of: id, now: now)
                }
            }
        }
    }

    /// A hidden table with the same cuts takes what the backup has.
    private mutating func beginTrial(
        _ record: OperationRecord, _ live: Table, _ cut: [Shard], _ proofs: [ShardRestorePoint],
        now: Instant, into effects: inout ControllerEffects
    ) {
        let order = cut.indices.sorted {
            compareBytes(cut[$0].range.start, cut[$1].range.start) < 0
        }
        var table = live
        table.id = IDAllocators.take(&ids.table)
        // No client can name one so.
        table.name = "_drill.\(record.id)"
        var change = OperationChange(record: record, usesIDs: true)
        change.record.step = .copying
        change.record.restore?.table = table.id
        change.record.restore?.proofs = order.map { proofs[$0] }
        do throws(DatabaseError) {
            try hide(table, order.map { cut[$0].range }, in: &change)
        } catch {
            return finish(
                OperationChange(record: record), as: .failed, error.message, now: now,
                into: &effects)
        }
        save(change, now: now, into: &effects)
    }
}
