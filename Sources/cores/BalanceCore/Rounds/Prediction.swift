// What a round promised, and the verdict on it.

import KVBase

struct Prediction: Sendable {
    let check: DecisionCheck
    private let affected: [NodeID]
    private let eligible: [NodeID]
    private let madeAt: Instant
    /// The workload that it assumes: leader costs by group. For look-up only.
    private var assumed: [GroupID: Int] = [:]
    private var total = 0
    /// Groups whose load the round itself has changed.
    private var exchanged: Set<GroupID> = []

    init(_ forecast: Forecast, id: UInt64, now: Instant) {
        check = forecast.check(id: id)
        affected = forecast.affected.map(forecast.before.id)
        eligible = forecast.before.eligible.map(forecast.before.id)
        madeAt = now
        observe(forecast.before, now: now)
    }

    /// Reports of a load that has just begun still rise when the round starts. That is no change.
    mutating func observe(_ layout: Layout, now: Instant) {
        guard now - madeAt <= LoadEstimates.lag, Self.total(layout) > total else { return }
        total = Self.total(layout)
        for group in layout.groups { assumed[group.id] = group.load.leader }
    }

    mutating func noteExchange(between groups: [GroupID]) { exchanged.formUnion(groups) }

    func imbalance(in layout: Layout) -> Int {
        layout.imbalance(of: affected.compactMap { layout.index(of: $0) })
    }

    func concerns(_ node: NodeID) -> Bool { affected.contains(node) }

    func hasLoadFallen(in layout: Layout) -> Bool {
        // The round may have begun at the height of a burst.
        Self.total(layout) < total / (layout.isBursty ? 10 : 2)
    }

    /// Met if three quarters of the predicted gain were measured, allowing for noise.
    func verdict(in layout: Layout) -> DecisionCheck {
        let (measured, expected) = (imbalance(in: layout), Int(check.expected))
        let error =
            affected.compactMap { layout.index(of: $0) }.map { layout.nodes[$0].error }.max() ?? 0
        let tolerance =
            max(30, min(Int(check.before) - expected, expected) / 4)
            + error.scaled(2_000, of: layout.mean)
        var result = check
        result.measured = UInt32(clamping: measured)
        if measured <= expected + tolerance, Self.total(layout) > total / 10 {
            result.verdict = .met
        } else {
            result.verdict = hasChanged(layout) ? .inconclusive : .missed
        }
        return result
    }

    private func hasChanged(_ layout: Layout) -> Bool {
        abs(Self.total(layout) - total) > total / 4 || layout.eligible.map(layout.id) != eligible
            || layout.groups.contains {
                let before = assumed[$0.id] ?? 0
                return !exchanged.contains($0.id)
                    && abs($0.load.leader - before) > max(before, layout.target) / 4
            }
    }

    private static func total(_ layout: Layout) -> Int {
        layout.groups.reduce(0) { $0 + $1.load.leader }
    }
}
