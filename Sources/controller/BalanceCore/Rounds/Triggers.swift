// Since when each node has been above the others, and what that justifies.

import KVBase

enum Urgency: Comparable, Sendable {
    /// The imbalance justifies only leader transfers.
    case light
    /// The node is moderately loaded, which justifies copying data. The mode `BalancePolicy.rebalance` governs these
    /// copies.
    case moderate
    /// The node is busy, which justifies copying data quickly. The mode `BalancePolicy.relief` governs its shard moves.
    case busy

    /// Returns the kinds of steps that this urgency justifies and whose configured mode is in `modes`, up to `bytes` of
    /// copies.
    func permits(
        _ horizon: Permits.Horizon, _ policy: BalancePolicy, modes: [BalancePolicy.Mode] = [.auto],
        bytes: Int
    ) -> Permits {
        let rebalances = modes.contains(policy.rebalance)
        return Permits(
            horizon: horizon, leaders: rebalances, replicas: rebalances && self != .light,
            shards: self == .busy ? modes.contains(policy.relief) : rebalances && self != .light,
            splits: modes.contains(policy.relief) || policy.relief == .auto,
            bytes: bytes, groupRateMax: policy.groupRateMax ?? .max)
    }
}

struct Triggers: Sendable {
    private static let transferSustain = Nanoseconds.seconds(4)
    private static let reliefSustain = Nanoseconds.seconds(6)
    /// How long a node with bursty load must be above the target, by less than a factor of two, before it is relieved.
    /// The mean of bursts fluctuates, so this covers a burst and its pause.
    private static let burstSustain = Nanoseconds.seconds(45)
    /// How long a node must be above the target by an amount that may be noise before it is relieved. One outlier stays
    /// in the reports for ten seconds.
    private static let noiseSustain = Nanoseconds.seconds(16)
    /// How long an overload lasts before it is reported, so that balancing can act first.
    private static let overloadSustain = Nanoseconds.seconds(10)

    private struct Since: Sendable {
        var uneven: Instant?
        var moderate: Instant?
        var busy: Instant?
        var overloaded: Instant?
    }

    private var nodes: [NodeID: Since] = [:]

    mutating func observe(_ layout: Layout, _ policy: BalancePolicy, now: Instant) {
        let uneven = Set(layout.nodes(above: Thresholds.start, errors: 2))
        var present: [NodeID: Since] = [:]
        for node in layout.eligible {
            let (facts, isUneven) = (layout.nodes[node], uneven.contains(node))
            let old = nodes[layout.id(node)] ?? Since()
            func uses(_ threshold: Int, since: Instant?) -> Bool {
                facts.utilization
                    >= (since == nil ? threshold : threshold.scaled(Thresholds.release))
            }
            let isOverloaded =
                uses(max(policy.busyCPU, Thresholds.saturatedCPU), since: old.overloaded)
                || isUneven && uses(policy.busyCPU, since: old.overloaded)
                    && layout.level(node) > layout.target.scaled(1_200)
            guard isUneven || isOverloaded else { continue }
            let isBusy =
                uses(policy.busyCPU, since: old.busy)
                || facts.leaderRequests >= policy.busyRate ?? .max
            let isModerate =
                !Self.isAmple(facts, policy)
                || uses(policy.busyCPU.scaled(Thresholds.moderateCPU), since: old.moderate)
            present[layout.id(node)] = Since(
                uneven: isUneven ? old.uneven ?? now : nil,
                moderate: isUneven && isModerate ? old.moderate ?? now : nil,
                busy: isUneven && isBusy ? old.busy ?? now : nil,
                overloaded: isOverloaded ? old.overloaded ?? now : nil)
        }
        nodes = present
    }

    /// Returns the nodes that have been overloaded for long enough to justify steps of this urgency. For a busy node,
    /// the default wait grows with `bytes`, the amount of data that would be copied.
    func due(
        _ urgency: Urgency, bytes: Int = 0, _ layout: Layout, _ policy: BalancePolicy, now: Instant
    ) -> [Int] {
        guard !nodes.isEmpty else { return [] }
        let relief =
            policy.reliefSustain ?? Self.reliefSustain + .seconds(UInt64(min(15, bytes >> 30)))
        return layout.eligible.filter { node in
            guard let since = nodes[layout.id(node)], layout.isConfirmed(node) else { return false }
            let (start, sustain) =
                switch urgency {
                case .light: (since.uneven, Self.transferSustain)
                case .moderate: (since.moderate, policy.rebalanceSustain)
                case .busy: (since.busy, relief)
                }
            let wait = max(sustain, Self.timeToBeSure(of: node, in: layout))
            return start.map { now - $0 >= wait } ?? false
        }
    }

    private static func timeToBeSure(of node: Int, in layout: Layout) -> Nanoseconds {
        let level = layout.level(node)
        if layout.nodes[node].isBursty, level < 2 * layout.target { return burstSustain }
        // Among many nodes, some report is several standard errors off every few minutes.
        let noise = min(5 * layout.nodes[node].error, layout.target / 5)
        return level - noise <= layout.target.scaled(Thresholds.start) ? noiseSustain : .zero
    }

    /// Whether the node is above its share of the load and short of CPU, so that data will be copied if that lasts.
    func mayCopy(for node: NodeID) -> Bool {
        nodes[node].map { $0.moderate != nil || $0.busy != nil } ?? false
    }

    /// Returns the load level below which no data is copied to relieve the node: `Thresholds.thin` thousandths of the
    /// level at which the node would count as busy.
    static func floor(for node: Int, in layout: Layout, _ policy: BalancePolicy) -> Int {
        let (level, facts) = (layout.level(node), layout.nodes[node])
        let byRate = policy.busyRate.map { level.scaled($0, of: max(1, facts.leaderRequests)) }
        return min(level.scaled(policy.busyCPU, of: max(1, facts.utilization)), byRate ?? .max)
            .scaled(Thresholds.thin)
    }

    /// Whether the node has so much spare CPU that no data is copied to relieve it.
    static func isAmple(_ node: Layout.Node, _ policy: BalancePolicy) -> Bool {
        node.utilization < policy.busyCPU.scaled(Thresholds.moderateCPU)
            && node.leaderRequests < policy.busyRate?.scaled(Thresholds.moderateRate) ?? .max
    }

    func overloadedSince(_ node: NodeID, now: Instant) -> Instant? {
        nodes[node]?.overloaded.flatMap { now - $0 >= Self.overloadSustain ? $0 : nil }
    }
}
