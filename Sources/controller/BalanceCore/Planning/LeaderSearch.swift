// Relieves a node by leader transfers, which copy no data.

struct LeaderSearch {
    private typealias Transfer = (group: Int, from: Int, to: Int)

    /// The most leader transfers from each node that are considered when searching for a pair or chain of transfers.
    private static let pairedMax = 24
    private static let chainedMax = 128

    let layout: Layout
    let node: Int

    /// Returns the best leader transfer off the node. Failing that, it returns the best pair of transfers in which the
    /// new leader gives up another group, then a longer chain, or nil if none helps.
    func best() -> Move? {
        let firsts = transfers(from: node)
        return best(of: firsts.map { [$0] })
            ?? best(
                of: firsts.prefix(Self.pairedMax).flatMap { first in
                    transfers(from: first.to).prefix(Self.pairedMax).map { [$0, first] }
                }) ?? chain()
    }

    /// Searches breadth first for a chain of leader transfers that ends at a node with spare capacity, in which each
    /// node passes on about as much load as it gets. The last transfer runs first, so that no node leads both groups in
    /// between.
    private func chain() -> Move? {
        guard layout.level(node) > layout.target.scaled(Thresholds.start) else { return nil }
        let limit = (layout.level(node) + layout.target) / 2
        var paths = transfers(from: node).prefix(Self.pairedMax).map { [$0] }
        var reached = Set(paths.map { $0[0].to } + [node])
        var next = 0
        while next < min(paths.count, Self.chainedMax) {
            let path = paths[next]
            next += 1
            let (end, added) = (path[0].to, cost(of: path[0].group))
            if layout.level(end, adding: added) < limit, let move = best(of: [path]) { return move }
            for transfer in transfers(from: end)
            where layout.level(end, adding: added - cost(of: transfer.group)) < limit {
                if reached.insert(transfer.to).inserted { paths.append([transfer] + path) }
            }
        }
        return nil
    }

    /// Returns the cost that a leader transfer of the group moves between nodes.
    private func cost(of group: Int) -> Int {
        layout.groups[group].load.leader - layout.groups[group].load.follower
    }

    private func transfers(from node: Int) -> [Transfer] {
        layout.nodes[node].groups.flatMap { index -> [Transfer] in
            let group = layout.groups[index]
            guard group.leader == node, group.facts.mayTransferLeader, !group.facts.isBusy,
                cost(of: index) > layout.negligible * 2
            else { return [] }
            return group.members.filter {
                $0 != node && layout.nodes[$0].facts.mayLead
                    && !group.facts.unready.contains(layout.id($0))
            }
            .map { (index, node, $0) }
        }
    }

    private func best(of candidates: [[Transfer]]) -> Move? {
        var best: (gain: Int, transfers: [Transfer])?
        for transfers in candidates {
            var (shift, largest) = (Shift(), 0)
            for (group, from, to) in transfers {
                let cost = cost(of: group)
                shift.add(-cost, to: from)
                shift.add(cost, to: to)
                largest = max(largest, cost)
            }
            // In proportion to the group: a large one must not change places for a gain within its noise.
            let margin =
                (largest / 20)
                + layout.nodes[node].error.scaled(largest, of: layout.nodes[node].cost)
            let gain = shift.gain(in: layout)
            if gain > best?.gain ?? 0, shift.relieves(node, by: margin, in: layout) {
                best = (gain, transfers)
            }
        }
        guard let best else { return nil }
        let steps = best.transfers.map { transfer in
            let group = layout.groups[transfer.group]
            return PlannedStep(
                action: .transferLeader(group.id, to: layout.id(transfer.to)), group: group.id,
                load: group.load)
        }
        return Move(node: layout.load(of: node), steps: steps)
    }
}
