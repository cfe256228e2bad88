// One node with the groups and operations that involve it.

import AdminAPI
import KVBase
import OperatorClient
import Quantities
import SettingsCore

struct NodeDetails {
    let node: APIReply<NodeView>
    /// The node's groups, including those for which it holds only hints or an incomplete replica.
    let groups: [APIReply<GroupView>]
    /// Running operations on the node or on one of its groups.
    let operations: [APIReply<OperationView>]

    init(_ name: String, in cluster: Cluster) throws(Failure) {
        // Operations first: if one ends between the two calls, the status shows its result.
        let all = try cluster.call(API.ListOperations()).elements(\.operations, "operations")
        let status = try cluster.call(API.Status())
        guard let node = status.elements(\.nodes, "nodes").first(where: { $0.name == name }) else {
            let suggestion = Suggestion.text(for: name, in: status.nodes.map(\.name))
            throw Failure(
                .refused, "there is no node named \(name)\(suggestion)\nsee: kvctl node list")
        }
        self.node = node
        groups = status.elements(\.groups, "groups").filter {
            $0.replicas.contains { $0.node == name }
        }
        let ids = Set(groups.map(\.body.id))
        operations = all.filter { reply in
            let operation = reply.body
            guard !operation.finished, operation.knownStep != .proposed else { return false }
            return operation.from == name || operation.to == name
                || operation.nodes?.contains(name) == true
                || operation.group.map(ids.contains) == true
        }
    }

    var json: JSONValue {
        [
            "node": node.json, "groups": .array(groups.map(\.json)),
            "operations": .array(operations.map(\.json)),
        ]
    }

    func lines(_ palette: Palette) -> [String] {
        var lines = StatusReport.nodes([node.body], palette) + ["weight: \(node.weight)"]
        if !node.disks.isEmpty { lines += [""] + disks(palette) }
        if !groups.isEmpty { lines += [""] + StatusReport.groups(groups.map(\.body), palette) }
        if !operations.isEmpty {
            lines += [""] + OperationReport.list(operations.map(\.body), palette)
        }
        return lines
    }

    private func disks(_ palette: Palette) -> [String] {
        let columns: [TextTable.Column] = [
            "DISK", "STATE", .number("DATA"), .number("FREE"), .number("TOTAL"),
            .number("LOG LATENCY"), .number("READ LATENCY"),
        ]
        let table = palette.table(node.disks, columns) { disk in
            [
                disk.path, palette.state(disk.state), Quantity.bytes(disk.dataBytes),
                Quantity.bytes(disk.freeBytes), Quantity.bytes(disk.totalBytes),
                Quantity.milliseconds(disk.logDelayMillis),
                Quantity.milliseconds(disk.engineDelayMillis),
            ]
        }
        guard ["down", "suspect"].contains(node.state) else { return table }
        return ["disks as last reported (\(node.name) is \(node.state)):"] + table
    }
}

extension NodeView {
    /// The node's state for text output: `drained` if it has no replicas and is excluded from placement, otherwise
    /// `state`. JSON output must keep using `state`.
    var displayedState: String {
        let isExcluded = state == "draining" || (state == "up" && weight == 0)
        return isExcluded && replicas == 0 ? "drained" : state
    }
}

/// Advice that several commands on nodes append to their message.
enum NodeAdvice {
    /// Returns a clause to append to a message if the node has weight 0 (as after `node decommission`) and so receives
    /// no replicas. Otherwise returns an empty string.
    static func weightCaveat(for name: String, in cluster: Cluster) -> String {
        let nodes = (try? cluster.call(API.ListNodes()))?.nodes ?? []
        guard nodes.contains(where: { $0.name == name && $0.weight == 0 }) else { return "" }
        return ", but it receives no replicas while its weight is 0; run: "
            + Shell.kvctl("node weight", name, "10")
    }
}
