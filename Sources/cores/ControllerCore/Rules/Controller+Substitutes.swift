// Substitutes of groups without a leader: replicas that keep what an owner cannot take. They come where nodes are left
// over, and go with their node or when it is needed for an owner.

import KVBase
import QuorumCore
import ShardCore

extension Controller {
    private static let substitutesMax = 2
    /// A node that has been down for so long will not come back soon with what it keeps.
    private static let lossPatience = Nanoseconds.seconds(300)

    /// Takes at most one step for each group in a look, once a second.
    mutating func keepSubstitutes(now: Instant, into effects: inout ControllerEffects) {
        guard now >= rules.substitutesLookAt, now - actingSince >= settings.takeOverGrace else {
            return
        }
        rules.substitutesLookAt = now + settings.commandTimeout
        for group in groups.elements where !group.record.isLed && group.record.state == .active {
            // Whoever changes its owners goes first.
            guard !group.isStoring, operations.working(on: group.record.id) == nil else { continue }
            if let place = group.stored.others.first(where: { mayLeave($0, group, now: now) }) {
                var next = group.current
                next.place(next.group.placements, others: next.others.filter { $0 != place })
                let reason =
                    isLost(extra: place)
                    ? "has lost its substitute" : "substitutes for nobody any more"
                store(next, without: place, reason, now: now, into: &effects)
            } else if group.stored.others.count < Self.substitutesMax,
                // One node stays free for the next owner, and one for each that lacks.
                case let free = freePlaces(of: group, most: 2 + group.lacking, now: now),
                free.count > 1 + group.lacking
            {
                var place = free[0]
                place.replica = IDAllocators.take(&ids.replica)
                // Not `place`: it has yet to be created.
                var next = group.current
                next.others.append(place)
                store(
                    next, without: nil, "substitutes for its owners", now: now, into: &effects)
            } else if !lateShards(of: group.current).isEmpty {
                store(group.current, without: nil, nil, now: now, into: &effects)
            }
        }
    }

    /// Whether a node has a substitute, which may keep writes for others.
    public func hasSubstitute(_ node: NodeID) -> Bool {
        groups.elements.contains { group in group.stored.others.contains { $0.node == node } }
    }

    // MARK: Helpers

    /// Stores the group's replicas, with everybody who was created as a substitute of its shards.
    private mutating func store(
        _ next: GroupRecord, without old: Placement?, _ reason: String?, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let id = next.group.id
        let late = lateShards(of: next)
        var transaction = MetadataTransaction()
        transaction.put(next)
        for owners in late { transaction.put(owners) }
        transaction.put(ids)
        let retired = old.map { place in
            RetiredReplica(
                group: id, replica: place.replica, node: place.node,
                reason: "group \(id) has no use for this substitute")
        }
        if let retired {
            transaction.put(StoreKey.retired(retired.replica)) { retired.encode(into: &$0) }
        }
        if let reason, let place = old ?? next.others.last {
            decide(
                "\(name(place.node)) \(reason) in group \(id)", nodes: [place.node], group: id,
                now: now, into: &effects)
        }
        groups.update(id) { $0.isStoring = true }
        store(transaction, then: .substitutes(next, late, retired), into: &effects)
    }

    /// Shards that have other substitutes than the group, as they are to be.
    private func lateShards(of group: GroupRecord) -> [OwnerRecord] {
        let wanted = group.substitutes
        return owners.of(group.group.id).filter {
            $0.placement.isSettled && $0.placement.substitutes != wanted
        }.map { $0.record.with($0.placement.substituting(wanted)) }
    }

    /// Where a replica of the group could go, the best for a substitute first: in another zone than the others where that is
    /// possible, and on a node that has much already. Whoever has little stays free for owners.
    private func freePlaces(of group: GroupStatus, most: Int, now: Instant) -> [Placement] {
        let others = group.stored.places.map(\.node)
        let free = nodes.elements.filter { $0.isEligible && !others.contains($0.record.id) }
            .map(\.record.id)
        guard !free.isEmpty else { return [] }
        let places = places(now: now)
        func rank(_ id: NodeID) -> (Int, Int, NodeID) {
            (places.neighbours(of: id, among: others), -(nodes[id]?.replicas ?? 0), id)
        }
        var found: [Placement] = []
        for id in free.sorted(by: { rank($0) < rank($1) }) where found.count < most {
            let wish = ReplicaPlaces.Wish(
                group: group.record.id, preference: .share, beside: others, only: id)
            if let place = places.best(for: wish).place { found.append(place) }
        }
        return found
    }

    /// A substitute of a sloppy table may have what nobody else has: it stays until it has handed that over, or an operator
    /// drains its node though that is gone.
    private func mayLeave(
        _ place: Placement, _ group: GroupStatus, now: Instant
    ) -> Bool {
        guard let node = nodes[place.node] else { return true }
        let shards = owners.of(group.record.id)
        let isSloppy = shards.contains { status in
            self.shards[status.shard].flatMap { tables[$0.table]?.quorum?.isSloppy } == true
        }
        if node.hasReported, isLost(extra: place) {
            // Its disk may only not be mounted.
            return !isSloppy || now - node.lostExtras.since >= Self.lossPatience
        }
        let isDiskLost =
            Int(place.disk) < node.disks.count && node.disks[Int(place.disk)].state == .failed
        if node.isLive, node.hasReported, isDiskLost { return true }
        let areOwnersUp = group.record.placements.allSatisfy { nodes[$0.node]?.isLive == true }
        let isUnwanted =
            node.isHeld || node.record.isSpare || node.weight == 0
            || isSubstituteInTheWay(in: group, now: now)
        if isSloppy {
            // Unless it says so it may keep something; and it may have taken more since its last report.
            let keepsNothing =
                node.isLive
                && shards.allSatisfy { status in
                    let report = status.members.first { $0.replica == place.replica }?.report
                    return report?.kept == 0 && report?.epoch == status.placement.epoch
                }
            return node.isHeld && isGone(node, now: now)
                || keepsNothing && areOwnersUp && isUnwanted
        }
        return isUnwanted || node.health == .down
    }

    /// Whether the next owner would find no place: one is wanted now, or the node that stayed free is not just away for a while.
    private func isSubstituteInTheWay(in group: GroupStatus, now: Instant) -> Bool {
        let isOwnerWanted =
            group.lacking > 0
            || group.record.placements.contains { place in
                nodes[place.node].map { !$0.isLive || $0.isHeld } ?? true
            }
        if isOwnerWanted { return freePlaces(of: group, most: 1, now: now).isEmpty }
        let taken = group.stored.places.map(\.node)
        return nodes.elements.allSatisfy { node in
            taken.contains(node.record.id) || node.isHeld || node.weight == 0
                || node.wasWiped || isGone(node, now: now)
        }
    }

    private func isGone(_ node: NodeStatus, now: Instant) -> Bool {
        node.downSince.map { now - $0 >= Self.lossPatience } ?? false
    }
}
