// A node that repair has emptied onto a spare becomes the next spare when it recovers. Refilling it would copy its
// data a second time and leave the pool one short.

import KVBase
import ShardCore

enum SpareReturn {
    /// Returns the finished repairs that moved one of the node's replicas to a spare, since the node last received one.
    /// Returns none if an operator has drained or replaced the node.
    static func repairs(of node: NodeID, in operations: Operations) -> [OperationRecord] {
        var repairs: [OperationRecord] = []
        for status in operations.elements {
            let record = status.record
            if status.empties(node) { return [] }
            guard record.kind == .replaceReplica, record.step == .done else { continue }
            if record.new.node == node || record.old.node == node && record.rule != .repair {
                repairs = []
            } else if record.old.node == node, record.wasSpare {
                repairs.append(record)
            }
        }
        return repairs
    }

    /// Proposes turning one recovered node, which repair has emptied, into a spare, or returns nil if none qualifies.
    /// The node must have been stable for `rebalance.quiet`, the same wait as for receiving a replica, so that it is
    /// never refilled first.
    static func proposal(in cluster: any ClusterView) -> Proposal? {
        guard cluster.mode(of: .repair) == .auto else { return nil }
        let quiet = cluster.runtime.time(.rebalanceQuiet)
        for node in cluster.nodes.elements where node.groups.isEmpty && node.isEligible {
            let id = node.record.id
            guard node.failedSince == nil, node.isSettled(for: quiet, now: cluster.now),
                let record = repairs(of: id, in: cluster.operations).last,
                cluster.nodes[record.new.node]?.record.isSpare == false,
                // This also counts hint stores and replicas that are on their way.
                cluster.placer(now: cluster.now).sites[id]?.replicas == 0,
                !improvesSpread(node.location, in: cluster)
            else { continue }
            return Proposal(
                action: .makeSpare(id), origin: .repair,
                reason:
                    "it is healthy, and repair has replaced it with \(cluster.name(record.new.node)); to undo: "
                    + Shell.kvctl("node spare", node.record.name) + " --end")
        }
        return nil
    }

    private static func improvesSpread(_ location: Location, in cluster: any ClusterView) -> Bool {
        cluster.groups.elements.contains { group in
            let locations = group.record.placements.compactMap { cluster.nodes[$0.node]?.location }
            return location.overlapRemoved(among: locations) > 0
        }
    }
}
