// Names the ends of broken links for `PartitionCheck`.

import ControllerCore
import HealthCore
import KVBase
import ShardCore

extension ClusterViews {
    func partitionFindings(peers: [ConnectionID: Subject]) -> [Finding] {
        let links = controller.records.brokenLinks(now: now).compactMap {
            link -> PartitionCheck.BrokenLink? in
            guard let peer = peers[link.from],
                let target = controller.nodes[link.to.id]
            else { return nil }
            return PartitionCheck.BrokenLink(
                from: Subject(peer.kind == .router ? .router : .node, peer.name),
                toNode: link.to.name,
                address: link.to.rpcAddress, silence: now - target.lastHeard)
        }
        let cutOff = controller.nodes.elements.filter {
            $0.health == .down && !$0.isInMaintenance && isHeardByPeers($0)
        }
        return PartitionCheck.findings(links)
            + cutOff.map { node in
                var finding = PartitionCheck.finding(
                    node: node.record.name, cutOffFrom: controller.settings.name)
                finding.age = now - node.lastHeard
                return finding
            }
    }

    /// Whether other replicas show that a node without heartbeats is still running: the leaders of its groups hear from
    /// it, or a majority of some group still follows it as leader.
    func isHeardByPeers(_ node: NodeStatus) -> Bool {
        controller.records.isHeardByLeaders(node.record.id)
            || node.health == .down
                && node.groups.contains { id in
                    controller.groups[id].map { majority(of: $0, follows: node.record.id) } ?? false
                }
    }

    /// Returns whether a live majority of the group follows `node`, which proves that it runs: a
    /// majority would have replaced a leader that it does not hear. A minority cannot do so.
    private func majority(of group: GroupStatus, follows node: NodeID) -> Bool {
        let placements = group.record.placements
        guard let leader = placements.first(where: { $0.node == node })?.replica else {
            return false
        }
        let followers = zip(placements, group.reports).count { placement, report in
            controller.nodes[placement.node]?.isLive == true && report?.state == .active
                && report?.role == .follower && report?.leader == leader
        }
        return followers > placements.count / 2
    }
}
