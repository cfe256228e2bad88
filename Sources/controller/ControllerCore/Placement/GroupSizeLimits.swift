import KVBase
import ShardCore

/// The sizes up to which groups should grow, which decide how many groups a cluster has.
///
/// A disk receives a whole replica, so a node's repair takes at least as long as the copy of its largest group. A group
/// should therefore hold a small part of the data of its nodes, and must fit on their disks.
struct GroupSizeLimits {
    /// The most disks over which a node's repair is meant to spread. More groups would make write batches smaller.
    private static let partsMax = 12
    /// A group of this size is copied in a minute or two even beside clients.
    private static let bytesMin: UInt64 = 2 << 30

    private let cluster: any ClusterView
    private let nodeCount: Int
    /// For look-up only.
    private var nodeBytes: [NodeID: UInt64] = [:]

    init(_ cluster: any ClusterView) {
        self.cluster = cluster
        nodeCount = cluster.nodes.elements.count(where: \.isEligible)
        let shards = cluster.shards
        for group in cluster.groups.elements {
            let bytes = shards.bytes(in: group.record.id)
            for placement in group.record.placements {
                nodeBytes[placement.node, default: 0] += bytes
            }
        }
    }

    /// Returns the size above which the group would slow down the repair of its nodes, or nil if more groups would not
    /// help, because at most one other node could receive a replica.
    func bytesForRepair(of group: Group) -> UInt64? {
        let parts = min(Self.partsMax, nodeCount - group.placements.count)
        guard parts > 1, group.isRaftGroup else { return nil }
        // The median, because a node that is being filled says little about the group.
        let sizes = group.placements.map { nodeBytes[$0.node] ?? 0 }.sorted()
        // The halves of a smaller group would be merged again.
        let least = max(Self.bytesMin, 2 * cluster.runtime[.mergeBytes])
        return max(least, sizes[sizes.count / 2] / UInt64(parts))
    }

    /// Returns the bytes that the group's nodes hold together, in all their groups.
    func bytes(onNodesOf group: Group) -> UInt64 {
        group.placements.reduce(0) { $0 + (nodeBytes[$1.node] ?? 0) }
    }

    /// Returns whether the group stays quick to repair and fits its disks if it grows by `bytes`.
    func hasSpace(for bytes: UInt64, in group: Group) -> Bool {
        cluster.shards.bytes(in: group.id) + bytes <= bytesForRepair(of: group) ?? .max
            && cluster.capacity(of: group.id)?.hasSpace(for: bytes) != false
    }
}
