// Repeats a fruitless search less and less often, so that an overload without remedy costs little.

import KVBase

struct SearchPacer: Sendable {
    private static let pauseMax = Nanoseconds.seconds(15)

    private struct Subject: Equatable, Sendable {
        var cases: Int
        var nodes: Int
        var changes: ChangeHistory
        var modes: [BalancePolicy.Mode]
        var budget: Int
    }

    private var subject: Subject?
    private var since = Instant.origin
    private var next = Instant.origin

    /// Returns whether a search is due and, if so, schedules the next one, at growing intervals of up to 15 s. `cases`
    /// counts the problems to search for. The interval is reset when that number, the nodes, the load or the settings
    /// change.
    mutating func isDue(
        cases: Int, _ layout: Layout, _ policy: BalancePolicy, _ changes: ChangeHistory,
        now: Instant
    ) -> Bool {
        let present = Subject(
            cases: cases, nodes: layout.eligible.count, changes: changes,
            modes: [policy.relief, policy.rebalance],
            budget: policy.budget)
        if present != subject { (subject, since, next) = (present, now, now) }
        guard cases > 0, now >= next else { return false }
        next = now + min(Self.pauseMax, Nanoseconds((now - since).count / 4) + .milliseconds(500))
        return true
    }
}
