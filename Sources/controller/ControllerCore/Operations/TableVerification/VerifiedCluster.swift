import KVBase
import ShardCore

extension ClusterRecords: VerifiedCluster {
    var verifiableShards: [Shard] { shards.elements.filter { isVerifiable($0.table) } }

    var quorumTableCount: Int { tables.elements.count { $0.quorum != nil } }

    var hasRequestedVerification: Bool {
        operations.open.map(\.record).contains {
            $0.kind == .verifyTables && !$0.isPeriodicVerification && !$0.isPaused
        }
    }

    func verifiedShard(_ id: ShardID) -> VerifiedShard? {
        guard let shard = shards[id], isVerifiable(shard.table), let table = tables[shard.table],
            let group = groups[shard.group]
        else { return nil }
        let placements = group.record.placements
        let live = placements.enumerated().compactMap {
            index, placement -> VerifiedShard.Replica? in
            guard let node = nodes[placement.node], node.isLive,
                group.reports[index]?.state == .active
            else { return nil }
            return VerifiedShard.Replica(
                id: placement.replica, node: placement.node, nodeName: node.record.name,
                incarnation: node.incarnation)
        }
        return VerifiedShard(
            shard: shard, tableName: table.name, liveReplicas: live, replicaCount: placements.count,
            leader: serving(shard.group), appliedIndex: leaderApplied(of: shard.group),
            digests: (shards.digests[id] ?? []).filter {
                $0.group == shard.group && $0.epoch == shard.epoch
            },
            // Pages are read twice, and a node that copies reads at a quarter of `scrub.rate`.
            competitor: competitor(for: shard), patience: digestPatience(for: shard) * 4,
            isOfDatabase: table.database != nil)
    }

    func isVerifiable(_ table: TableID) -> Bool {
        tables[table].map { $0.state == .active && $0.quorum == nil } ?? false
    }

    private func competitor(for shard: Shard) -> OperationID? {
        if let running = operations.working(on: shard.id), running.hasBegun {
            return running.record.id
        }
        if let replacement = operations.working(on: shard.group), replacement.isComparing,
            !replacement.isDisputed
        {
            return replacement.record.id
        }
        let drill = operations.open.first {
            $0.restoreProgress?.running[shard.id] != nil && !$0.record.isPaused
        }
        return drill?.record.id
            ?? pendingDeletions.former.elements.first { $0.shardInVerification == shard.id }?.record
            .operation
    }
}
