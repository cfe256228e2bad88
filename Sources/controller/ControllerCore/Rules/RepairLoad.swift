import KVBase
import ShardCore

/// Limits the repairs in which one node takes part, as a source or as the target.
///
/// Each takes a share of the node's bandwidth, and of the 64 digests that a node computes at a time. A node has room for
/// 8 large repairs, or up to 16 small ones.
struct RepairLoad: Sendable {
    private static let capacity = 64
    private static let weights = 4...CopyComparison.attemptsMax

    /// For look-up only.
    private var loads: [NodeID: Int] = [:]

    /// Counts the repairs among `operations`.
    init(_ operations: [OperationRecord], in cluster: any ClusterView) {
        for record in operations where record.isRepair {
            add(record.group, to: record.new.node, in: cluster)
        }
    }

    mutating func add(_ id: GroupID, to target: NodeID, in cluster: any ClusterView) {
        let weight = Self.weight(of: id, in: cluster)
        for node in Self.sources(of: id, in: cluster) + [target] {
            loads[node, default: 0] += weight
        }
    }

    /// Whether all working members of the group have room for its repair.
    func hasSources(for id: GroupID, in cluster: any ClusterView) -> Bool {
        let weight = Self.weight(of: id, in: cluster)
        return Self.sources(of: id, in: cluster).allSatisfy { hasRoom(for: weight, on: $0) }
    }

    func hasRoom(for weight: Int, on node: NodeID) -> Bool {
        (loads[node] ?? 0) + weight <= Self.capacity
    }

    static func weight(of id: GroupID, in cluster: any ClusterView) -> Int {
        guard cluster.bytesToCopy(of: id) <= DiskCopies.sharedBytesMax else {
            return weights.upperBound
        }
        return min(max(cluster.shards.count(in: id), weights.lowerBound), weights.upperBound)
    }

    /// A node whose disk has failed is live, but takes no part in the repair of that disk's replicas.
    private static func sources(of id: GroupID, in cluster: any ClusterView) -> [NodeID] {
        guard let group = cluster.groups[id] else { return [] }
        return zip(group.record.placements, group.reports).compactMap { placement, report in
            report?.state == .active && cluster.nodes[placement.node]?.isLive == true
                ? placement.node : nil
        }
    }
}
