// The part of the rule `split.hot` that keeps groups within a `split.rate` that the operator has set.

import KVBase
import ShardCore

/// A group that has been above `split.rate` for `split.sustain`.
public struct HotGroup: Hashable, Sendable {
    public var group: GroupID
    /// Requests per second, and the limit that they exceed.
    public var rate: UInt64
    public var limit: UInt64
    public var since: Instant
    /// Why the last attempt at relief found nothing to do.
    public var obstacle: String?
}

struct GroupRateRule: Rule {
    private static let attemptsMax = 8
    /// After a split or move, key samples may be too few for this long. That is no reason to give up for a minute.
    private static let samplingTime = Nanoseconds.seconds(20)

    /// A group whose average rate since `since` is above the limit.
    private struct Excess: Sendable {
        let group: GroupID
        let since: Instant
        var lastAbove: Instant
        /// Requests beyond the limit that pauses have not made up for.
        var surplus: UInt64 = 0
        var hasPaused = false
        var sampledAt = Instant.origin
        var obstacle: String?
    }

    private var excesses = SortedRecords<GroupID, Excess>()

    /// Whether this rule is in charge of the group's shards. Balancing by cost then leaves them alone.
    func claims(_ group: GroupID, in cluster: any ClusterView) -> Bool {
        excesses[group] != nil && cluster.mode(of: .hotShard) != .off
    }

    func hotGroups(in cluster: any ClusterView) -> [HotGroup] {
        guard let limit = cluster.runtime.explicit(.splitRate) else { return [] }
        return excesses.elements.compactMap { excess in
            guard cluster.now - excess.since >= cluster.runtime.time(.splitSustain),
                let rate = cluster.rate(of: excess.group, now: cluster.now), rate > limit
            else { return nil }
            return HotGroup(
                group: excess.group, rate: rate, limit: limit, since: excess.since,
                obstacle: excess.obstacle)
        }
    }

    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        guard let limit = cluster.runtime.explicit(.splitRate) else {
            excesses = SortedRecords()
            return []
        }
        measure(cluster, limit: limit)
        guard cluster.mode(of: .hotShard) != .off, cluster.hasRoomToAct(.hotShard) else {
            return []
        }
        let due = hotGroups(in: cluster).filter { hot in
            !cluster.isRefused(.hotShard, .group(hot.group))
                && !cluster.operations.isBusy(hot.group)
                && !cluster.leaderTransfers.isPending(hot.group)
                && !cluster.isProposed(.hotShard) { $0.group == hot.group }
        }
        var refusals: [Proposal] = []
        for hot in due.prefix(Self.attemptsMax) {
            guard let excess = excesses[hot.group] else { continue }
            var relief = GroupRelief(hot, isBursty: excess.hasPaused, in: cluster)
            if let plan = relief.plan() {
                // One plan in an evaluation: the next must see the target as taken.
                return refusals + [
                    Proposal(action: .shards(plan), origin: .hotShard, reason: relief.reason)
                ]
            }
            guard cluster.now >= excess.sampledAt else { continue }
            let obstacle = relief.obstacles.joined(separator: "; ")
            excesses.update(hot.group) { $0.obstacle = obstacle }
            refusals.append(
                Proposal(
                    action: .refusal(.group(hot.group)), origin: .hotShard,
                    reason: "\(relief.reason); \(obstacle)"))
        }
        return refusals
    }

    /// Each evaluation counts as a second. A pause ends the excess once it brings the average down to the limit, or has
    /// lasted twice `split.sustain`.
    private mutating func measure(_ cluster: any ClusterView, limit: UInt64) {
        let now = cluster.now
        let memory = cluster.runtime.time(.splitSustain) * 2
        let surplusMax = limit * (memory.count / 1_000_000_000)
        for load in cluster.loads.groups.elements
        where load.operations > limit || excesses[load.group] != nil {
            let rate = cluster.rate(of: load.group, now: now) ?? 0
            var excess =
                excesses[load.group] ?? Excess(group: load.group, since: now, lastAbove: now)
            if rate > limit { excess.lastAbove = now } else { excess.hasPaused = true }
            guard excess.surplus + rate > limit, now - excess.lastAbove < memory else {
                excesses.remove(load.group)
                continue
            }
            excess.surplus = min(surplusMax, excess.surplus + rate - limit)
            excesses.set(excess, for: load.group)
        }
    }

    mutating func observe(_ event: RuleEvent, now: Instant) {
        if case .groupDissolved(let group) = event { excesses.remove(group) }
        guard case .operationEnded(let record) = event, record.step == .done,
            let group = record.work?.source
        else { return }
        // What is left of bursts must be averaged again, or the group would be split to fit their peak.
        if excesses[group]?.hasPaused == true { excesses.remove(group) }
        excesses.update(group) { excess in
            excess.surplus = 0
            excess.obstacle = nil
            excess.sampledAt = now + Self.samplingTime
        }
    }

    /// Withdraws well below the limit, so that no proposal comes and goes.
    func objection(to proposed: OperationRecord, in cluster: any ClusterView) -> String? {
        guard proposed.rule == .hotShard, !cluster.rules.loadBalance.hasProposed(proposed),
            let limit = cluster.runtime.explicit(.splitRate),
            let rate = cluster.rate(of: proposed.group, now: cluster.now), rate <= limit / 5 * 4
        else { return nil }
        return "group \(proposed.group) serves \(Controller.counted(rate)) requests/s now"
    }

    func veto(_ change: LayoutChange, in cluster: any ClusterView) -> String? {
        guard let limit = cluster.runtime.explicit(.splitRate), cluster.mode(of: .hotShard) != .off
        else { return nil }
        switch change {
        case .dissolve(let id):
            return excesses.elements.first {
                cluster.groups[$0.group]?.kind == cluster.groups[id]?.kind
            }
            .map { "group \($0.group) is above split.rate" }
        case .shard(let shard, let group):
            let moved = cluster.loads.operations(of: shard)
            guard moved > 0, cluster.loads.operations(of: group) + moved > limit else { return nil }
            return "group \(group) would exceed split.rate"
        case .leader, .replica, .merge: return nil
        }
    }
}
