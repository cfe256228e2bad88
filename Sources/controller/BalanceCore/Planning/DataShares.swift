/// The bytes that each node holds, compared with its share of all bytes by weight. Nodes are addressed by their index in
/// the layout.
struct DataShares {
    /// The smallest difference from a node's share that an operator's rebalance evens out, in bytes.
    private static let requestedBytesMin = 16 << 20

    private let layout: Layout
    let bytes: [Int]
    /// Nil for a node that is being emptied or takes no part in balancing.
    let shares: [Int?]

    init(_ layout: Layout) {
        let bytes = layout.nodes.map { node in
            node.groups.reduce(0) { $0 + layout.groups[$1].dataBytes }
        }
        let weights = layout.nodes.map { $0.facts.replicaWeight ?? 0 }
        let total = zip(bytes, weights).reduce(0) { $0 + ($1.1 > 0 ? $1.0 : 0) }
        let totalWeight = weights.reduce(0, +)
        self.layout = layout
        self.bytes = bytes
        shares = weights.map { $0 > 0 ? total.scaled($0, of: totalWeight) : nil }
    }

    /// Returns the bytes that the node holds above its share. It is negative below the share, and 0 without one.
    func excess(_ node: Int) -> Int { shares[node].map { bytes[node] - $0 } ?? 0 }

    func excess(of nodes: [Int]) -> Int { nodes.reduce(0) { $0 + excess($1) } }

    /// Returns by how many bytes the node may differ from its share. Without a request the margin is wide, because
    /// growth and repair shift bytes all the time, and following them would copy much for little.
    func tolerance(_ node: Int) -> Int {
        let share = shares[node] ?? 0
        return layout.policy.isRequested
            ? max(Self.requestedBytesMin, share.scaled(Thresholds.start - 1_000))
            : max(layout.policy.stepBytes, share / 2)
    }

    /// Whether the node can take data, and would be too far below its share if it held `change` more bytes.
    func isShort(_ node: Int, adding change: Int = 0) -> Bool {
        layout.nodes[node].facts.takesReplicas && -(excess(node) + change) > tolerance(node)
    }

    /// Whether the node holds less than half of its share, however small that is.
    func isUnderfilled(_ node: Int) -> Bool { -excess(node) > (shares[node] ?? 0) / 2 }

    /// Whether the node would be too far above its share if it held `change` more bytes. That matters only to an
    /// operator's rebalance. Otherwise the space goal relieves a node before its disks fill.
    func isOver(_ node: Int, adding change: Int = 0) -> Bool {
        layout.policy.isRequested && excess(node) + change > tolerance(node)
    }

    /// The nodes that are too far from their shares, furthest first. Those that lack data precede the others, because
    /// a move that is sized by a giver's excess would overfill its receivers.
    var uneven: [Int] {
        bytes.indices.filter { isShort($0) }.sorted { excess($0) < excess($1) }
            + bytes.indices.filter { isOver($0) }.sorted { excess($0) > excess($1) }
    }

    /// Returns the bytes that would best even out the nodes, by the sum of their squared excesses, if they moved
    /// between groups with these members. Any amount below twice this lowers that sum.
    func bestAmount(from source: [Int], to target: [Int]) -> Int {
        let changing =
            source.count { !target.contains($0) } + target.count { !source.contains($0) }
        return changing == 0 ? 0 : (excess(of: source) - excess(of: target)) / changing
    }
}
