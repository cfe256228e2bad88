// Relieves a node by moving a replica, and with it the leadership if the node has it.

struct ReplicaSearch {
    let layout: Layout
    let node: Int
    let bytesMax: Int
    /// Whether the node that receives the replica may end up above the target load level.
    let mayOvershoot: Bool

    func best(of groups: [Layout.Group]) -> Move? {
        let price = CopyPrice(relieving: node, in: layout)
        return groups.compactMap { move($0, price) }
            .max { $0.merit < $1.merit }
    }

    private func move(_ group: Layout.Group, _ price: CopyPrice) -> Move? {
        let (cost, bytes, leads) = (group.cost(on: node), group.facts.bytes, group.leader == node)
        let margin = layout.level(node).scaled(2 * Thresholds.stepGain)
        guard group.facts.mayMoveReplica, !group.isTaken, group.leader != nil, bytes <= bytesMax,
            !leads || group.facts.mayTransferLeader, cost > layout.cost(atLevel: margin, on: node),
            let receiver = receiver(of: group)
        else { return nil }
        var shift = Shift()
        shift.add(-cost, to: node)
        shift.add(cost, to: receiver)
        let peak = shift.peak(in: layout)
        guard shift.relieves(node, by: margin, in: layout),
            peak <= layout.target.scaled(Thresholds.stop)
                || mayOvershoot
                    && peak < layout.level(node).scaled(1_000 - 2 * Thresholds.roundGain)
        else { return nil }

        let to = layout.id(receiver)
        var steps = [
            PlannedStep(
                action: .moveReplica(group.id, from: layout.id(node), to: to), group: group.id,
                load: group.load, bytes: bytes)
        ]
        if leads {
            steps.append(
                PlannedStep(
                    action: .transferLeader(group.id, to: to), group: group.id, load: group.load))
        }
        let excess = layout.nodes[node].cost - layout.cost(atLevel: layout.target, on: node)
        // A shard is copied to every member, a replica to one.
        return Move(
            node: layout.load(of: node), steps: steps,
            merit: price.merit(
                relief: min(cost, excess), bytes: bytes / group.members.count, operations: 1))
    }

    /// Returns the least loaded node that can take the group's replica without worsening its spread over zones and
    /// hosts, or nil if there is none.
    private func receiver(of group: Layout.Group) -> Int? {
        let others = group.members.filter { $0 != node }
        let (overlap, cost) = (layout.overlap(of: node, with: others), group.cost(on: node))
        return layout.eligible.lazy.filter {
            !group.members.contains($0) && layout.accepts($0, bytes: group.facts.bytes)
                && layout.overlap(of: $0, with: others) <= overlap
                && (group.leader == node || layout.following($0) < 500
                    || layout.following($0, adding: cost) < 1_600)
        }.min { layout.level($0, adding: cost) < layout.level($1, adding: cost) }
    }
}
