// What a round promised, and the verdict on it.

import KVBase

struct Prediction: Sendable {
    /// The shortest `payoffTime`: how long the load must stay put to justify copies that lower the busiest node's load
    /// by the mean node load. Smaller gains take proportionally longer.
    private static let payoffMin = Nanoseconds.seconds(20)
    /// The smallest gain assumed when computing `payoffTime`, in thousandths of the mean node load, so that
    /// `payoffTime` is bounded.
    private static let gainMin = 125
    /// How much the CPU times of idle nodes differ, in microseconds per second.
    private static let idleScatter = 3_000

    let check: DecisionCheck
    let madeAt: Instant
    /// The nodes whose load the round changes.
    let affected: [NodeID]
    /// The load of the busiest node that the round affects, in thousandths of the mean, before the round and as
    /// predicted after it. It is judged separately from the cluster's imbalance, because a node that the round cannot
    /// help would mask a failure on the others.
    private let affectedImbalance: (before: Int, expected: Int)
    /// Whether the load is expected to grow, because clients of a saturated node send more once it is relieved.
    private let expectsGrowth: Bool
    private let initialCost: Int
    /// The total leader cost and request rate of all groups that the prediction assumes.
    private var assumed = (cost: 0, requests: 0)
    /// How long the distribution of load must stay unchanged for the round's copies to be worth their cost.
    let payoffTime: Nanoseconds
    /// Whether the load on an affected node changed before the round's copies paid off (`payoffTime`). It is recorded
    /// immediately, because the change history keeps only each node's last change.
    private(set) var wasOutrun = false

    init(_ forecast: Forecast, id: UInt64, now: Instant) {
        let (before, nodes) = (forecast.before, forecast.affected)
        check = forecast.check(id: id)
        madeAt = now
        let gain = forecast.bytes > 0 ? Int(check.before) - Int(check.expected) : 1_000
        payoffTime = Nanoseconds(
            Self.payoffMin.count * 1_000 / UInt64(min(1_000, max(Self.gainMin, gain))))
        initialCost = Self.cost(before)
        affected = nodes.map(before.id)
        affectedImbalance = (before.imbalance(of: nodes), forecast.after.imbalance(of: nodes))
        expectsGrowth = nodes.contains { before.nodes[$0].utilization >= Thresholds.saturatedCPU }
        observe(before, now: now)
    }

    /// Raises the assumed total load to the load in `layout`, but only for `LoadEstimates.lag` after the prediction was
    /// made. Reports of a new load are still rising then, which must not count as a change of workload.
    mutating func observe(_ layout: Layout, now: Instant) {
        guard now - madeAt <= LoadEstimates.lag else { return }
        assumed = (max(assumed.cost, Self.cost(layout)), max(assumed.requests, layout.requests))
    }

    mutating func observe(_ changes: ChangeHistory) {
        // Relieving a saturated node changes the load by itself.
        guard !expectsGrowth else { return }
        let times = affected.compactMap { changes.loadChange(of: $0, since: madeAt) }
        if times.contains(where: { $0 - madeAt < payoffTime }) { wasOutrun = true }
    }

    /// The highest total load reported just after the round began, in thousandths of the initial load; at most 2,000. A
    /// new load shows in CPU utilization sooner than in the reports.
    var rise: Int { min(2_000, assumed.cost.scaled(1_000, of: initialCost)) }

    func hasLoadFallen(in layout: Layout) -> Bool {
        // The round may have begun at the height of a burst.
        Self.cost(layout) < assumed.cost / (layout.isBursty ? 10 : 2)
    }

    /// Whether the cluster's capacity, or the load of a node that the round affects, has changed since the prediction
    /// was made.
    func isOutdated(by changes: ChangeHistory) -> Bool {
        changes.hasCapacityChanged(since: madeAt)
            || affected.contains { changes.loadChange(of: $0, since: madeAt) != nil }
    }

    /// Returns an inconclusive result, for a balancing round that ends before its effect is measured.
    func abandoned(in layout: Layout) -> RoundResult {
        result(
            .inconclusive, measured: layout.cpuImbalance(\.recent).imbalance, wasFutile: wasOutrun)
    }

    /// Whether the imbalance in measured CPU time is at most 10% above the predicted one.
    func isBorneOut(in layout: Layout, isBursty: Bool) -> Bool {
        let cpu = layout.cpuImbalance(\.long)
        // In a pause between bursts, all nodes are equally idle.
        return cpu.imbalance <= Int(check.expected).scaled(1_100)
            && (!isBursty || cpu.mean * 2 >= layout.mean)
    }

    /// Compares the measured imbalance with the prediction, and returns whether it was met, missed or is inconclusive
    /// because the load changed. `best` is the lowest imbalance that the indivisible load allows in any layout.
    func verdict(in layout: Layout, _ changes: ChangeHistory, best: Int) -> RoundResult {
        let cpu = layout.cpuImbalance(\.long)
        let nodes = affected.compactMap { layout.index(of: $0) }
        let noise = (nodes.map { layout.nodes[$0].error }.max() ?? 0).scaled(2_000, of: layout.mean)
        /// Returns the highest imbalance that counts as success. Three quarters of the predicted gain suffice.
        func limit(before: Int, expected: Int, margin: Int) -> Int {
            expected + max(margin, min(before - expected, expected) / 4) + noise
        }
        func achieves(atBest best: Int) -> Bool {
            let (all, own) = (max(Int(check.expected), best), max(affectedImbalance.expected, best))
            // Nodes also use CPU time that they attribute to no group.
            let margin = all / 10 + Self.idleScatter.scaled(1_000, of: cpu.mean)
            return cpu.imbalance <= limit(before: Int(check.before), expected: all, margin: margin)
                && layout.imbalance(of: nodes)
                    <= limit(
                        before: affectedImbalance.before, expected: own, margin: max(30, best / 10))
        }
        let isAchieved = achieves(atBest: best)
        let growth = layout.requests - assumed.requests
        let hasMoved = layout.eligible.contains {
            changes.loadChange(of: layout.id($0), since: madeAt) != nil
        }
        let isResized =
            abs(growth) > assumed.requests / 4 && !(expectsGrowth && growth > 0 && isAchieved)
        if hasMoved || isResized {
            let wasFutile = !isAchieved && !hasMoved || hasLoadFallen(in: layout)
            return result(.inconclusive, measured: cpu.imbalance, wasFutile: wasFutile)
        }
        var result = result(
            isAchieved ? .met : .missed, measured: cpu.imbalance, wasFutile: !isAchieved)
        result.isLimitedByLoad = isAchieved && !achieves(atBest: 0)
        return result
    }

    private func result(_ verdict: DecisionCheck.Verdict, measured: Int, wasFutile: Bool)
        -> RoundResult
    {
        var check = check
        (check.verdict, check.measured) = (verdict, UInt32(clamping: measured))
        return RoundResult(check: check, wasFutile: wasFutile)
    }

    private static func cost(_ layout: Layout) -> Int {
        layout.groups.reduce(0) { $0 + $1.load.leader }
    }
}
