// Chooses moves, cheapest first, and applies them to a model until no node can be relieved.

import KVBase

/// The kinds and amounts of moves that a load balancing plan may contain.
struct Permits: Sendable {
    enum Horizon: Sendable {
        /// Plans only the moves that can start now and run concurrently.
        case next
        /// Plans all moves to predict the outcome, including splits whose keys are not known yet.
        case forecast
        /// Plans all moves whose shards and split keys are known now, to list the steps of an operator's rebalance.
        case script
    }

    var horizon: Horizon
    var leaders = true
    var replicas = true
    var shards = true
    /// Whether shards may be split. Otherwise only whole shards move.
    var splits = true
    var shardSlots = Int.max
    var replicaSlots = Int.max
    var bytes = Int.max
    var groupRateMax = Int.max
}

struct CostSearch {
    /// The most move searches in one plan; there are fewer above 128 nodes. Remaining moves are left to the next plan.
    private static let searchesMax = 1_024
    private static let sourcesMax = 4

    private(set) var layout: Layout
    private(set) var catalog: ShardCatalog
    private var permits: Permits
    /// Whether a move was left out because its groups are busy, or because the limit of concurrent moves is reached.
    private(set) var isBlocked = false

    init(_ layout: Layout, _ catalog: ShardCatalog, _ permits: Permits) {
        self.layout = layout
        self.catalog = catalog
        self.permits = permits
    }

    mutating func plan() -> [Move] {
        var moves: [Move] = []
        // A node that cannot be relieved must not hide the next busiest.
        var stuck: Set<Int> = []
        var movesAtRetry = 0
        var nodes = layout.nodes(above: Thresholds.stop, errors: 1)
        // Each search visits all nodes, so above 128 nodes there are fewer.
        for _ in 0..<max(128, Self.searchesMax * 128 / max(128, layout.nodes.count)) {
            guard let node = nodes.first(where: { !stuck.contains($0) }) else {
                guard moves.count > movesAtRetry, permits.horizon != .next else { break }
                (stuck, movesAtRetry) = ([], moves.count)
                continue
            }
            if let move = move(relieving: node) {
                apply(move)
                moves.append(move)
                nodes = layout.nodes(above: Thresholds.stop, errors: 1)
            } else {
                stuck.insert(node)
            }
        }
        return moves
    }

    private mutating func apply(_ move: Move) {
        for step in permits.horizon == .next ? move.executable : move.steps {
            layout.apply(step, occupies: permits.horizon == .next)
            permits.bytes -= step.copiedBytes
            if case .group(let receiver) = step.destination { catalog.resting.insert(receiver) }
        }
        if let piece = move.piece {
            catalog.remove(piece)
            permits.shardSlots -= 1
        } else if case .moveReplica = move.steps[0].action {
            permits.replicaSlots -= 1
        }
    }

    private mutating func move(relieving node: Int) -> Move? {
        if permits.leaders, let move = LeaderSearch(layout: layout, node: node).best() {
            return move
        }
        guard permits.shards || permits.replicas, !layout.nodes[node].isSpared,
            layout.level(node) >= layout.target.scaled(Thresholds.copy)
        else { return nil }
        if isBlocked, permits.shardSlots <= 0, permits.replicaSlots <= 0 { return nil }
        // Where most nodes stay idle anyway, the last percent would only cost more groups.
        if layout.mean < layout.target / 2, layout.level(node) < layout.target * 2 { return nil }
        let sources = sources(on: node)
        // Waiting for the main source is cheaper than making do with the others.
        if let main = sources.first {
            if mustWait(for: [main.id]) { return nil }
            if permits.shards, main.leader != node, isShrinking(main) { return nil }
        }
        // Where every node is in every group, no follower cost is to come, so the last steps can go by level.
        let goesByLevel =
            layout.level(node) < layout.target.scaled(1_300)
            && sources.allSatisfy { $0.members.count >= layout.eligible.count }
        for filling in Filling.allCases where filling != .share || !goesByLevel {
            var moves =
                permits.shards ? sources.compactMap { shardMove(from: $0, node, filling) } : []
            if permits.replicas, let move = replicaMove(node, filling, rivals: moves) {
                moves.append(move)
            }
            guard let best = moves.max(by: { $0.merit < $1.merit }) else { continue }
            if (best.piece == nil ? permits.replicaSlots : permits.shardSlots) <= 0 {
                isBlocked = true
                return nil
            }
            return mustWait(for: best.executable.flatMap(\.groups)) ? nil : best
        }
        return nil
    }

    private mutating func mustWait(for groups: [GroupID]) -> Bool {
        let waits =
            permits.horizon != .forecast
            && groups.contains {
                layout.index(of: $0).map { layout.groups[$0].facts.isBusy } ?? false
            }
        isBlocked = isBlocked || waits
        return waits
    }

    /// Returns the few groups that cause the most load on the node, highest first, as candidates to take load from.
    private func sources(on node: Int) -> [Layout.Group] {
        let least = layout.nodes[node].cost / max(100, 2 * layout.nodes[node].groups.count)
        let groups = layout.nodes[node].groups.lazy.map { layout.groups[$0] }
            .filter { $0.leader != nil && !$0.isTaken && $0.cost(on: node) > least }
            .sorted { ($1.cost(on: node), $0.id) < ($0.cost(on: node), $1.id) }
        return Array(groups.prefix(Self.sourcesMax))
    }

    /// Whether a group that the node leads is waiting for fresh load reports. Last-resort moves are then postponed,
    /// because the reports may reveal a better move.
    private func awaitsMeasurement(_ node: Int) -> Bool {
        layout.nodes[node].groups.contains {
            layout.groups[$0].leader == node && catalog.isPending(layout.groups[$0].id)
        }
    }

    /// Whether the group is expected to lose load anyway, which also relieves its followers. That holds if this group
    /// alone puts its leader above the target load, and most of the group's load can be split off.
    private mutating func isShrinking(_ group: Layout.Group) -> Bool {
        guard let leader = group.leader,
            group.load.leader > layout.cost(atLevel: layout.target, on: leader)
        else { return false }
        let fixed = catalog.shards(of: group).flatMap(\.segments).filter { $0.obstacle != nil }
        return fixed.reduce(0) { $0 + $1.cost } < group.load.leader / 2
    }

    private mutating func replicaMove(_ node: Int, _ filling: Filling, rivals: [Move]) -> Move? {
        // A replica is a lot of data: it must beat the shard moves, or be all that is left.
        guard rivals.isEmpty ? filling == .lastResort : permits.replicaSlots > 0 else { return nil }
        let search = ReplicaSearch(
            layout: layout, node: node, bytesMax: permits.bytes,
            mayOvershoot: filling == .lastResort)
        let groups = layout.nodes[node].groups.map { layout.groups[$0] }
        guard permits.shards else { return search.best(of: groups) }
        if rivals.isEmpty, awaitsMeasurement(node) { return nil }
        return search.best(of: groups.filter { $0.leader == node || !isShrinking($0) })
    }

    private mutating func shardMove(from source: Layout.Group, _ node: Int, _ filling: Filling)
        -> Move?
    {
        guard
            source.leader == node
                || filling == .lastResort && !awaitsMeasurement(node) && !isShrinking(source)
        else {
            return nil
        }
        let shards = catalog.shards(of: source)
        guard !shards.isEmpty else { return nil }
        let price = CopyPrice(relieving: node, in: layout)
        let search = ReceiverSearch(
            layout: layout, node: node, source: source, filling: filling, permits: permits)
        for receiver in search.receivers() {
            let pieces = PieceSearch(
                layout: layout, node: node, source: source, receiver: receiver, filling: filling,
                permits: permits, price: price)
            if let move = pieces.best(of: shards) { return move }
        }
        return nil
    }

    /// Returns a lower bound on the imbalance, in thousandths of the mean load: the load that `node` would have if it
    /// kept only its largest indivisible key range, such as a hot key.
    mutating func leastImbalance(on node: Int) -> Int {
        let led = sources(on: node).filter { $0.leader == node }
        let segments = led.flatMap { catalog.shards(of: $0) }.flatMap(\.segments)
        let largest = segments.lazy.filter {
            switch $0.obstacle {
            case .hotKey, .sequentialKeys, .keyspace, .transactions, .indivisible: true
            default: false
            }
        }.map(\.cost).max()
        return layout.level(node, adding: (largest ?? 0) - layout.nodes[node].cost)
            .scaled(1_000, of: layout.mean)
    }

    /// Returns what prevents moving the largest part of the node's load.
    mutating func obstacle(on node: Int) -> Obstacle {
        var worst = (cost: layout.nodes[node].cost / 4, obstacle: Obstacle.noEligibleNode)
        for source in sources(on: node) {
            let shards = catalog.shards(of: source)
            var parts = shards.flatMap(\.segments).map { ($0.cost, $0.obstacle) }
            let held = shards.filter { $0.moveObstacle != nil && $0.segments.count == 1 }
            if held.count > 1 {
                parts.append((held.reduce(0) { $0 + $1.cost } / 2, held[0].moveObstacle))
            }
            for case (let cost, let obstacle?) in parts {
                let own = cost.scaled(source.cost(on: node), of: source.load.leader)
                if own > worst.cost { worst = (own, obstacle) }
            }
        }
        for group in layout.nodes[node].groups.map({ layout.groups[$0] })
        where group.isTaken && group.cost(on: node) > worst.cost {
            worst = (
                group.cost(on: node), .refused("group \(group.id) is busy with another operation")
            )
        }
        return worst.obstacle
    }
}
