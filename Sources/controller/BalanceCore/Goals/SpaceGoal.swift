// No disk is crowded or about to fill while others have room.

import KVBase

struct SpaceGoal: Goal {
    /// A search ends after this many crowded volumes whose steps are temporarily blocked, since most wait for the same
    /// operation. Volumes that are about to fill do not count.
    private static let waitingMax = 8

    let name = GoalName.space

    /// Offers steps that move data off volumes: first those about to fill, soonest first, and then the fullest.
    func search(in layout: Layout, _ source: any GoalSource, offer: (GoalStep) -> StepResponse)
        -> [Impasse]
    {
        func urgency(_ volume: Volume) -> (Int, Int) {
            (volume.isFilling ? volume.strain : 0, volume.share(volume.used))
        }
        let pressed = layout.space.volumes.filter {
            $0.needsRelief && !layout.space.awaitsDepartures(from: $0)
        }
        .sorted { urgency($0) > urgency($1) }
        let filling = pressed.filter(\.isFilling).count
        var (impasses, waiting) = ([Impasse](), 0)
        for (position, volume) in pressed.enumerated() where waiting < Self.waitingMax {
            var relief = VolumeRelief(volume, layout, source)
            // Choosing a shard walks over all of them, so the volumes take turns at it. The filling ones come first
            // in `pressed`, and take turns among themselves.
            let peers = position < filling ? 0..<filling : filling..<pressed.count
            let mayMoveShards = position == peers.lowerBound + layout.space.turn % peers.count
            if relief.search(mayMoveShards: mayMoveShards, offer) { return [] }
            if let impasse = relief.impasse { impasses.append(impasse) }
            if relief.isWaiting, !volume.isFilling { waiting += 1 }
        }
        return impasses
    }

    func objection(to change: LayoutChange, in layout: Layout) -> String? {
        switch change {
        // `restrict` keeps new groups off crowded disks.
        case .leader, .newGroup: return nil
        case .replica(let id, let from, let to):
            let isAllowed =
                layout.space.allowsMove(of: id, from: from, to: to)
                || isLastResort(for: id, from: from, in: layout)
            return isAllowed ? nil : "the receiving disk is short of space"
        case .shard(_, let from, let to, _), .merge(_, let from, let to):
            return from != to && layout.headroom(in: to, forShardsOf: from) == 0
                ? "a disk of group \(to) is short of space" : nil
        }
    }

    func restrict(_ layout: inout Layout) { layout.withholdCrowdedDisks() }

    /// Whether `from` has weight 0, so that it must be emptied, and no eligible node has room for its replica of the
    /// group. The replica may then move to a crowded disk.
    private func isLastResort(for id: GroupID, from: NodeID, in layout: Layout) -> Bool {
        guard let giver = layout.index(of: from), layout.nodes[giver].facts.replicaWeight == 0,
            let group = layout[id]
        else { return false }
        return !layout.nodes.indices.contains { node in
            layout.nodes[node].facts.takesReplicas
                && layout.keepsSpread(group, from: giver, to: node)
                && layout.space.allowsMove(of: id, from: from, to: layout.id(node))
        }
    }
}
