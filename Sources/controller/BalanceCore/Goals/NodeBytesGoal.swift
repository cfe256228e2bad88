// Nodes hold bytes in proportion to their weights. By itself, the rule only fills nodes that hold far too little.

import KVBase

struct NodeBytesGoal: Goal {
    /// The most nodes for which one search looks for a step.
    private static let nodesMax = 4

    let name = GoalName.nodeBytes

    /// Offers to move shards, or their upper parts, towards nodes with less data. Every step lowers the sum of the
    /// nodes' squared differences from their shares, so steps cannot form a cycle.
    func search(in layout: Layout, _ source: any GoalSource, offer: (GoalStep) -> StepResponse)
        -> [Impasse]
    {
        let shares = DataShares(layout)
        var impasses: [Impasse] = []
        // A replica is copied to one node, and a shard to every member of its new group.
        let nodes = shares.uneven.lazy.filter {
            layout.policy.isRequested || !ReplicaCountGoal.canFill($0, in: layout)
        }
        for node in Array(nodes.prefix(Self.nodesMax)) {
            var search = DataSearch(for: node, layout, shares, source)
            guard let impasse = search.search(offer) else { return [] }
            impasses.append(impasse)
        }
        return impasses
    }

    func objection(to change: LayoutChange, in layout: Layout) -> String? {
        guard case .shard(_, let from, let to, let bytes) = change,
            let source = layout[from]?.members, let target = layout[to]?.members
        else { return nil }
        let shares = DataShares(layout)
        let isSetBack =
            source.contains { !target.contains($0) && shares.isShort($0, adding: -bytes) }
            || target.contains { !source.contains($0) && shares.isOver($0, adding: bytes) }
        return isSetBack ? "that would spread the data unevenly over the nodes" : nil
    }
}
