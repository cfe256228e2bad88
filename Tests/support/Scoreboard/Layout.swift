// The true load of nodes, which the controller never sees.

/// Nodes are numbered from 0.
struct Layout {
    struct Group {
        var requests: Requests
        var leader: Int
        var members: [Int]
    }

    /// Cores of each node.
    var capacities: [Double]
    var groups: [Group]

    /// The share of each node's capacity that is in use, with all rates multiplied by `intensity`.
    func utilizations(at intensity: Double) -> [Double] {
        var costs = [Double](repeating: 0, count: capacities.count)
        for group in groups {
            let requests = group.requests * intensity
            for node in group.members {
                costs[node] += node == group.leader ? requests.leaderCost : requests.followerCost
                costs[node] += requests.batchCost
            }
        }
        return zip(costs, capacities).map(/)
    }

    func meanUtilization(at intensity: Double) -> Double {
        zip(utilizations(at: intensity), capacities).map(*).reduce(0, +) / capacities.reduce(0, +)
    }

    /// Clients wait for replies, so a saturated node slows all of them down.
    func servedIntensity(offered: Double) -> Double {
        var served = offered
        // Batching makes costs slightly nonlinear.
        for _ in 0..<8 {
            guard let busiest = utilizations(at: served).max(), busiest > 1.0001 else { break }
            served /= busiest
        }
        return served
    }

    /// The same load in one group for each node, which also follows two others. With equal nodes, no layout
    /// serves more: further groups only make batches smaller.
    var even: Layout {
        let count = capacities.count
        let share = groups.reduce(Requests()) { $0 + $1.requests } * (1 / Double(count))
        return Layout(
            capacities: capacities,
            groups: (0..<count).map {
                Group(
                    requests: share, leader: $0, members: [$0, ($0 + 1) % count, ($0 + 2) % count])
            })
    }
}
