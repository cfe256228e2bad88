// Detects replicas that a node has lost, as after a disk was replaced or restored from a copy.

import KVBase
import ShardCore

extension Controller {
    /// Checks a connection's first heartbeat: what the node confirmed earlier counts only if it
    /// still has it.
    mutating func takeStock(_ reports: [ReplicaReport], of node: NodeID, now: Instant) {
        let present = Set(reports.map(\.replica))
        let lost = createdExtras(on: node).filter { !present.contains($0) }
        nodes.update(node) { $0.lostExtras = (lost, now) }
        for replica in lost { groups.forget(newcomer: replica) }
        for report in reports where report.role == .leaderless && report.state == .active {
            owners.unsettle(report.replica, in: report.group)
        }
    }

    /// Whether a joining owner or a hint replica is missing from its node.
    func isLost(extra placement: Placement) -> Bool {
        nodes[placement.node]?.lostExtras.replicas.contains(placement.replica) == true
    }

    private func createdExtras(on node: NodeID) -> [ReplicaID] {
        let joiningOwners = operations.open.filter {
            $0.record.kind.bringsReplica && isCreated(by: $0.record, isConfirmed: $0.isConfirmed)
        }
        let placements = joiningOwners.map(\.record.new) + groups.elements.flatMap(\.createdOthers)
        return placements.filter { $0.node == node }.map(\.replica)
    }

    /// Handles voters and owners that the node does not host. If one led, its leadership is lost.
    mutating func observeAbsent(
        _ reports: [ReplicaReport], _ placed: [GroupID], of node: NodeID, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let present = Set(reports.map(\.replica))
        for group in placed {
            guard let status = groups[group], let index = status.placementIndex(node: node),
                !present.contains(status.record.placements[index].replica)
            else { continue }
            groups.update(group) { $0.reports[index] = nil }
            if status.leader.node == node {
                loseLeader(group, isLost: true, because: "it has no replica any more", now: now)
            }
            // It may have to be created, or replaced as leader.
            groups.attend(group)
            consider(group, now: now, into: &effects)
        }
    }
}
