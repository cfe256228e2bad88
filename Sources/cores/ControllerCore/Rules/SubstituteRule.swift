// Substitutes of groups without a leader: replicas that keep what an owner cannot take. They come where nodes are left
// over, and go with their node or when it is needed for an owner.

import KVBase
import QuorumCore
import ShardCore

struct SubstituteRule: Rule {
    enum Change: Sendable {
        /// Its replica id is not assigned yet.
        case add(Placement)
        case remove(Placement)
        /// Brings the group's shards in line with the substitutes that were created.
        case updateShards
    }

    private static let substitutesMax = 2
    /// A node that has been down for so long will not come back soon with what it keeps.
    private static let lossPatience = Nanoseconds.seconds(300)

    /// At most one change for each group.
    func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        guard cluster.now - cluster.actingSince >= cluster.settings.takeOverGrace else { return [] }
        return cluster.groups.elements.compactMap { group in
            // Whoever changes its owners goes first.
            guard !group.record.isLed, group.record.state == .active, !group.isStoring,
                cluster.operations.working(on: group.record.id) == nil
            else { return nil }
            return proposal(for: group, in: cluster)
        }
    }

    private func proposal(for group: GroupStatus, in cluster: any ClusterView) -> Proposal? {
        let id = group.record.id
        if let place = group.stored.others.first(where: { mayLeave($0, group, in: cluster) }) {
            return Proposal(
                action: .substitutes(id, .remove(place)),
                reason: cluster.isLost(extra: place)
                    ? "has lost its substitute" : "substitutes for nobody any more")
        }
        if group.stored.others.count < Self.substitutesMax {
            // One node stays free for the next owner, and one for each that lacks.
            let free = freePlaces(of: group, most: 2 + group.lacking, in: cluster)
            if free.count > 1 + group.lacking {
                return Proposal(
                    action: .substitutes(id, .add(free[0])), reason: "substitutes for its owners")
            }
        }
        guard !cluster.lateShards(of: group.current).isEmpty else { return nil }
        return Proposal(action: .substitutes(id, .updateShards))
    }

    /// Where a replica of the group could go, the best for a substitute first: in another zone than the others where that is
    /// possible, and on a node that has much already. Whoever has little stays free for owners.
    private func freePlaces(of group: GroupStatus, most: Int, in cluster: any ClusterView)
        -> [Placement]
    {
        let others = group.stored.places.map(\.node)
        let free = cluster.nodes.elements.filter { $0.isEligible && !others.contains($0.record.id) }
            .map(\.record.id)
        guard !free.isEmpty else { return [] }
        let places = cluster.places(now: cluster.now)
        func rank(_ id: NodeID) -> (Int, Int, NodeID) {
            (places.neighbours(of: id, among: others), -(cluster.nodes[id]?.replicas ?? 0), id)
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
    private func mayLeave(_ place: Placement, _ group: GroupStatus, in cluster: any ClusterView)
        -> Bool
    {
        guard let node = cluster.nodes[place.node] else { return true }
        let owned = cluster.owners.of(group.record.id)
        let isSloppy = owned.contains { status in
            cluster.shards[status.shard].flatMap { cluster.tables[$0.table]?.quorum?.isSloppy }
                == true
        }
        if node.hasReported, cluster.isLost(extra: place) {
            // Its disk may only not be mounted.
            return !isSloppy || cluster.now - node.lostExtras.since >= Self.lossPatience
        }
        let isDiskLost =
            Int(place.disk) < node.disks.count && node.disks[Int(place.disk)].state == .failed
        if node.isLive, node.hasReported, isDiskLost { return true }
        let areOwnersUp = group.record.placements.allSatisfy {
            cluster.nodes[$0.node]?.isLive == true
        }
        let isUnwanted =
            node.isHeld || node.record.isSpare || node.weight == 0
            || isSubstituteInTheWay(of: group, in: cluster)
        if isSloppy {
            // Unless it says so it may keep something; and it may have taken more since its last report.
            let keepsNothing =
                node.isLive
                && owned.allSatisfy { status in
                    let report = status.members.first { $0.replica == place.replica }?.report
                    return report?.kept == 0 && report?.epoch == status.placement.epoch
                }
            return node.isHeld && isGone(node, in: cluster)
                || keepsNothing && areOwnersUp && isUnwanted
        }
        return isUnwanted || node.health == .down
    }

    /// Whether the next owner would find no place: one is wanted now, or the node that stayed free is not just away for a while.
    private func isSubstituteInTheWay(of group: GroupStatus, in cluster: any ClusterView) -> Bool {
        let isOwnerWanted =
            group.lacking > 0
            || group.record.placements.contains { place in
                cluster.nodes[place.node].map { !$0.isLive || $0.isHeld } ?? true
            }
        if isOwnerWanted { return freePlaces(of: group, most: 1, in: cluster).isEmpty }
        let taken = group.stored.places.map(\.node)
        return cluster.nodes.elements.allSatisfy { node in
            taken.contains(node.record.id) || node.isHeld || node.weight == 0
                || node.wasWiped || isGone(node, in: cluster)
        }
    }

    private func isGone(_ node: NodeStatus, in cluster: any ClusterView) -> Bool {
        node.downSince.map { cluster.now - $0 >= Self.lossPatience } ?? false
    }
}
