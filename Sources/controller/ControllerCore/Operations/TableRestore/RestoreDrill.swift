import KVBase
import ShardCore

/// The first phase of a restore drill, which proves that a table could be restored. The replicas of each live shard
/// compute its digest at one log position, and the backup must have the same records for that time. Clients may change
/// the table meanwhile.
enum RestoreDrill {
    /// The limit on concurrent digests, of which a replica computes only a few at a time.
    private static let digests = RestoreProgress.Limit(perGroup: 4, total: 64)

    /// Returns the table for a drill: the named one, or without a name the table whose last drill was longest ago.
    /// Quorum tables cannot be drilled.
    static func table(named name: String?, in tables: Tables, after operations: Operations)
        throws(DatabaseError) -> Table
    {
        guard let name else {
            let drilled = operations.elements.compactMap { status in
                status.record.kind == .drill ? status.record.restore?.records.table : nil
            }
            let turns = tables.elements.filter { tables.isActive($0.id) && $0.quorum == nil }
                .map { table in (drilled.lastIndex(of: table.id) ?? -1, table) }
            guard let next = turns.min(by: { ($0.0, $0.1.id) < ($1.0, $1.1.id) }) else {
                throw DatabaseError(.refused, "there is no table to run a restore drill on")
            }
            return next.1
        }
        guard let id = tables.id(named: name), let table = tables[id], tables.isActive(id) else {
            throw DatabaseError(.tableNotFound, "there is no table named \(name)")
        }
        guard table.quorum == nil else {
            throw DatabaseError(
                .refused,
                "table \(name) is a quorum table, so a drill has no single state to compare "
                    + "with; test its backup with kvctl table restore")
        }
        return table
    }

    /// Collects the digests of the live table's shards, and starts the restore once it has them all. A shard that is
    /// split, merged or moved meanwhile is digested again.
    static func advance(
        _ operation: OperationSnapshot, _ work: RestoreRecord, _ state: inout RestoreProgress?,
        in cluster: some TableRestoreCluster, now: Instant
    ) -> [OperationAction] {
        let record = operation.record
        guard let table = cluster.tables[work.records.table], cluster.tables.isActive(table.id)
        else {
            return [
                .end(
                    record, as: .failed, "table \(work.source) was dropped during the restore drill"
                )
            ]
        }
        var progress = state ?? RestoreProgress([])
        if progress.isDone {
            let live = cluster.shards.elements.filter { $0.table == table.id }
            let known = progress.restorePoints
            let missing = live.filter { known[$0.id]?.epoch != $0.epoch }
            guard !missing.isEmpty else {
                return restoreCopy(of: table, live, known: progress, record, ids: cluster.ids)
            }
            progress = RestoreProgress(missing.map { .init($0.id, .verifying) })
            progress.restorePoints = known
        }
        defer { state = progress }
        guard !operation.isPaused else {
            return progress.hold(isDue: operation.isHoldDue, in: cluster, now: now)
        }
        progress.admit(digests, in: cluster.shards, now: now)
        var actions: [OperationAction] = []
        for part in progress.parts {
            guard let shard = cluster.shards[part.shard] else {
                actions.append(progress.end(part.shard))
                continue
            }
            if let running = cluster.operations.working(on: shard.id) {
                // During a copy, digests include tombstones, which no backup has.
                actions.append(
                    .note("operation \(running.record.id) is in progress on shard \(shard.id)"))
                continue
            }
            guard part.verified.map({ $0.epoch == shard.epoch }) ?? true else {
                actions += progress.enter(.verifying, shard.id, now: now)
                continue
            }
            guard part.isConfirmed else {
                actions += progress.requestDigests(of: shard, in: cluster, now: now)
                continue
            }
            switch cluster.compare(shard, in: shard.group, above: part.verified?.above ?? .none) {
            case .agree(_, let digest) where digest.floor == .zero:
                // A replica that has just started learns the time with the next log entry.
                actions += progress.enter(.verifying, shard.id, now: now)
            case .agree(_, let digest):
                let proof = ShardRestorePoint(
                    floor: digest.floor, digest: digest.digest, records: digest.records)
                progress.restorePoints.set((shard.epoch, proof), for: shard.id)
                actions.append(progress.end(shard.id))
            case .differ(let text): return actions + [.end(record, as: .failed, text)]
            case .waits(let text):
                actions += progress.awaitDigests(of: shard, note: text, in: cluster, now: now)
            }
        }
        return actions
    }

    /// Continues the drill by restoring the backup of `live` into a hidden table with the same shard boundaries.
    /// `known` has the digests of the live shards, which the copy must match.
    private static func restoreCopy(
        of live: Table, _ shards: [Shard], known: RestoreProgress, _ record: OperationRecord,
        ids: IDAllocators
    ) -> [OperationAction] {
        let shards = shards.sorted { compareBytes($0.range.start, $1.range.start) < 0 }
        var (table, ids) = (live, ids)
        table.id = IDAllocators.take(&ids.table)
        // Clients cannot give a table such a name.
        table.name = "_drill.\(record.id)"
        var change = OperationChange(record: record, usesIDs: true)
        change.record.step = .copying
        change.record.restore?.table = table.id
        change.record.restore?.restorePoints = shards.compactMap {
            known.restorePoints[$0.id]?.proof
        }
        return [.allocate(ids), .storeHiddenTable(table, shards.map(\.range), with: change)]
    }
}
