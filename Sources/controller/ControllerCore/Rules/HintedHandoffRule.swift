// Adds and removes the hint replicas of quorum groups, which store writes for unavailable owners.
// They use only nodes that no owner needs.

import KVBase
import QuorumCore
import ShardCore

struct HintedHandoffRule: Rule {
    enum Change: Sendable {
        /// Adds a hint replica on the given node and disk. The placement's replica ID is not assigned yet.
        case add(Placement)
        case remove(Placement)
        /// Updates the placements of the group's shards, so that they list the hint replicas that have been created.
        case updateShards
    }

    private static let hintReplicasMax = 2
    /// How long a node must be down, or have lost its hint store, before it is no longer expected back soon.
    private static let lossPatience = Nanoseconds.seconds(300)

    /// Proposes at most one change for each group.
    func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        guard cluster.now - cluster.activeSince >= cluster.settings.takeOverGrace else { return [] }
        // A swap may be storing new placements.
        guard cluster.operations.fencedTables.isEmpty else { return [] }
        var search = FreeNodeSearch(cluster)
        return cluster.groups.select { !$0.record.isRaftGroup }.compactMap { group in
            // Changes of owners go first.
            guard group.record.state == .active, !group.isStoring,
                cluster.operations.working(on: group.record.id) == nil
            else { return nil }
            return proposal(for: group, &search, in: cluster)
        }
    }

    /// Returns whether this rule will remove a hint store to make room for an owner, once the group's replica copy to
    /// `node` is cancelled. `placer` must not count that copy.
    func freesNode(
        in group: GroupStatus, withoutCopyTo node: NodeID, among placer: ReplicaPlacer,
        in cluster: any ClusterView
    ) -> Bool {
        guard !group.record.isRaftGroup, !isSloppy(group, in: cluster) else { return false }
        var search = FreeNodeSearch(cluster, placer: placer)
        let taken = group.stored.members.map(\.node).filter { $0 != node }
        return isBlockedByHintReplica(of: group, on: taken, &search, in: cluster)
    }

    private func proposal(
        for group: GroupStatus, _ search: inout FreeNodeSearch, in cluster: any ClusterView
    ) -> Proposal? {
        let id = group.record.id
        if let placement = group.stored.others.first(where: {
            mayLeave($0, group, &search, in: cluster)
        }) {
            return Proposal(
                action: .hintReplicas(id, .remove(placement)),
                reason: cluster.isLost(extra: placement)
                    ? "has lost its hint store" : "no longer stores hints")
        }
        if group.stored.others.count < Self.hintReplicasMax {
            // Keep one node free for replacing an owner, and one more for each owner that the group lacks.
            let free = search.best(2 + group.lacking, for: group)
            if free.count > 1 + group.lacking,
                let placement = free.first(where: { !search.isReserved($0.node, for: group) })
            {
                return Proposal(
                    action: .hintReplicas(id, .add(placement)),
                    reason: "stores hints for unavailable replicas")
            }
        }
        guard !cluster.lateShards(of: group.current).isEmpty else { return nil }
        return Proposal(action: .hintReplicas(id, .updateShards))
    }

    /// Returns whether a hint replica should be removed now. With a sloppy quorum, a hint replica may hold the only
    /// copy of a write, so it stays until it has delivered all hints, its data is lost, or an operator drains its dead
    /// node.
    private func mayLeave(
        _ placement: Placement, _ group: GroupStatus, _ search: inout FreeNodeSearch,
        in cluster: any ClusterView
    )
        -> Bool
    {
        guard let node = cluster.nodes[placement.node] else { return true }
        let owned = cluster.owners.of(group.record.id)
        let isSloppy = self.isSloppy(group, in: cluster)
        if node.hasReported, cluster.isLost(extra: placement) {
            // Its disk may just be unmounted.
            return !isSloppy || cluster.now - node.lostExtras.since >= Self.lossPatience
        }
        let isDiskLost =
            Int(placement.disk) < node.disks.count
            && node.disks[Int(placement.disk)].state == .failed
        if node.isLive, node.hasReported, isDiskLost { return true }
        let areOwnersUp = group.record.placements.allSatisfy {
            cluster.nodes[$0.node]?.isLive == true
        }
        let isUnwanted =
            node.isHeld || node.record.isSpare || node.weight == 0
            || isBlockedByHintReplica(
                of: group, on: group.stored.members.map(\.node), &search, in: cluster)
            || areOwnersUp && search.isReserved(placement.node, for: group)
        if isSloppy {
            // It may hold hints unless it reports none, and may have got more since then.
            let keepsNothing =
                node.isLive
                && owned.allSatisfy { status in
                    let report = status.members.first { $0.replica == placement.replica }?.report
                    return report?.hintCount == 0 && report?.epoch == status.placement.epoch
                }
            return node.isHeld && isGone(node, in: cluster)
                || keepsNothing && areOwnersUp && isUnwanted
        }
        return isUnwanted || node.health == .down
    }

    /// Returns whether the group's hint replicas leave no node for a new owner. `taken` lists the nodes that have a
    /// replica of the group. If an owner is needed now, only nodes that can take it now count; otherwise, so does any
    /// node that is expected back.
    private func isBlockedByHintReplica(
        of group: GroupStatus, on taken: [NodeID], _ search: inout FreeNodeSearch,
        in cluster: any ClusterView
    ) -> Bool {
        let isOwnerWanted =
            group.lacking > 0
            || group.record.placements.contains { placement in
                cluster.nodes[placement.node].map { !$0.isLive || $0.isHeld } ?? true
            }
        if isOwnerWanted { return !search.hasAny(for: group, beside: taken) }
        return cluster.nodes.elements.allSatisfy { node in
            taken.contains(node.record.id) || node.isHeld || node.weight == 0
                || node.wasWiped || isGone(node, in: cluster)
        }
    }

    private func isSloppy(_ group: GroupStatus, in cluster: any ClusterView) -> Bool {
        cluster.owners.of(group.record.id).contains { status in
            cluster.shards[status.shard].flatMap { cluster.tables[$0.table]?.quorum?.isSloppy }
                == true
        }
    }

    private func isGone(_ node: NodeStatus, in cluster: any ClusterView) -> Bool {
        node.downSince.map { cluster.now - $0 >= Self.lossPatience } ?? false
    }
}

/// Finds nodes that could take another replica of a group. It reads the cluster once for all groups, and only on demand.
private struct FreeNodeSearch {
    private let cluster: any ClusterView
    private lazy var placer = cluster.placer(now: cluster.now)
    private lazy var eligible = cluster.nodes.select { $0.isEligible }.map {
        (id: $0.record.id, replicas: $0.replicas)
    }

    init(_ cluster: any ClusterView, placer: ReplicaPlacer? = nil) {
        self.cluster = cluster
        if let placer { self.placer = placer }
    }

    mutating func hasAny(for group: GroupStatus, beside others: [NodeID]) -> Bool {
        eligible.contains {
            !others.contains($0.id) && place(on: $0.id, for: group.record.id, beside: others) != nil
        }
    }

    /// Returns up to `count` placements for another replica of the group, best first. Nodes in other failure domains
    /// come first, then nodes with more replicas, so that emptier nodes stay free for owners.
    mutating func best(_ count: Int, for group: GroupStatus) -> [Placement] {
        let others = group.stored.members.map(\.node)
        let ranked = eligible.filter { !others.contains($0.id) }.map {
            (placer.overlap(of: $0.id, among: others), -$0.replicas, $0.id)
        }
        var found: [Placement] = []
        for (_, _, node) in ranked.sorted(by: <) where found.count < count {
            if let placement = place(on: node, for: group.record.id, beside: others) {
                found.append(placement)
            }
        }
        return found
    }

    /// Returns whether `node` is the best target for moving an owner that shares a failure domain with another owner.
    /// Such a node must get no hint replica, or the owners could never be separated.
    mutating func isReserved(_ node: NodeID, for group: GroupStatus) -> Bool {
        let owners = group.record.placements.map(\.node)
        guard overlapRemoved(by: node, among: owners) > 0 else { return false }
        var best: (rank: (Int, Int, Int), node: NodeID)?
        for (id, replicas) in eligible where !owners.contains(id) {
            // Hint stores only break ties, so moving one does not change the choice.
            let rank = (
                -overlapRemoved(by: id, among: owners),
                replicas * 1_000 / max(1, Int(cluster.nodes[id]?.weight ?? 0)),
                group.stored.others.contains { $0.node == id } ? 1 : 0
            )
            // Without the group, because a hint store that is still being deleted is no lasting obstacle.
            if best.map({ rank < $0.rank }) ?? true, place(on: id, for: .none, beside: []) != nil {
                best = (rank, id)
            }
        }
        return best?.node == node
    }

    /// Returns the largest reduction of `Location.overlap` that replacing one of `owners` by `node` achieves.
    private func overlapRemoved(by node: NodeID, among owners: [NodeID]) -> Int {
        let locations = owners.compactMap { cluster.nodes[$0]?.location }
        return cluster.nodes[node]?.location.overlapRemoved(among: locations) ?? 0
    }

    private mutating func place(on node: NodeID, for group: GroupID, beside others: [NodeID])
        -> Placement?
    {
        let wish = ReplicaPlacer.Constraints(
            group: group, preference: .share, beside: others, only: node)
        return placer.best(for: wish).place
    }
}
