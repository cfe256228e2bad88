import KVBase
import ShardCore

/// A forecast of where the replicas of a set of nodes would go if those were decommissioned. Each drain chooses its
/// targets again, by the same rules, when it runs.
public struct DecommissionPlan: Sendable {
    /// The nodes in the order in which to drain them. Dead nodes come first, because their groups lack redundancy.
    public let nodes: [NodeID]
    public private(set) var moves: [Replacement] = []
    /// A warning if one zone or host would hold a majority of a group's replicas, or nil.
    public private(set) var warning: String?
    private var placer: ReplicaPlacer

    /// Plans new places for all replicas of the named nodes. Throws `.refused` if a node is unknown, a group has no
    /// quorum, or a replica has no target.
    public init(_ names: [String], in cluster: ClusterRecords, now: Instant) throws(DatabaseError) {
        guard !names.isEmpty else {
            throw DatabaseError(.invalidRequest, "specify at least one node to decommission")
        }
        var leaving: [NodeStatus] = []
        for name in names where !leaving.contains(where: { $0.record.name == name }) {
            leaving.append(try cluster.find(node: name))
        }
        nodes = (leaving.filter { !$0.isLive } + leaving.filter(\.isLive)).map(\.record.id)
        placer = cluster.placer(now: now)
        for node in nodes { placer.exclude(node, because: "is being decommissioned") }
        for group in cluster.groups.elements { try relocate(group, in: cluster) }
        warning =
            FailureDomains(cluster.nodes).risks(after: moves, in: cluster.groups).warning
    }

    private mutating func relocate(_ group: GroupStatus, in cluster: ClusterRecords)
        throws(DatabaseError)
    {
        let id = group.record.id
        var members = group.record.placements
        // A running copy has a target already, and `placer` has reserved its space.
        if let copy = cluster.operations.working(on: id)?.record, copy.kind.bringsReplica,
            !copy.isCancelled, !members.contains(where: { $0.node == copy.new.node })
        {
            members = members.filter { $0.node != copy.old.node } + [copy.new]
            if nodes.contains(copy.old.node) {
                addMove(of: id, from: copy.old, to: copy.new, cluster)
            }
        }
        for index in members.indices where nodes.contains(members[index].node) {
            try cluster.checkMajority(of: group)
            let (old, bytes) = (members[index], cluster.bytesToCopy(of: id))
            let others = members.map(\.node).filter { !nodes.contains($0) }
            let choice = placer.best(
                for: .init(
                    group: id, bytes: bytes, preference: .share, beside: others, from: old.node))
            guard let target = choice.place else {
                let reasons = choice.skipped.prefix(10).map {
                    "\(cluster.name($0.node)): \($0.reason)"
                }
                throw DatabaseError(
                    .refused,
                    "cannot decommission \(cluster.name(old.node)): group \(id) needs "
                        + "\(plural(members.count, "node")), and no remaining node can take this replica"
                        + (reasons.isEmpty ? "" : " (\(reasons.joined(separator: "; ")))")
                        + "; add a node first")
            }
            placer.reserve(target, bytes: bytes)
            members[index] = target
            addMove(of: id, from: old, to: target, cluster)
        }
    }

    private mutating func addMove(
        of group: GroupID, from old: Placement, to target: Placement, _ cluster: ClusterRecords
    ) {
        moves.append(
            Replacement(
                group: group, old: old, node: target.node, disk: target.disk,
                isSpare: cluster.nodes[target.node]?.record.isSpare == true,
                bytes: cluster.bytesToCopy(of: group), freeBytes: placer.freeBytes(at: target),
                skipped: []))
    }
}
