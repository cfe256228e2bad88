// No group stays above a `split.rate` that the operator has set.

import KVBase

/// A group that has been above `split.rate` for `split.sustain`.
public struct HotGroup: Hashable, Sendable {
    public var group: GroupID
    /// The group's requests per second, which exceed `limit`.
    public var rate: UInt64
    public var limit: UInt64
    public var since: Instant
    /// Why the last search found no step to relieve the group.
    public var obstacle: String?
}

struct GroupRateGoal: Goal {
    private static let attemptsMax = 8
    /// How long after a split or move there may be too few key samples. Finding no step during this
    /// time is not reported.
    private static let samplingTime = Nanoseconds.seconds(20)

    /// A group whose average rate since `since` is above the limit.
    private struct Excess: Sendable {
        let since: Instant
        var lastAbove: Instant
        /// The accumulated number of requests in excess of the rate limit. Each second below the limit reduces it.
        var surplus = 0
        var hasPaused = false
        var sampledAt = Instant.origin
        var obstacle: String?
    }

    let name = GoalName.groupRate
    private var excesses: [GroupID: Excess] = [:]
    private var now = Instant.origin

    /// The groups whose request rate is above `split.rate`, in order of ID, including those that have been above it for
    /// less than `split.sustain`.
    var groupsAboveLimit: [GroupID] { excesses.keys.sorted() }

    func hotGroups(in layout: Layout) -> [HotGroup] {
        groupsAboveLimit.compactMap { id in
            guard let limit = layout.policy.groupRateMax, let excess = excesses[id],
                now - excess.since >= layout.policy.reliefSustain ?? .zero,
                let rate = layout[id]?.reportedRate, rate > limit
            else { return nil }
            return HotGroup(
                group: id, rate: UInt64(rate), limit: UInt64(limit), since: excess.since,
                obstacle: excess.obstacle)
        }
    }

    /// Updates which groups are above `split.rate`. Call this once a second. A group whose rate falls below it still
    /// counts until its average is down to the limit, or for twice `split.sustain`.
    mutating func observe(_ layout: Layout, now: Instant) {
        let (known, memory) = (excesses, (layout.policy.reliefSustain ?? .zero) * 2)
        (self.now, excesses) = (now, [:])
        guard let limit = layout.policy.groupRateMax else { return }
        for group in layout.groups {
            let rate = group.reportedRate ?? 0
            var excess = known[group.id] ?? Excess(since: now, lastAbove: now)
            if rate > limit { excess.lastAbove = now } else { excess.hasPaused = true }
            guard excess.surplus + rate > limit, now - excess.lastAbove < memory else { continue }
            excess.surplus = min(
                limit.scaled(Int(memory.count / 1_000_000)), excess.surplus + rate - limit)
            excesses[group.id] = excess
        }
    }

    mutating func record(_ impasse: Impasse) {
        excesses[impasse.group]?.obstacle = impasse.obstacle
    }

    mutating func recordChangedShards(in group: GroupID, now: Instant) {
        // What is left of bursts must be averaged again, or the group would be split to fit their peak.
        guard let excess = excesses.removeValue(forKey: group), !excess.hasPaused else { return }
        excesses[group] = Excess(
            since: excess.since, lastAbove: excess.lastAbove, sampledAt: now + Self.samplingTime)
    }

    func search(in layout: Layout, _ source: any GoalSource, offer: (GoalStep) -> StepResponse)
        -> [Impasse]
    {
        let due = hotGroups(in: layout).filter { source.obstacle(in: $0.group, to: name) == nil }
        var impasses: [Impasse] = []
        for hot in due.prefix(Self.attemptsMax) {
            guard let excess = excesses[hot.group], let group = layout[hot.group] else { continue }
            var relief = GroupRelief(
                group, above: Int(hot.limit), for: now - hot.since, isBursty: excess.hasPaused,
                layout, source)
            guard let impasse = relief.search(offer) else { break }
            if now >= excess.sampledAt { impasses.append(impasse) }
        }
        return impasses
    }

    func objection(to change: LayoutChange, in layout: Layout) -> String? {
        switch change {
        case .shard(let load, let from, let to, _), .merge(let load, let from, let to):
            guard let limit = layout.policy.groupRateMax, layout.policy.relief != .off, from != to,
                load.requests > 0, (layout[to]?.load.requests ?? 0) + load.requests > limit
            else { return nil }
            return "group \(to) would exceed split.rate"
        case .leader, .replica, .newGroup: return nil
        }
    }

    /// Keeps lower-priority goals from moving or splitting the shards of groups above `split.rate`.
    func restrict(_ layout: inout Layout) {
        guard layout.policy.relief != .off else { return }
        for group in groupsAboveLimit { layout.update(group) { $0.shardObstacle = .splitRate } }
    }
}
