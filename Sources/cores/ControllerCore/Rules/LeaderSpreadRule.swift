// The rule that evens out how many groups nodes lead, one transfer at a time. It has no mode.

import KVBase
import ShardCore

struct LeaderSpreadRule: Rule {
    /// When an operator last moved a leader or a replica. More may follow.
    private var arrangedAt = Instant.origin

    func interval(_ settings: ControllerSettings) -> Nanoseconds { settings.rebalanceInterval }

    func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        let quiet = cluster.settings.rebalanceAfter
        guard cluster.now - max(cluster.actingSince, arrangedAt) >= quiet,
            !cluster.operations.open.contains(where: {
                $0.record.kind == .transfer && !$0.isProposed
            })
        else { return [] }
        lazy var pinned = cluster.pinnedLeaders
        let best = cluster.leaderToMove { leader in
            guard !pinned.contains(leader.group), let group = cluster.groups[leader.group] else {
                return false
            }
            // A node on probation gets no leaders, so there is no point in waiting for it.
            return cluster.unrest(in: group, within: quiet, ignoring: \.probation.isActive) == nil
        }
        guard let best else { return [] }
        return [
            Proposal(
                action: .transferLeader(best.group, to: best.placement.node),
                reason: "to spread leaders evenly")
        ]
    }

    mutating func observe(_ event: RuleEvent, now: Instant) {
        guard case .operationEnded(let record) = event, record.step == .done, record.rule == nil
        else { return }
        if record.kind == .transfer || record.kind.bringsReplica { arrangedAt = now }
    }
}

extension ClusterView {
    /// The transfer that best evens out how many groups nodes lead, among the allowed leaders. Transfers in flight count as done.
    func leaderToMove(isAllowed: (GroupLeader) -> Bool) -> (
        gain: Int, group: GroupID, placement: Placement
    )? {
        // For look-up and extremes only.
        var counts = [NodeID: Int](minimumCapacity: nodes.count)
        for pulse in nodes.pulses.elements { counts[pulse.node] = pulse.leaders }
        for request in leaderTransfers.pending {
            counts[request.to]? += 1
            if let from = groups[request.group]?.leader.node { counts[from]? -= 1 }
        }
        guard (counts.values.max() ?? 0) - (counts.values.min() ?? 0) > 1 else { return nil }
        var best: (gain: Int, group: GroupID, placement: Placement)?
        for group in groups.elements {
            guard let led = counts[group.leader.node] else { continue }
            func gain(_ place: Placement) -> Int { led - (counts[place.node] ?? led) }
            guard group.record.placements.contains(where: { gain($0) > best?.gain ?? 1 }),
                isAllowed(group.leader)
            else { continue }
            for place in successors(in: group)
            where gain(place) > best?.gain ?? 1
                && veto(.leader(group.record.id, to: place.node)) == nil
            {
                best = (gain(place), group.record.id, place)
            }
        }
        return best
    }
}
