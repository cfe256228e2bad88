// The part of the rule `split.large` that keeps groups small enough to be replaced, and to be repaired in parallel, by
// moving shards away.

import BalanceCore
import KVBase
import ShardCore

struct LargeGroupRule: Rule {
    func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        guard cluster.mode(of: .largeShard) != .off, cluster.hasFreeSlot(.largeShard) else {
            return []
        }
        // One plan per evaluation: each walks over all shards.
        if let large = cluster.largeGroups.first(where: { isReady($0.group, in: cluster) }) {
            return [
                propose(for: large.group, because: large.predicate) { () throws(DatabaseError) in
                    try planRelief(of: large.group, in: cluster)
                }
            ]
        }
        // A division is never urgent. It would be too frequent for an operator to approve.
        guard cluster.mode(of: .largeShard) == .auto, !cluster.rules.repair.hasWork,
            !cluster.rules.balancing.balancer.isTakingSteps, cluster.settings.allowsHandovers
        else { return [] }
        let limits = GroupSizeLimits(cluster)
        for group in cluster.groups.elements {
            let (id, bytes) = (group.record.id, cluster.shards.bytes(in: group.record.id))
            guard let limit = limits.bytesForRepair(of: group.record), bytes > limit,
                isReady(id, in: cluster), cluster.obstacle(in: group) == nil
            else { continue }
            let predicate =
                "holds \(quantity(bytes)); above \(quantity(limit)), it slows down the repair of its nodes"
            return [
                propose(for: id, because: predicate) { () throws(DatabaseError) in
                    try planDivision(of: group.record, limit: limit, in: cluster)
                }
            ]
        }
        return []
    }

    private func isReady(_ id: GroupID, in cluster: any ClusterView) -> Bool {
        cluster.serving(id) != nil && !cluster.operations.isBusy(id)
            && !cluster.isRefused(.largeShard, .group(id))
            && !cluster.isProposed(.largeShard, where: { $0.work?.source == id })
            && cluster.stopped(.largeShard, now: cluster.now, where: { $0.group == id }) == nil
    }

    private func propose(
        for id: GroupID, because predicate: String, plan: () throws(DatabaseError) -> ShardPlan
    ) -> Proposal {
        let reason = "group \(id) \(predicate)"
        do throws(DatabaseError) {
            return Proposal(action: .shards(try plan()), origin: .largeShard, reason: reason)
        } catch {
            return Proposal(
                action: .refusal(.group(id)), origin: .largeShard,
                reason: "\(reason); \(error.message)")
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

    /// Plans to move a part of the group to wherever there is free space.
    private func planRelief(of id: GroupID, in cluster: any ClusterView) throws(DatabaseError)
        -> ShardPlan
    {
        let part = try Part(of: id, in: cluster)
        guard part.isHalf else { return try part.plan(to: .any, in: cluster) }
        // Chosen by room alone: the split's own choice would also demand relief from requests.
        let target = try cluster.shardTargets.choose(
            .any, for: part.table, from: id, bytes: part.bytes, operations: 0,
            isForRelief: false, forcesCopy: false, now: cluster.now)
        return try part.plan(to: target.group == .none ? .new : .found(target.group), in: cluster)
    }

    /// Plans to hand a part of the group over to another group on the same disks. A faster repair is not worth a copy
    /// to every replica.
    private func planDivision(of group: Group, limit: UInt64, in cluster: any ClusterView)
        throws(DatabaseError) -> ShardPlan
    {
        let part = try Part(of: group.id, in: cluster)
        let disks = Set(group.placements.map(\.diskID))
        // The margin keeps the target from being divided next.
        let sibling = cluster.groupsWithSpace(for: 0, of: part.table, except: group.id).first {
            Set($0.record.placements.map(\.diskID)) == disks
                && cluster.shards.bytes(in: $0.record.id) + part.bytes <= limit / 8 * 7
        }
        let nodes = group.placements.map(\.node)
        // The leader stays, so that no node's load changes.
        let leader = nodes.filter { $0 == cluster.serving(group.id) }
        let target: MoveTarget =
            sibling.map { .found($0.record.id) }
            ?? .newOn(leader + nodes.filter { !leader.contains($0) })
        let plan = try part.plan(to: target, in: cluster)
        guard plan.work.isHandover else {
            throw DatabaseError(.refused, "its shards cannot be handed over now")
        }
        return plan
    }
}

/// What a group gives away: its largest movable shard. If that holds over half of the group's bytes, only one half of
/// it moves, or else the target group would become too large in turn.
private struct Part {
    let table: Table
    let isHalf: Bool
    private let size: ShardReport

    var bytes: UInt64 { isHalf ? size.bytes / 2 : size.bytes }

    init(of group: GroupID, in cluster: any ClusterView) throws(DatabaseError) {
        let total = cluster.shards.bytes(in: group)
        // Shards far below the average are not worth a move.
        let bytesMin = total / UInt64(4 * max(1, cluster.shards.count(in: group)))
        var best: (shard: Shard, size: ShardReport)?
        for shard in cluster.shards.elements where shard.group == group {
            guard let size = cluster.shards.count(of: shard),
                size.bytes > best?.size.bytes ?? bytesMin,
                cluster.tables.isActive(shard.table),
                size.bytes > total / 2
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
        (self.table, self.size, isHalf) = (table, size, size.bytes > total / 2)
    }

    func plan(to target: MoveTarget, in cluster: any ClusterView) throws(DatabaseError) -> ShardPlan
    {
        guard isHalf else {
            return try cluster.shardPlanner.plan(moveOf: size.shard, to: target, now: cluster.now)
        }
        var split = try cluster.shardPlanner.plan(
            split: SplitRequest(
                table: table.name, shard: size.shard,
                at: table.partitioning == .range ? size.middle : nil, to: target),
            now: cluster.now)
        split.grounds = "the shard has most of the group's bytes"
        return split
    }
}
