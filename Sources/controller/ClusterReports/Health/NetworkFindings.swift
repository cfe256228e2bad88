// Findings about lossy and flapping links between nodes.

import ControllerCore
import GrayFailures
import HealthCore
import KVBase
import ShardCore

extension ClusterViews {
    func networkFindings() -> [Finding] {
        controller.network.faults.elements.map { finding(for: $0) } + unattributedLinkFindings()
    }

    /// Returns the finding for a node with a faulty network. The node's peers are not listed as subjects, because this
    /// finding would then be taken for the cause of the peers' own findings.
    private func finding(for fault: NetworkFault) -> Finding {
        let name = nodeName(fault.node)
        let kind = fault.interruptions > 0 ? "flaps" : "loses packets"
        var finding = Finding(
            .networkUnreliable, .impaired, about: [.node(name)],
            text: "the network of \(name) \(kind): \(fault.evidence(name: nodeName))",
            advice:
                "check its interface, cable, switch port and firewall; it gets no leaders until its links have been stable: "
                + Shell.kvctl("node links", name))
        finding.age = now - fault.since
        return finding
    }

    private func unattributedLinkFindings() -> [Finding] {
        let pairs = controller.network.unattributed
        guard !pairs.isEmpty else { return [] }
        let conditions = pairs.map { controller.network.matrix.condition(of: $0, now: now) }
        let symptoms = NetworkFault.symptoms(
            conditions.filter(\.isLossy).map(\.lossPermille).max() ?? 0,
            conditions.filter(\.isFlapping).map(\.interruptions).max() ?? 0)
        let shown: [String] = pairs.prefix(3).map { "\(nodeName($0.low)) to \(nodeName($0.high))" }
        let rest = pairs.count > shown.count ? " and \(pairs.count - shown.count) more" : ""
        let names = shown.joined(separator: ", ") + rest
        let ends = Set(pairs.flatMap { [$0.low, $0.high] }).sorted()
        return [
            Finding(
                .networkUnreliable, .risk, related: ends.map { subject($0) },
                text: pairs.count == 1
                    ? "the link from \(names) shows \(symptoms)"
                    : "\(pairs.count) links show up to \(symptoms), and no node stands out: \(names)",
                advice: "check the switches and routes between these nodes: kvctl node links")
        ]
    }
}
