// Answers the questions of the planner's goals.

import BalanceCore
import KVBase
import ShardCore

extension BalanceInput: GoalSource {
    func obstacle(in id: GroupID, to goal: GoalName) -> String? {
        guard !cluster.operations.isBusy(id), let group = cluster.groups[id] else {
            return "group \(id) is busy with another operation"
        }
        // `StepHolds` is stricter with the steps that are not urgent.
        if goal == .space { return cluster.obstacle(in: group, isUrgent: true) }
        guard goal == .groupRate else {
            return cluster.obstacle(in: group) ?? cluster.unrest(in: group, within: quiet)
        }
        let waits =
            cluster.isRefused(.hotShard, .group(id)) || cluster.leaderTransfers.isPending(id)
            || cluster.isProposed(.hotShard) { $0.group == id }
        return waits ? "group \(id) waits for an earlier step" : nil
    }

    func mayMove(_ id: ShardID, for goal: GoalName) -> Bool {
        guard let shard = cluster.shards[id] else { return false }
        let isRested =
            goal == .groupRate
            ? holds.withFullCooldowns.onMove(of: id) == nil
            : requested?.allows(id, for: goal, in: cluster) ?? holds.isRested(id)
        return isRested && cluster.keyspace.allowsMove(of: shard)
            && cluster.operations.altering(shard.table) == nil
    }

    func sizedShards(in group: GroupID) -> [LoadedShard] {
        let shards = cluster.shards
        return shards.elements.filter { $0.group == group }.compactMap { shard in
            shards.size(of: shard.id).map {
                LoadedShard(
                    id: shard.id, epoch: shard.epoch, load: cluster.load(of: shard.id),
                    bytes: Int(clamping: $0.bytes))
            }
        }
    }

    func sizeCuts(of id: ShardID) -> [KeyProfile.Cut] {
        guard let shard = cluster.shards[id], let table = cluster.tables[shard.table],
            table.state == .active, cluster.keyspace.allowsSplit(of: shard),
            let size = cluster.shards.reports[id],
            // The parts of a smaller shard would be merged again.
            requested != nil || size.bytes / 2 > cluster.runtime[.mergeBytes]
        else { return [] }
        return ShardCuts(shard: shard, table: table).bySize(size, cluster.loads.shards[id])
    }

    func takesRelief(_ id: GroupID) -> Bool {
        guard let group = cluster.groups[id], group.record.state == .active else { return false }
        return !cluster.operations.isBusy(id) && cluster.spaceForShards(in: group) != nil
            && group.record.placements.allSatisfy {
                cluster.nodes[$0.node]?.isFit(disk: $0.disk) == true
            }
    }

    func spare() -> NodeID? {
        cluster.placer(now: cluster.now).spares.dropLast(Int(cluster.runtime[.sparesReserved]))
            .first
    }

    func describe(_ subject: TextSubject) -> String {
        switch subject {
        case .node(let id): cluster.name(id)
        case .shard(let id): cluster.shards[id].map(cluster.title) ?? "shard \(id)"
        case .bytes(let bytes): quantity(UInt64(clamping: bytes))
        case .count(let count): groupedDigits(UInt64(clamping: count))
        }
    }

    func division(of id: ShardID) -> ShardDivision {
        var division = ShardDivision()
        guard let shard = cluster.shards[id], let table = cluster.tables[shard.table],
            let load = cluster.loads.shards[id]
        else { return division }
        let cuts = ShardCuts(shard: shard, table: table)
        let pattern = load.pattern(in: table.partitioning)
        if let pattern {
            division.remarks = ["\(describe(pattern, table.id)): a split cannot spread that load"]
        }
        if !cluster.keyspace.allowsSplit(of: shard) {
            division.remarks.append(cluster.keyspace.reason(keeping: shard.table))
        } else if let hold = holds.withFullCooldowns.onSplit(of: id) {
            division.cut = .blocked(hold)
        } else if let pattern {
            division.cut = separate(pattern, load, cuts)
        } else if load.median == nil, cuts.unsampledMiddle(cluster.shards.reports[id]) == nil {
            division.cut = .blocked(
                "too few of its requests were sampled to find where to split it")
        } else {
            division.cut = .median
        }
        return division
    }

    /// Returns the split that separates a hot key, or the newest keys of sequential writes, from the shard's other
    /// requests. Returns nil if there is no such split, as for sequential reads.
    private func separate(_ pattern: LoadPattern, _ load: ShardLoad, _ cuts: ShardCuts)
        -> ShardDivision.Cut?
    {
        switch pattern {
        case .oneKey(let key, _):
            let sides = cuts.aroundHottestKey(load).map { cut in
                let isLower = compareBytes(cut.key, key) <= 0
                let below = load.operations.share(UInt64(cut.loadBelow))
                return (
                    key: cut.key, isLower: isLower, rate: isLower ? below : load.operations - below
                )
            }
            return sides.max { $0.rate < $1.rate }.map {
                .at($0.key, $0.isLower ? .lower : .upper, requests: Int($0.rate))
            }
        case .writesInOrder:
            // The newest keys have almost no bytes to copy. Do not split them off again if the shard has just moved.
            guard holds.withFullCooldowns.onMove(of: load.shard) == nil,
                let newest = load.spread.marks.last?.key
            else { return nil }
            return cuts.cut(near: newest).map { .at($0, .upper, requests: Int(load.writes)) }
        case .readsInOrder: return nil
        }
    }

    private func describe(_ pattern: LoadPattern, _ table: TableID) -> String {
        switch pattern {
        case .oneKey(let key, let percent):
            "the key \(cluster.keyText(key, of: table)) alone takes \(percent) % of those"
        case .writesInOrder: "its keys are written sequentially"
        case .readsInOrder: "its keys are read sequentially"
        }
    }
}
