// Everything that one evaluation plans from.

import KVBase

struct Situation {
    /// The layout as it will be when the running moves have ended.
    var layout: Layout
    var catalog: ShardCatalog
    let policy: BalancePolicy
    let bytesLeft: Int

    func forecast(_ urgency: Urgency, modes: [BalancePolicy.Mode] = [.auto], bytes: Int? = nil)
        -> Forecast
    {
        Forecast(
            layout, catalog,
            urgency.permits(.forecast, policy, modes: modes, bytes: bytes ?? bytesLeft))
    }

    /// Returns the moves that can start now, and whether others are waiting for load reports, busy groups or a free
    /// slot.
    func nextMoves(_ urgency: Urgency, modes: [BalancePolicy.Mode] = [.auto]) -> (
        moves: [Move], isWaiting: Bool
    ) {
        var permits = urgency.permits(.next, policy, modes: modes, bytes: bytesLeft)
        (permits.shardSlots, permits.replicaSlots) = (policy.shardSlots, policy.replicaSlots)
        var search = CostSearch(layout, catalog, permits)
        let moves = search.plan()
        return (moves, search.isBlocked || search.catalog.awaitsReports)
    }

    /// A lower bound on the imbalance of any layout, in thousandths of the mean, from the busiest node's indivisible
    /// load.
    var leastImbalance: Int {
        var search = CostSearch(layout, catalog, Permits(horizon: .forecast))
        return layout.nodes(above: Thresholds.stop, errors: 0).first.map {
            search.leastImbalance(on: $0)
        } ?? 1_000
    }

    /// Returns, for each of `nodes`, why its load cannot be reduced: the first limit (backoff, copy budget, approval,
    /// mode) whose removal would allow it, or else a property of its shards. The entry is nil for a node that only has
    /// to wait.
    func obstacles(on nodes: [Int], backoff: (NodeLoad) -> Instant?) -> [Obstacle?] {
        guard !nodes.isEmpty else { return [] }
        let unlimited = forecast(.busy, modes: [.auto, .propose, .off], bytes: .max)
        var limits: [(without: Forecast, obstacle: Obstacle?)] = []
        if nodes.contains(where: unlimited.relieves) {
            limits = [
                (forecast(.busy), nil),
                (forecast(.busy, bytes: .max), .budget),
                (forecast(.busy, modes: [.auto, .propose], bytes: .max), .awaitingApproval),
                (unlimited, .modeOff),
            ]
        }
        var search = CostSearch(layout, catalog, Permits(horizon: .forecast))
        return nodes.map { node in
            if let limit = limits.first(where: { $0.without.relieves(node) }) {
                return limit.obstacle ?? backoff(layout.load(of: node)).map { .backoff(until: $0) }
            }
            return layout.level(node) > layout.target.scaled(Thresholds.start)
                ? search.obstacle(on: node) : .allNodesBusy
        }
    }
}
