// Relief that copies nothing.

import KVBase

struct LeaderSearch {
    private typealias Transfer = (group: Int, from: Int, to: Int)

    /// Bounds the search for pairs on nodes that lead many groups.
    private static let pairedMax = 24

    let layout: Layout
    let node: Int

    /// The best transfer or, failing that, the best pair in which the receiver passes another group
    /// on or back.
    func best() -> Move? {
        let firsts = transfers(from: node)
        return best(of: firsts.map { [$0] })
            ?? best(
                of: firsts.prefix(Self.pairedMax).flatMap { first in
                    transfers(from: first.to).prefix(Self.pairedMax).map { [$0, first] }
                })
    }

    private func transfers(from node: Int) -> [Transfer] {
        layout.nodes[node].groups.flatMap { index -> [Transfer] in
            let group = layout.groups[index]
            guard group.leader == node, group.facts.mayTransferLeader, !group.facts.isBusy,
                group.load.leader > layout.target / 200
            else { return [] }
            return group.members.filter { $0 != node && layout.nodes[$0].facts.mayLead }
                .map { (index, node, $0) }
        }
    }

    private func best(of candidates: [[Transfer]]) -> Move? {
        var best: (gain: Int, transfers: [Transfer])?
        for transfers in candidates {
            var (shift, largest) = (Shift(), 0)
            for (group, from, to) in transfers {
                let cost = layout.groups[group].load.leader - layout.groups[group].load.follower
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
