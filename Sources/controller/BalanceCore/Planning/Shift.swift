// How a step changes the cost of each node, and whether that is an improvement.

struct Shift {
    /// Caps each node's term in `gain`, so that the sum cannot overflow if a node's load is far above the target.
    private static let termMax = 1 << 54

    private(set) var changes: [(node: Int, cost: Int)] = []

    init() {}

    /// Computes how each node's CPU cost changes if `load` moves from group `source` to a group with the given members
    /// and leader.
    init(_ load: Load, from source: Layout.Group, to members: [Int], leader: Int?) {
        changes.reserveCapacity(2 * members.count)
        for node in source.members {
            add(node == source.leader ? -load.leader : -load.follower, to: node)
        }
        for node in members { add(node == leader ? load.leader : load.follower, to: node) }
    }

    mutating func add(_ cost: Int, to node: Int) {
        if let index = changes.firstIndex(where: { $0.node == node }) {
            changes[index].cost += cost
        } else {
            changes.append((node, cost))
        }
    }

    subscript(node: Int) -> Int { changes.first { $0.node == node }?.cost ?? 0 }

    /// Returns by how much this shift lowers the weighted sum of the squared node loads. Unlike the maximum, this sum
    /// also rewards relieving one of two equally busy nodes; and steps that all lower it cannot form a cycle.
    func gain(in layout: Layout) -> Int {
        changes.reduce(0) { sum, change in
            let levels = layout.level(change.node) + layout.level(change.node, adding: change.cost)
            return sum
                - max(
                    -Self.termMax, min(Self.termMax, change.cost.scaled(levels, of: layout.target)))
        }
    }

    /// Returns the fraction of this load shift, in thousandths, that would balance the nodes best. It may exceed 1,000.
    func bestShare(in layout: Layout) -> Int {
        var (slope, curvature) = (0, 0)
        for (node, cost) in changes {
            slope -= cost.scaled(layout.level(node), of: layout.target)
            curvature += cost.scaled(
                layout.level(node, adding: cost) - layout.level(node), of: layout.target)
        }
        return max(0, slope.scaled(1_000, of: curvature))
    }

    /// Returns the highest load level, after the shift, among the nodes whose CPU cost rises; 0 if none rises.
    func peak(in layout: Layout) -> Int {
        changes.reduce(0) { $1.cost > 0 ? max($0, layout.level($1.node, adding: $1.cost)) : $0 }
    }

    /// Whether the shift improves the balance, and leaves `node` and every node that gains load more than `margin`
    /// below the current load level of `node`.
    func relieves(_ node: Int, by margin: Int, in layout: Layout) -> Bool {
        max(peak(in: layout), layout.level(node, adding: self[node])) + margin < layout.level(node)
            && gain(in: layout) > 0
    }
}
