// Findings about nodes.

import ControllerCore
import HealthCore
import KVBase
import SecurityCore
import ShardCore

extension ClusterViews {
    func nodeFindings() -> [Finding] {
        silenceFindings() + degradationFindings() + refusalFindings() + timestampFindings()
            + maintenanceFindings()
    }

    /// The cluster's nodes, except the old record that remains when a node is wiped and rejoins under the same name,
    /// once that record has no replicas.
    var currentNodes: [NodeStatus] {
        controller.nodes.elements.filter { $0.replicas > 0 || !$0.record.name.contains("~") }
    }

    func subject(_ node: NodeID) -> Subject { .node(nodeName(node)) }

    private func silenceFindings() -> [Finding] {
        var findings: [Finding] = []
        for (zone, names) in silentZones {
            findings.add(
                .nodeDown, .warning, about: [.zone(zone)], related: names.map(Subject.node),
                text: "no node of zone \(zone) sends heartbeats: \(names.abbreviated(to: 5))",
                advice:
                    "check for a shared cause (power, switch, firewall) before you replace any of them"
            )
        }
        for node in currentNodes {
            guard let address = node.cloneAddress(now: now) else { continue }
            findings.add(
                .nodeCloned, .warning, about: [.node(node.record.name)],
                text:
                    "two processes run as \(node.record.name): the one at \(node.record.rpcAddress) "
                    + "is admitted, and the one at \(address) is refused",
                advice: "stop the one that runs on a copy of the data directories")
        }
        for node in currentNodes where node.health != .up && !node.isInMaintenance {
            if isDecommissioned(node) {
                findings.add(
                    .nodeDown, .notice, about: [.node(node.record.name)],
                    text: "\(node.record.name) is decommissioned and sends no heartbeats",
                    advice: "to remove it from the cluster: \(removal(of: node))")
                continue
            }
            let silence = (now - node.lastHeard).count / 1_000_000_000
            let isShutOut = controller.security.isShutOut(Identity(.node, node.configuredName))
            findings.add(
                .nodeDown, .warning, about: [.node(node.record.name)],
                text:
                    "\(node.record.name) is \(node.stateName), no heartbeat for \(silence) s, and holds "
                    + (node.replicas == 0
                        ? "no replicas"
                        : node.replicas == 1 ? "1 replica" : "\(node.replicas) replicas")
                    + (isShutOut ? ": its certificates were revoked" : "")
                    + (repairSummary(of: node.record.id).map { "; " + $0 } ?? ""),
                advice: isShutOut ? readmission(of: node) : remedy(for: node),
                since: wallClock - (now - node.lastHeard).count / 1_000_000)
        }
        return findings
    }

    /// Returns whether the node holds no data and can receive none, so that it may stop safely.
    func isDecommissioned(_ node: NodeStatus) -> Bool {
        node.weight == 0 && node.replicas == 0 && !controller.records.hasHintReplica(node.record.id)
    }

    private func degradationFindings() -> [Finding] {
        var findings: [Finding] = []
        for node in controller.nodes.elements where node.health == .up {
            // A faulty disk has its own finding.
            guard let degradation = node.degradation,
                !node.disks.contains(where: { $0.state == .full || $0.state == .failed }),
                node.slowDisks(patience: controller.settings.degradedAfter).isEmpty
            else { continue }
            findings.add(
                .nodeDegraded, .warning, about: [.node(node.record.name)],
                text: "\(node.record.name) is degraded: \(degradation.reason)",
                advice:
                    "check its CPU, memory and disk load; it leads only if healthy replicas cannot take over, and is replaced if it stays degraded"
            )
        }
        findings += currentNodes.compactMap(Finding.probation)
        return findings
    }

    private func refusalFindings() -> [Finding] {
        controller.nodes.refused(now: now).map { .refused(.node(shortened($0.name)), $0.reason) }
    }

    private func timestampFindings() -> [Finding] {
        var findings: [Finding] = []
        let datedAhead = controller.nodes.elements.filter(\.isLive).flatMap(\.datedAhead)
        if let most = datedAhead.map(\.time).max() {
            // Each owner of a quorum table reports its group.
            let numbers = Set(datedAhead.map(\.group)).sorted()
            let groups = numbers.prefix(8).map { "\($0)" }.joined(separator: ", ")
            findings.add(
                .timestampsAhead, .notice, related: numbers.map(Subject.group),
                text:
                    "record timestamps are up to \(most.count / 1_000_000_000) s ahead of the clocks, in "
                    + "groups \(groups)" + (numbers.count > 8 ? " and more" : ""),
                advice:
                    "until the clocks catch up, restore these groups to a sequencer, not to a time")
        }
        return findings
    }

    private func maintenanceFindings() -> [Finding] {
        var findings: [Finding] = []
        for node in controller.nodes.elements where node.isInMaintenance {
            let missed = node.groups.count(where: { misses(node, in: $0) })
            findings.add(
                .nodeInMaintenance, HealthPolicy.maintenance(inactiveReplicas: missed),
                about: [.node(node.record.name)],
                text:
                    "\(node.record.name) is in maintenance, \(timeLeft(node)): it leads no groups and is not replaced"
                    + (missed == 0
                        ? ""
                        : "; \(count(missed, "group")) can tolerate one failure fewer meanwhile"),
                advice: "when it is done: "
                    + Shell.kvctl("node maintenance", node.record.name, flags: ["--end"]))
        }
        return findings
    }

    /// Formats the time until the node's maintenance ends by itself.
    private func timeLeft(_ node: NodeStatus) -> String {
        guard let end = node.maintenanceEnd, end != .distantFuture else {
            return "end time unknown"
        }
        let minutes = ((end - now).count / 1_000_000_000 + 59) / 60
        return minutes < 120 ? "\(minutes) min left" : "\(minutes / 60) h left"
    }

    /// Whether the group has a replica on `node` that is not active and up to date.
    private func misses(_ node: NodeStatus, in id: GroupID) -> Bool {
        guard let group = controller.groups[id],
            let index = group.record.placements.firstIndex(where: { $0.node == node.record.id })
        else { return false }
        return state(group.reports[index], group.record.placements[index]) != "active"
    }

    /// The zones in which no node sends heartbeats, each with the names of its nodes. Zones with a single node are left
    /// out, as is a cluster's only zone.
    var silentZones: [(zone: String, names: [String])] {
        let nodes = controller.nodes.elements.filter { !$0.record.name.contains("~") }
        let zones = Dictionary(grouping: nodes, by: \.record.zone)
        guard zones.count > 1 else { return [] }
        return zones.filter { zone, nodes in
            !zone.isEmpty && nodes.count > 1 && !nodes.allSatisfy(isDecommissioned)
                && nodes.allSatisfy { $0.health != .up && !$0.isInMaintenance }
        }.sorted { $0.key < $1.key }.map { zone, nodes in
            (zone, nodes.map(\.record.name))
        }
    }

    /// Returns the advice for a node that sends no heartbeats.
    private func remedy(for node: NodeStatus) -> String {
        let name = node.record.name
        let isClean = controller.cleanlyStoppedNodes.contains(node.record.id)
        // A process that exits closes its connection.
        let start =
            node.wasWiped
            ? "it came back empty, as a new node: after a wrong path or a missing mount, start \(node.startTarget)"
            : node.connection == nil
                ? (isClean ? "it was stopped cleanly: " : "") + "start it again"
                : "its connection is still open, so the process or its machine hangs: kill and restart it"
        if node.replicas == 0 {
            return "\(start); if it is gone for good: \(removal(of: node))"
        }
        if isHeardByPeers(node) {
            return
                "it is running and responds to the leaders of its groups: check the network between it "
                + "and the controllers"
        }
        guard node.groups.contains(where: controller.records.hasLiveMajority) else {
            return "\(start); its replicas cannot be replaced while their groups have no quorum"
        }
        // `kvctl replace` would take the groups from repair, and copy them to one node in turn.
        if controller.records.repairProgress(of: node.record.id) != nil {
            return "\(start), or wait for the repair: kvctl ops list --open"
        }
        return node.groups.contains(where: controller.records.canReplace)
            ? "\(start), or: " + Shell.kvctl("replace", name)
            : "\(start): no other node can take its replicas, see: "
                + Shell.kvctl("cluster why node", name)
    }

    /// Returns the kvctl commands that remove a node without replicas, starting with a drain if it stores hinted
    /// writes.
    private func removal(of node: NodeStatus) -> String {
        let name = node.record.name
        let drain =
            controller.records.hasHintReplica(node.record.id)
            ? "\(Shell.kvctl("node drain", name)), then " : ""
        return drain + Shell.kvctl("node remove", name)
    }

    /// Returns the advice for a node whose certificates were revoked, which a restart does not fix.
    private func readmission(of node: NodeStatus) -> String {
        let name = node.record.name
        let other =
            node.replicas == 0
            ? removal(of: node)
            : node.groups.contains(where: controller.records.canReplace)
                ? Shell.kvctl("replace", name)
                : "add a node, no other node can take its replicas"
        return
            "if it should rejoin: kvctl join-token create --role node --name \(Shell.quote(node.configuredName)); if not: "
            + other
    }
}

extension Finding {
    static func probation(of node: NodeStatus) -> Finding? {
        guard node.probation.isActive else { return nil }
        let name = node.record.name
        let isToBeReplaced = node.probation.isReplacementDue && node.replicas > 0
        return Finding(
            .nodeOnProbation, HealthPolicy.probation(isRepeated: node.probation.isRepeated),
            about: [.node(node.record.name)],
            text: "\(name) is on probation after \(node.probation.summary): it gets no leaders"
                + (isToBeReplaced ? ", and its replicas are due for replacement" : ""),
            advice: "look for the cause in its log; once that is fixed: "
                + Shell.kvctl("node probation", name, flags: ["--end"]))
    }

    /// Returns the finding for a daemon or host that the controller keeps refusing. `reason` is the refusal's error
    /// message, which includes any remedy.
    static func refused(_ daemon: Subject, _ reason: String) -> Finding {
        Finding(
            .daemonRefused, .notice, about: [daemon],
            text: "\(daemon.name) is repeatedly refused: \(reason)",
            advice:
                "check its log, and the clocks if its certificate is rejected; stop it if it does not belong to this cluster"
        )
    }
}
