import KVBase
import ShardCore

/// Takes one shard of a table that is being restored through the phases of `RestoreProgress.Part`. A value lives for
/// one call of `advance`.
struct ShardRestore {
    enum State {
        case inProgress
        /// The shard has all its records. The value is the shard's metadata to store.
        case complete(Shard)
        case failed(String)
        /// The shard has damaged collections. The operation must store these findings before the shard continues.
        case damaged(RestoredDamage)
    }

    private let part: RestoreProgress.Part
    private let shard: Shard
    private let table: Table
    private let work: RestoreRecord
    private let isPaused: Bool
    private let id: OperationID
    private let isDrill: Bool
    private let now: Instant
    private(set) var actions: [OperationAction] = []

    init(
        _ part: RestoreProgress.Part, _ shard: Shard, _ table: Table, _ work: RestoreRecord,
        _ operation: OperationSnapshot, now: Instant
    ) {
        (self.part, self.shard, self.table, self.work, self.now) = (part, shard, table, work, now)
        (id, isDrill) = (operation.record.id, operation.record.kind == .drill)
        isPaused = operation.isPaused
    }

    mutating func advance(_ progress: inout RestoreProgress, in cluster: some TableRestoreCluster)
        -> State
    {
        guard table.quorum == nil else { return advanceQuorumShard(&progress, in: cluster) }
        var obstacle: DatabaseError?
        if part.phase == .creating || part.phase == .copying,
            let leader = cluster.serving(shard.group)
        {
            obstacle = assignSource(to: leader, in: cluster)
            if let obstacle, obstacle.code == .storageFailed { return .failed(obstacle.message) }
        }
        switch (part.phase, part.isConfirmed) {
        case (.creating, false):
            actions += progress.send(creation, for: shard, in: cluster, now: now)
        case (.creating, true):
            if staysEmpty { return complete(at: shard.epoch) }
            actions += progress.enter(.copying, shard.id, now: now)
        case (.copying, _) where isPaused:
            actions += progress.send(
                .holdCopy(shard.group, shard.id), for: shard, in: cluster, now: now)
        case (.copying, _):
            if let report = cluster.shards.copies[shard.id] {
                // This also clears a note that no longer applies.
                actions.append(.note(obstacle?.message ?? report.problem))
                if report.isWhole { actions += progress.enter(.verifying, shard.id, now: now) }
            } else if cluster.serving(shard.group) == nil {
                actions.append(.noLeader(of: shard.group))
            } else if now - part.since >= cluster.settings.copySilence {
                // The copy may have ended under a previous controller.
                actions += progress.enter(.verifying, shard.id, now: now)
            }
        case (.verifying, _) where isPaused: break
        case (.verifying, false):
            actions += progress.requestDigests(
                of: shard, checksCollections: true, in: cluster, now: now)
        case (.verifying, true): return compareDigests(&progress, in: cluster)
        case (.finishing, false):
            actions += progress.send(
                .shard(shard.group, .finish(shard.id, shard.epoch)), for: shard, in: cluster,
                now: now)
        case (.finishing, true): return complete(at: shard.epoch.next())
        case (.declining, _): break
        }
        return .inProgress
    }

    /// Advances a shard of a quorum table. It has no leader, so one owner reads the records and
    /// stores them on all live owners.
    private mutating func advanceQuorumShard(
        _ progress: inout RestoreProgress, in cluster: some TableRestoreCluster
    ) -> State {
        if let report = cluster.shards.copies[shard.id] {
            guard !report.isWhole else {
                progress.count(records: report.records, bytes: report.bytes)
                return complete(at: shard.epoch)
            }
            actions.append(.note(report.problem))
        }
        guard !isPaused, let replicas = cluster.restoreReplicas(of: shard, table) else {
            return .inProgress
        }
        let readers = replicas.readers
        guard !readers.isEmpty else {
            if !replicas.areAllLive {
                actions.append(.note("group \(shard.group) has too few live replicas"))
            }
            return .inProgress
        }
        // A live reader that is replaced would send the same pages until its order expires.
        let reader =
            readers.first { $0.replica == part.reader }
            ?? readers[Int(shard.id.rawValue) % readers.count]
        progress.update(shard.id) { $0.reader = reader.replica }
        if let obstacle = assignSource(to: reader.node, in: cluster) {
            if obstacle.code == .storageFailed { return .failed(obstacle.message) }
            actions.append(.note(obstacle.message))
        }
        actions += progress.send(
            .restoreQuorumShard(shard.id, reader.replica, from: records, awaited: replicas.live),
            for: shard,
            to: reader.node, in: cluster, now: now)
        return .inProgress
    }

    private mutating func compareDigests(
        _ progress: inout RestoreProgress, in cluster: some TableRestoreCluster
    ) -> State {
        switch cluster.compare(shard, in: shard.group, above: part.verified?.above ?? .none) {
        case .agree(_, let digest):
            // The hidden table of a drill is a copy of the live one, so that is where the damage is.
            let name = isDrill ? work.source : table.name
            var damage = work.damage
            // Any other table may be a partial copy, whose records no command reads as collections.
            if DatabaseID(tableName: name) != nil, let report = digest.collections,
                damage.add(report, of: shard.id, in: name),
                !isDrill || part.proof?.digest == digest.digest
            {
                return .damaged(damage)
            }
            progress.count(
                records: digest.records, bytes: cluster.shards.copies[shard.id]?.bytes ?? 0)
            if isDrill, let proof = part.proof {
                guard proof.digest == digest.digest, proof.records == digest.records else {
                    return .failed(
                        "backup mismatch: the backup has \(digest.records) records with the "
                            + "digest \(hex(digest.digest)) for the keys from "
                            + "\(cluster.keyText(shard.range.start, of: work.table)) of table "
                            + "\(work.source), the live table had \(proof.records) with "
                            + "\(hex(proof.digest))")
                }
                return .complete(shard)
            }
            actions += progress.enter(.finishing, shard.id, now: now)
        case .differ(let text): return .failed(text)
        case .waits(let text):
            actions += progress.awaitDigests(of: shard, note: text, in: cluster, now: now)
        }
        return .inProgress
    }

    /// Tells the node which backup to read. Returns the error that keeps the node from reading it, if any; a
    /// `storageFailed` error is permanent.
    private mutating func assignSource(to node: NodeID, in cluster: some TableRestoreCluster)
        -> DatabaseError?
    {
        actions.append(.assignRestoreSource(shard.id, to: node, work))
        return cluster.restoreSources.obstacle(toReading: shard.id, work, of: id)
    }

    /// Whether only some keys of a RANGE table are restored, and this shard has none of them.
    private var staysEmpty: Bool {
        table.partitioning == .range && !shard.range.overlaps(work.records.keys)
    }

    /// The records to read, at the shard's own recovery point if it has one.
    private var records: ArchivedRecords {
        var records = work.records
        if let proof = part.proof { records.recoveryPoint = proof.floor }
        return records
    }

    private var creation: NodeCommand.Action {
        guard !staysEmpty else { return .createShard(shard, table.partitioning) }
        var records = records
        if table.partitioning == .range { records.keys = .all }
        return .shard(shard.group, .restore(shard, table.partitioning, from: records))
    }

    private func complete(at epoch: Epoch) -> State {
        var restored = shard
        (restored.epoch, restored.state) = (epoch, .active)
        return .complete(restored)
    }
}
