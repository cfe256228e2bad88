// The links between nodes, as operators see them.

import AdminAPI
import ControllerCore
import GrayFailures
import KVBase
import ShardCore

extension ClusterViews {
    /// The most nodes in a link matrix. A larger one is unreadable, and grows quadratically.
    private static let matrixNodesMax = 16

    /// Returns the network links from and to the named node or, without a name, the links among at most
    /// `matrixNodesMax` nodes, faulty nodes first.
    public func links(of name: String?) throws(DatabaseError) -> LinksView {
        let all = currentNodes.map(\.record.id)
        var shown = all
        let ends: [(from: NodeID, to: NodeID)]
        if let name {
            let id = try controller.records.find(node: name).record.id
            ends = all.flatMap { [(id, $0), ($0, id)] }
        } else {
            shown = matrixNodes(among: all)
            ends = shown.flatMap { from in shown.map { (from, $0) } }
        }
        return LinksView(
            nodes: shown.map(nodeName), omittedNodes: all.count - shown.count,
            faultyNodes: controller.network.faults.elements.map { nodeName($0.node) },
            links: ends.compactMap { link(from: $0.from, to: $0.to) })
    }

    /// Selects the nodes for the matrix: faulty ones first, then the other ends of bad links.
    private func matrixNodes(among all: [NodeID]) -> [NodeID] {
        let network = controller.network
        let faults = network.faults.elements
        let preferred: [NodeID] =
            faults.map(\.node) + network.unattributed.flatMap { [$0.low, $0.high] }
            + faults.flatMap(\.peers)
        var chosen: Set<NodeID> = []
        for node in preferred + all where chosen.count < Self.matrixNodesMax { chosen.insert(node) }
        return all.filter(chosen.contains)
    }

    private func link(from: NodeID, to: NodeID) -> LinkView? {
        // The last report of a silent node says nothing about its links now.
        guard controller.nodes[from]?.health != .down,
            let link = controller.network.matrix.link(from: from, to: to, now: now)
        else { return nil }
        let state =
            link.isFlapping
            ? "flapping" : link.roundTrip == nil ? "down" : link.isLossy ? "lossy" : "up"
        return LinkView(
            from: nodeName(from), to: nodeName(to), state: state,
            roundTripMicros: link.roundTrip.map { $0.count / 1_000 },
            lossPermille: link.lossPermille,
            interruptions: link.interruptions)
    }
}
