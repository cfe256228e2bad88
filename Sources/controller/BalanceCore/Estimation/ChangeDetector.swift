// Detects changes of load and capacity, to tell new problems from old ones. Such changes end balancing rounds, backoffs
// and the cooldown of shards.

import KVBase

/// Records when the cluster's capacity (its eligible nodes and their weights) and each node's leader load last changed.
/// Changes caused by balancing are not counted.
public struct ChangeHistory: Equatable, Sendable {
    /// The minimum lag of load reports. A change detected within this time after an event is taken to precede it.
    private static let delay = Nanoseconds.seconds(3)

    fileprivate var capacity: Instant?
    fileprivate var loads: [NodeID: Instant] = [:]

    public init() {}

    /// Whether the capacity, or the load of the node, has changed within the last `age`.
    public func hasChanged(_ node: NodeID, within age: Nanoseconds, now: Instant) -> Bool {
        capacity.map { now - $0 < age } == true
            || loads[node].map { now - $0 + Self.delay < age } == true
    }

    func hasCapacityChanged(since: Instant) -> Bool { capacity.map { $0 > since } ?? false }

    func lastLoadChange(of node: NodeID) -> Instant? { loads[node] }

    /// Returns when the node's load last changed, or nil unless that was more than `delay` after `since`.
    func loadChange(of node: NodeID, since: Instant) -> Instant? {
        loads[node].flatMap { $0 > since + Self.delay ? $0 : nil }
    }
}

/// Detects changes of the workload by comparing each group's load with a baseline, which is adjusted for the balancer's
/// own moves. It mainly compares request rates, because the cost of a request depends on batching, and so on the
/// layout.
struct ChangeDetector: Sendable {
    /// How long a new controller learns the nodes and their load before it detects changes.
    private static let warmUp = Nanoseconds.seconds(15)
    /// How long a group's load must deviate to count as a change. It is longer than a move disturbs load reports.
    private static let persistence = Nanoseconds.seconds(4)

    private static let capacityMemory = Nanoseconds.seconds(600)
    private static let capacitiesMax = 8

    private struct Baseline: Sendable {
        var load = Load.zero
        /// The tolerated error of `load` in requests per second. It is nonzero after a shard move, whose load is only
        /// estimated.
        var slack = 0
        var deviatesSince: Instant?
    }

    private(set) var history = ChangeHistory()
    private var baselines: [GroupID: Baseline] = [:]
    /// The recent sets of eligible nodes with their weights, the current one last.
    private var capacities: [(weights: [NodeID: Int], seenAt: Instant)] = []
    private var startedAt: Instant?
    /// When the current workload change began, or nil if none is in progress. Load reports take `LoadEstimates.lag` to
    /// reflect a change fully, so further deviations within that time count as the same change.
    private var onset: Instant?
    /// When a shard last moved to another group. It is nil again once the baselines are taken from load reports instead
    /// of predicted loads.
    private var lastHandover: Instant?

    /// Records the nodes' current weights. Returns true if this set of weights has not been seen within
    /// `capacityMemory`, so that a flapping node does not count as a capacity change and end backoffs again and again.
    private mutating func recordCapacity(_ weights: [NodeID: Int], now: Instant) -> Bool {
        let known = capacities.lastIndex {
            $0.weights == weights && now - $0.seenAt <= Self.capacityMemory
        }
        if let known { capacities.remove(at: known) }
        capacities = capacities.suffix(Self.capacitiesMax - 1) + [(weights, now)]
        return known == nil
    }

    /// Compares the layout with the baselines, and updates `history`. Call this once a second.
    mutating func observe(_ layout: Layout, now: Instant) {
        let present = Dictionary(
            uniqueKeysWithValues: layout.eligible.map { (layout.id($0), layout.nodes[$0].weight) })
        let isNewCapacity = recordCapacity(present, now: now)
        let startedAt = startedAt ?? now
        self.startedAt = startedAt
        guard now - startedAt >= Self.warmUp else { return rebase(on: layout) }
        if isNewCapacity { history.capacity = now }

        let changed = changedGroups(in: layout, now: now)
        if onset == nil { onset = changed.map(\.since).min() }
        if let onset {
            for (group, _) in changed {
                for node in group.leader.map({ [$0] }) ?? group.members {
                    history.loads[layout.id(node)] = onset
                }
            }
            guard now - onset >= LoadEstimates.lag else { return }
            self.onset = nil
            rebase(on: layout)
        } else if let last = lastHandover, now - last >= LoadEstimates.lag,
            baselines.values.allSatisfy({ $0.deviatesSince == nil })
        {
            lastHandover = nil
            rebase(on: layout)
        }
    }

    /// Moves a shard's share of the baseline load from its old group to its new one. `whole` is the old group's
    /// estimated load before the move.
    mutating func record(_ handover: RunningMoves.Handover, of whole: Load, now: Instant) {
        var source = baselines[handover.source] ?? Baseline()
        var receiver = baselines[handover.receiver] ?? Baseline()
        let part = source.load.scaled(
            handover.load.requests, of: max(whole.requests, handover.load.requests))
        source.slack = max(1, source.slack, whole.requests / 5)
        receiver.slack = max(receiver.slack, source.slack)
        (source.load, receiver.load) = (source.load - part, receiver.load + part)
        (baselines[handover.source], baselines[handover.receiver]) = (source, receiver)
        lastHandover = now
    }

    private mutating func rebase(on layout: Layout) {
        baselines = Dictionary(
            uniqueKeysWithValues: layout.groups.map { group in
                let slack = lastHandover == nil ? 0 : baselines[group.id]?.slack ?? 0
                return (group.id, Baseline(load: group.load, slack: slack))
            })
    }

    private mutating func changedGroups(in layout: Layout, now: Instant)
        -> [(group: Layout.Group, since: Instant)]
    {
        let before = layout.groups.reduce(0) { $0 + (baselines[$1.id]?.load.requests ?? 0) }
        let growth = layout.requests.scaled(1_000, of: before)
        return layout.groups.compactMap { group in
            var baseline = baselines[group.id] ?? Baseline()
            let deviates = Self.deviates(group, from: baseline, growth: growth, layout.target)
            guard deviates || baseline.deviatesSince != nil else { return nil }
            baseline.deviatesSince = deviates ? baseline.deviatesSince ?? now : nil
            baselines[group.id] = baseline
            return baseline.deviatesSince.flatMap {
                now - $0 >= Self.persistence ? (group, $0) : nil
            }
        }
    }

    /// Whether the group's load differs significantly from its baseline. `growth` is the cluster's request rate in
    /// thousandths of its baseline; uniform growth does not count, because it leaves the best layout unchanged.
    private static func deviates(
        _ group: Layout.Group, from baseline: Baseline, growth: Int, _ target: Int
    ) -> Bool {
        let (old, new) = (baseline.load, group.load)
        if baseline.slack == 0, !group.isBursty, new.leader > 3 * old.leader + target / 4 {
            return true
        }
        let (grown, larger) = (old.requests.scaled(growth), max(old.requests, new.requests))
        let gap =
            max(new.requests - max(old.requests, grown), min(old.requests, grown) - new.requests)
            - baseline.slack - larger.squareRoot
        return gap > old.requests / 4
            && max(old.leader, new.leader).scaled(gap, of: larger) > target / 4
    }
}
