// Names the ends of broken links for `PartitionCheck`.

import ControllerCore
import HealthCore
import KVBase
import ShardCore

extension ClusterViews {
    func partitionFindings(peers: [ConnectionID: Subject]) -> [Finding] {
        let links = controller.brokenLinks(now: now).compactMap {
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
            $0.health == .down && !$0.isInMaintenance && controller.isHeardByLeaders($0.record.id)
        }
        return PartitionCheck.findings(links)
            + cutOff.map {
                PartitionCheck.finding(node: $0.record.name, cutOffFrom: controller.settings.name)
            }
    }
}
