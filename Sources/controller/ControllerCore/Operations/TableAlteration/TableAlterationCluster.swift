import KVBase
import ShardCore

/// The cluster state that a `TableAlteration` reads.
protocol TableAlterationCluster: ShardAdmissionCluster {
    /// Plans the alteration's next move, forward or in its rollback. Returns nil if none is left.
    func nextMove(of record: OperationRecord, now: Instant) throws(DatabaseError) -> ShardPlan?
}

extension ClusterState {
    /// Returns the tables' shards that are in groups of another kind. This scans all shards.
    func shards(of tables: [TableID], outside kind: GroupKind) -> [Shard] {
        let wanted = Set(tables)
        return shards.elements.filter {
            wanted.contains($0.table) && groups[$0.group]?.kind != kind
        }
    }
}

extension ClusterRecords: TableAlterationCluster {
    /// Returns the shards that an alteration has yet to move, forward or in its rollback.
    public func shardsLeft(of record: OperationRecord) -> [Shard] {
        guard let alteration = record.alteration else { return [] }
        guard record.step == .declining else {
            return shards(of: alteration.tables, outside: alteration.goal)
        }
        let reversible = alteration.routes.filter { groups[$0.source]?.kind == alteration.previous }
        let targets = Set(reversible.map(\.target))
        return shards(of: alteration.tables, outside: alteration.previous).filter {
            targets.contains($0.group)
        }
    }

    /// Returns how many of the table's shards are in groups with another engine or replica count than the table's.
    public func mismatchedShardCount(of table: Table) -> Int {
        shards(of: [table.id], outside: GroupKind(table)).count
    }

    func nextMove(of record: OperationRecord, now: Instant) throws(DatabaseError) -> ShardPlan? {
        let left = shardsLeft(of: record)
        // A target serves a shard from the start of its copy. So shards that share transactions are apart for the
        // shortest time if one group is finished before the next, and its largest shard goes last.
        func rank(_ shard: Shard) -> (GroupID, UInt64, ShardID) {
            (shard.group, shards.bytes(of: [shard]), shard.id)
        }
        guard let alteration = record.alteration, let shard = left.min(by: { rank($0) < rank($1) }),
            let stored = tables[shard.table]
        else { return nil }
        let isRollback = record.step == .declining
        let table = stored.with(isRollback ? alteration.previous : alteration.goal)
        let routes = alteration.routes.filter { groups[$0.target] != nil }
        // Shards that share a group must stay together, so the later ones may use the space that is kept in reserve.
        let known: MoveTarget? =
            isRollback
            ? routes.first { $0.target == shard.group }.map { .group($0.source) }
            : routes.first { $0.source == shard.group }.map { .group($0.target) }
        let choice: TargetChoice
        if let known {
            choice = try shardTargets.choose(
                known, for: table, from: shard.group, bytes: shards.bytes(of: [shard]),
                operations: 0, now: now)
        } else {
            var placer = placer(now: now)
            choice = try shardTargets.choose(
                forAll: left.filter { $0.group == shard.group }, of: table,
                except: routes.map(\.target), in: &placer)
        }
        return try shardPlanner.plan(moveOf: shard, of: table, to: choice, asPartOf: record.id)
    }
}

extension Shards {
    /// Returns the total size of the shards, as far as they have been measured.
    public func bytes(of shards: [Shard]) -> UInt64 {
        shards.reduce(0) { $0 + (size(of: $1.id)?.bytes ?? 0) }
    }
}
