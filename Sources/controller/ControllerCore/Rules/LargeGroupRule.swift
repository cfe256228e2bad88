// The part of the rule `split.large` that keeps groups small enough to be replaced, by moving shards away.

import KVBase
import ShardCore

struct LargeGroupRule: Rule {
    func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        guard cluster.mode(of: .largeShard) != .off, cluster.hasFreeSlot(.largeShard) else {
            return []
        }
        // One plan per evaluation: each walks over all shards.
        let next = cluster.largeGroups.first { large in
            let id = large.group
            return cluster.serving(id) != nil && !cluster.operations.isBusy(id)
                && !cluster.isRefused(.largeShard, .group(id))
                && !cluster.isProposed(.largeShard, where: { $0.work?.source == id })
                && cluster.stopped(.largeShard, now: cluster.now, where: { $0.group == id }) == nil
        }
        guard let next else { return [] }
        let reason = "group \(next.group) \(next.predicate)"
        do throws(DatabaseError) {
            let plan = try planRelief(of: next, in: cluster)
            return [Proposal(action: .shards(plan), origin: .largeShard, reason: reason)]
        } catch {
            return [
                Proposal(
                    action: .refusal(.group(next.group)), origin: .largeShard,
                    reason: "\(reason); \(error.message)")
            ]
        }
    }

    func objection(to proposed: OperationRecord, in cluster: any ClusterView) -> String? {
        guard proposed.rule == .largeShard, proposed.kind == .move,
            cluster.capacity(of: proposed.group)?.isLarge != true
        else { return nil }
        return "group \(proposed.group) is small enough now"
    }

    /// Returns why no shards may be merged in the group, or nil if they may. Merges are refused in a group that is too
    /// large, because this rule might have to split the shards again.
    func obstacle(toMergeIn group: GroupID, in cluster: any ClusterView) -> String? {
        guard cluster.mode(of: .largeShard) != .off,
            let capacity = cluster.capacity(of: group), capacity.isLarge
        else { return nil }
        return "group \(group) \(capacity.predicate)"
    }

    /// Plans to shrink the group by moving its largest movable shard away. If that shard holds over half of the group's
    /// bytes, it is split and only one half moves, or else the target group would become too large in turn.
    private func planRelief(of large: GroupCapacity, in cluster: any ClusterView)
        throws(DatabaseError)
        -> ShardPlan
    {
        // Shards far below the average are not worth a move.
        let bytesMin = large.bytes / UInt64(4 * max(1, cluster.shards.count(in: large.group)))
        var best: (shard: Shard, size: ShardReport)?
        for shard in cluster.shards.elements where shard.group == large.group {
            guard let size = cluster.shards.count(of: shard),
                size.bytes > best?.size.bytes ?? bytesMin,
                cluster.tables.isActive(shard.table),
                size.bytes > large.bytes / 2
                    ? cluster.keyspace.allowsSplit(of: shard)
                    : cluster.keyspace.allowsMove(of: shard),
                cluster.hasCooledDown(shard.id, for: .splitQuiet)
            else { continue }
            best = (shard, size)
        }
        guard let (shard, size) = best, let table = cluster.tables[shard.table] else {
            throw DatabaseError(
                .refused,
                "its large shards are not measured yet, or may not be moved (split.quiet, "
                    + "split.keys, colocation)")
        }
        guard size.bytes > large.bytes / 2 else {
            return try cluster.shardPlanner.plan(moveOf: shard.id, to: .any, now: cluster.now)
        }
        // Chosen by room alone: the split's own choice would also demand relief from requests.
        let target = try cluster.shardTargets.choose(
            .any, for: table, from: large.group, bytes: size.bytes / 2, operations: 0,
            isForRelief: false, forcesCopy: false, now: cluster.now)
        var split = try cluster.shardPlanner.plan(
            split: SplitRequest(
                table: table.name, shard: shard.id,
                at: table.partitioning == .range ? size.middle : nil,
                to: target.group == .none ? .new : .found(target.group)), now: cluster.now)
        split.grounds = "the shard has most of the group's bytes"
        return split
    }
}
