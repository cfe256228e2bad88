// The load of groups and shards, as their leaders or owners last reported it.

import KVBase
import ShardCore

public struct Loads: Sendable {
    /// The time and the shards of a node's latest load report.
    private struct Report: Sendable {
        var at: Instant
        /// The shards that the report listed, busiest first.
        var shards: [ShardID]
    }

    /// Reports older than this are ignored. Nodes send one about once a second.
    private static let ageMax = Nanoseconds.seconds(5)
    /// How long the estimated load of a split or moved shard is kept. By then its leader has reported the real load,
    /// unless the shard is idle.
    private static let patience = Nanoseconds.seconds(3)

    public private(set) var groups = SortedRecords<GroupID, GroupLoad>()
    public private(set) var shards = SortedRecords<ShardID, ShardLoad>()
    private var reports = SortedRecords<NodeID, Report>()
    /// The per-owner reports from which the loads of quorum groups are summed.
    private var owners = SortedRecords<GroupID, OwnerLoads>()
    /// Recently split or moved shards, whose load is estimated until a leader reports it.
    private var estimates: [(shard: ShardID, at: Instant)] = []

    public func operations(of group: GroupID) -> UInt64 { groups[group]?.operations ?? 0 }
    public func operations(of shard: ShardID) -> UInt64 { shards[shard]?.operations ?? 0 }

    func isRecent(_ node: NodeID, now: Instant) -> Bool {
        reports[node].map { now - $0.at <= Self.ageMax } ?? false
    }

    /// The shards that a node named in its newest report, busiest first.
    func shards(namedBy node: NodeID) -> [ShardID] { reports[node]?.shards ?? [] }

    /// Returns the shards in these nodes' newest load reports, and all shards whose load is an estimate, sorted by ID.
    func shards(knownOn nodes: [NodeID]) -> [ShardID] {
        Set(nodes.flatMap(shards(namedBy:)) + estimates.map(\.shard)).sorted()
    }

    /// Estimates the share of a shard's requests below the key, out of `KeySpread.whole`. Returns nil if it is unknown.
    func requestsBelow(_ cut: Bytes, in shard: ShardID) -> UInt64? {
        guard let load = shards[shard] else { return nil }
        return load.median == cut ? KeySpread.whole / 2 : load.spread.below(cut)
    }

    /// Records a node's load report. Shards that it no longer lists have no load, unless `isElsewhere` says that
    /// another node leads them now.
    mutating func observe(
        _ report: LoadReport, of node: NodeID, now: Instant, isElsewhere: (ShardID) -> Bool
    ) {
        for load in report.groups { groups.set(load, for: load.group) }
        let named = report.shards.map(\.shard)
        let old = estimates.filter { now - $0.at >= Self.patience }.map(\.shard)
        for shard in shards(namedBy: node) + old
        where !named.contains(shard) && !isElsewhere(shard) {
            shards.remove(shard)
        }
        estimates.removeAll { named.contains($0.shard) || shards[$0.shard] == nil }
        for load in report.shards { shards.set(load, for: load.shard) }
        reports.set(Report(at: now, shards: named), for: node)
    }

    /// Adds one node's part of a quorum group's load to the totals of the group and its shards. `named` is the load
    /// that the node reported for those shards. Call this after `observe`.
    mutating func share(
        _ group: GroupLoad, _ named: [ShardLoad], of node: NodeID, now: Instant
    ) {
        var parts = owners[group.group] ?? OwnerLoads()
        let former = parts.shards
        parts.observe(group, named, of: node, now: now, ageMax: Self.ageMax)
        owners.set(parts, for: group.group)
        groups.set(parts.total(of: group.group), for: group.group)
        let present = parts.shards
        for load in former where !present.contains(where: { $0.shard == load.shard }) {
            shards.remove(load.shard)
        }
        for load in present { shards.set(load, for: load.shard) }
    }

    /// Updates the load estimates for shards that were split or moved, so that a group that has just received load does
    /// not look idle until its leader reports. Call this before applying `changed` to `known`.
    mutating func follow(_ changed: [Shard], in known: Shards, now: Instant) {
        if changed.count == 2, known[changed[1].id] == nil {
            cut(changed[0], changed[1], now: now)
        }
        for shard in changed {
            guard let former = known[shard.id]?.group, former != shard.group else { continue }
            move(shard.id, from: former, to: shard.group)
            estimates.append((shard.id, now))
        }
    }

    /// Divides a split shard's load between its two halves, equally if the key distribution is unknown. The estimates
    /// keep the old epoch, so that rules act only on real reports of the new shards.
    private mutating func cut(_ lower: Shard, _ upper: Shard, now: Instant) {
        guard let whole = shards[lower.id], whole.epoch < lower.epoch else { return }
        let below = requestsBelow(upper.range.start, in: lower.id) ?? KeySpread.whole / 2
        let reads = UInt32(UInt64(whole.reads).share(below))
        let writes = UInt32(UInt64(whole.writes).share(below))
        shards.set(
            ShardLoad(
                shard: lower.id, epoch: whole.epoch, reads: reads, writes: writes,
                cost: whole.cost.share(below)),
            for: lower.id)
        shards.set(
            ShardLoad(
                shard: upper.id, epoch: whole.epoch, reads: whole.reads - reads,
                writes: whole.writes - writes, cost: whole.cost - whole.cost.share(below)),
            for: upper.id)
        estimates.append((upper.id, now))
    }

    mutating func move(_ shard: ShardID, from source: GroupID, to target: GroupID) {
        guard let load = shards[shard] else { return }
        if groups[target] == nil {
            groups.set(GroupLoad(group: target, reads: 0, writes: 0), for: target)
        }
        groups.update(source) { group in
            group.reads -= min(load.reads, group.reads)
            group.writes -= min(load.writes, group.writes)
            group.cost -= load.cost
        }
        groups.update(target) { group in
            group.reads += min(load.reads, .max - group.reads)
            group.writes += min(load.writes, .max - group.writes)
            group.cost += load.cost
        }
    }

    /// Sets a shard's key distribution, for a forecast.
    mutating func assume(_ spread: KeySpread, of shard: ShardID) {
        shards.update(shard) { $0.spread = spread }
    }

    mutating func forget(_ group: GroupID) {
        groups.remove(group)
        owners.remove(group)
    }

    mutating func forget(_ shard: ShardID) { shards.remove(shard) }
}
