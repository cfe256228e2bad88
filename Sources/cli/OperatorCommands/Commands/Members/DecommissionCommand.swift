import AdminAPI
import KVBase
import OperatorClient
import Quantities

/// Moves all replicas off nodes that are to leave the cluster.
enum DecommissionCommand {
    static let command = Command(
        path: ["node", "decommission"],
        summary: "move all replicas off one or more nodes, so that they can be removed",
        details: """
            Checks that the remaining nodes can hold all replicas, sets the weight of the given nodes
            to 0 so that none of them receives a replica, and drains them one at a time, dead nodes
            first. Then stop each node and run: kvctl node remove NODE
            If it is interrupted, run it again; the controller continues meanwhile.
            To use a node again: kvctl node weight NODE 10, and if drained, kvctl node drain NODE --end
            Writes to sloppy tables that only a dead node has are lost.
            Asks for confirmation. Without a terminal, --yes is required.
            """,
        positionals: [Positional(name: "NODE", kind: .node, isRepeated: true)],
        flags: [
            .toggle("dry-run", "only run the check and show the expected moves"),
            .toggle("yes", "skip the confirmation prompt"),
            .toggle("no-wait", "return once the operation has started"),
        ],
        examples: [
            "node decommission node-2 node-3 --dry-run --dir /tmp/rk",
            "node decommission node-2 --yes --dir /tmp/rk",
        ],
        run: decommission)

    private static func decommission(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        let plan = try cluster.callOutlastingElection(
            API.CheckDecommission(nodes: invocation.positionals))
        let overlapping = try overlapping(plan.nodes, cluster)
        if let paused = overlapping.first(where: \.paused) {
            throw Failure(
                .refused,
                "operation \(paused.id) decommissions some of these nodes and is paused; continue with: "
                    + Shell.kvctl("ops resume", "\(paused.id)") + ", or stop it with: "
                    + Shell.kvctl("ops cancel", "\(paused.id)"))
        }
        guard !invocation.has("dry-run") else {
            invocation.output.print(plan) { view, palette in
                lines(view, palette) + [
                    "\(view.nodes.joined(separator: ", ")) can be decommissioned; nothing was changed"
                ]
            }
            return .ok
        }
        for line in lines(plan.body, Palette(invocation)) { Terminal.say(line) }
        let names = plan.nodes
        try invocation.confirmation.require(
            "all replicas will be moved off \(names.joined(separator: ", "))", word: "decommission")
        for earlier in overlapping where !invocation.has("no-wait") {
            _ = try OperationWatch(cluster, earlier.id).run()
        }
        let started = try cluster.callOutlastingElection(API.Decommission(nodes: names)).started
        guard let started, !invocation.has("no-wait") else {
            return OperationLauncher(invocation).report(started)
        }
        let end = try OperationWatch(cluster, started.id).run()
        // The operation fails only if a drain stays refused.
        if end.knownStep == .failed { throw Failure(.refused, end.outcome) }
        guard end.knownStep == .done else {
            throw Failure(.failure, "operation \(started.id) \(end.step): \(end.outcome)")
        }
        try report(names, cluster, invocation.output)
        return .ok
    }

    /// Returns the unfinished decommission operations that include some but not all of the nodes `names`. They block a
    /// new decommission.
    private static func overlapping(_ names: [String], _ cluster: Cluster) throws(Failure)
        -> [OperationView]
    {
        try cluster.callOutlastingElection(API.ListOperations()).operations.filter {
            let leaving = Set($0.nodes ?? [])
            return !$0.finished && !leaving.isDisjoint(with: names)
                && !leaving.isSuperset(of: names)
        }
    }

    private static func lines(_ plan: DecommissionView, _ palette: Palette) -> [String] {
        guard !plan.moves.isEmpty else { return ["no replicas to move"] }
        var table = TextTable([.number("GROUP"), .text("FROM"), .text("TO"), .number("SIZE")])
        for move in plan.moves {
            table.add(["\(move.group)", move.from, move.to, Quantity.bytes(move.bytes)])
        }
        return table.lines(palette)
            + (plan.warning.map { [palette.warning("warning: ") + $0] } ?? [])
    }

    private static func report(_ names: [String], _ cluster: Cluster, _ output: Output)
        throws(Failure)
    {
        let nodes = try cluster.call(API.ListNodes()).elements(\.nodes, "nodes")
            .filter { names.contains($0.name) }
        // An empty node is protected only by its weight, which another operator may have reset.
        if let occupied = nodes.first(where: { ($0.replicas ?? 0) > 0 }) {
            throw Failure(
                .failure, "\(occupied.name) still holds replicas; run the same command to continue")
        }
        let json: JSONValue = ["nodes": .array(nodes.map(\.json))]
        output.print(json) { palette in
            StatusReport.nodes(nodes.map(\.body), palette)
        }
        for node in nodes {
            let step =
                switch node.state {
                case "down": "to remove it"
                case "suspect": "it is not responding; once it is shown as down, run"
                default: "stop it, then run"
                }
            Terminal.say(
                "\(node.name) holds no replicas; \(step): " + Shell.kvctl("node remove", node.name))
        }
    }
}
