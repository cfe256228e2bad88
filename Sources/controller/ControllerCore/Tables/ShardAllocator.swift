import BalanceCore
import KVBase
import QuorumCore
import ShardCore

/// Places the first shards of a new table in groups, within the limits of each group.
enum ShardAllocator {
    /// Returns the groups on which a new table may be placed. A group without a majority is used only if there is no
    /// other, and never once it has lacked one for 10 minutes. A group for quorum tables is skipped while an owner is
    /// missing or being replaced, since all its shards change together.
    static func eligibleGroups(of kind: GroupKind, _ cluster: ClusterRecords) -> [GroupID] {
        let usable = cluster.groups.ids(of: kind).filter { id in
            !cluster.isGivenUp(id)
                && (kind.isRaftGroup
                    || cluster.operations.working(on: id) == nil
                        && cluster.groups[id]?.lacking ?? 0 == 0)
        }
        let available = usable.filter { !cluster.hasLostMajority($0) }
        return available.isEmpty ? usable : available
    }

    /// Creates the shards of a new table, spreads them over the `eligible` groups, and adds them to those groups' shard
    /// counts. Prefers groups that have space. Throws if a group would exceed its limits on shards.
    static func newShards(
        of table: Table, _ ranges: [KeyRange], on eligible: [GroupID],
        _ cluster: inout ClusterRecords
    ) throws(DatabaseError) -> [Shard] {
        // A quorum table never moves a shard, so it needs all of its groups from the start.
        let small = eligible.filter {
            table.quorum != nil || cluster.capacity(of: $0)?.isLarge != true
        }
        let withSpace = small.filter { table.quorum != nil || cluster.space.headroom(in: $0) > 0 }
        let eligible = [withSpace, small].first { !$0.isEmpty } ?? eligible
        let assignment: [GroupID]
        switch table.partitioning {
        case .range:
            assignment = ShardPlanner.spread(
                count: ranges.count, over: eligible.map { ($0, cluster.shards.count(in: $0)) })
        case .hash:
            assignment = ShardPlanner.assign(virtualRanges: ranges.count, groups: eligible)
        }
        if let objection = lackOfSpace(for: ranges, on: assignment, cluster) { throw objection }
        return zip(ranges, assignment).map { range, group in
            let shard = Shard(
                id: IDAllocators.take(&cluster.ids.shard), table: table.id, range: range,
                group: group,
                epoch: Epoch(1), state: .creating)
            cluster.shards.plan(shard)
            return shard
        }
    }

    /// Returns an error if adding the shards `ranges` to the groups in `assignment` would exceed a group's limit on the
    /// number of shards, or on the total size of their boundary keys. Returns nil if they fit.
    static func lackOfSpace(
        for ranges: [KeyRange], on assignment: [GroupID], _ cluster: ClusterRecords
    ) -> DatabaseError? {
        func bytes(_ range: KeyRange) -> Int { range.byteCount + 80 }
        // Both for look-up only.
        var counts: [GroupID: Int] = [:]
        var keyBytes: [GroupID: Int] = [:]
        for (range, group) in zip(ranges, assignment) {
            counts[group, default: 0] += 1
            keyBytes[group, default: 0] += bytes(range)
        }
        // With short keys, a group always reaches its limit on the number of shards first.
        if ranges.contains(where: { bytes($0) > 300 }) {
            for shard in cluster.shards.elements where keyBytes[shard.group] != nil {
                keyBytes[shard.group]! += bytes(shard.range)
            }
        }
        for group in assignment {
            let count = cluster.shards.count(in: group) + (counts[group] ?? 0)
            if count > Limits.groupShardsMax {
                return DatabaseError(
                    .tooLarge,
                    "group \(group) would hold \(count) shards, but the limit is "
                        + "\(Limits.groupShardsMax); request fewer shards, drop tables, or move "
                        + "shards to a new group (kvctl shard move)"
                )
            }
            if keyBytes[group] ?? 0 > Limits.groupStateBytesMax {
                return DatabaseError(
                    .tooLarge,
                    "the shard boundary keys in group \(group) would total "
                        + "\(keyBytes[group] ?? 0) bytes, but the limit is "
                        + "\(Limits.groupStateBytesMax); use shorter split keys, drop tables, or "
                        + "move shards to a new group (kvctl shard move)")
            }
        }
        return nil
    }

    /// Returns the replicas that own each new shard of a quorum table. They all start empty, so none needs a copy.
    static func firstOwners(
        of shards: [Shard], in newGroups: [GroupRecord], epoch: Epoch = Epoch(1),
        _ cluster: ClusterRecords
    ) -> [OwnerRecord] {
        // The groups of a table that was created a moment ago may not be stored yet either.
        let unstored = newGroups + cluster.groups.planned
        return shards.compactMap { shard in
            let group =
                unstored.first { $0.group.id == shard.group }
                ?? cluster.groups[shard.group]?.current
            guard let group else { return nil }
            let placement = QuorumPlacement(
                epoch: epoch, owners: group.group.placements.map(\.replica),
                hintReplicas: group.hintReplicas)
            return OwnerRecord(
                shard: shard.id, placement: placement,
                firsts: placement.owners + placement.hintReplicas)
        }
    }
}
