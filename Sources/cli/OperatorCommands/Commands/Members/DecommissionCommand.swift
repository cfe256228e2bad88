// `node decommission`: empties nodes that are to leave the cluster.

import AdminAPI
import Glibc
import KVBase
import OperatorClient

/// Moves all replicas off nodes that are to leave the cluster.
enum DecommissionCommand {
    static let command = Command(
        path: ["node", "decommission"],
        summary: "move all replicas off one or more nodes, so that they can be removed",
        details: """
            Checks that the remaining nodes can hold all replicas, sets the weight of the given nodes
            to 0 so that none of them receives a replica, and drains them one at a time, dead nodes
            first. If it is interrupted, run it again. Then stop each node and run: kvctl node remove NODE
            To use a node again instead: kvctl node weight NODE 10, and kvctl node drain NODE --end
            Writes to sloppy tables that only a dead node has are lost.
            Asks for confirmation. Without a terminal, --yes is required.
            """,
        positionals: [Positional(name: "NODE", kind: .node, isRepeated: true)],
        flags: [
            .toggle("dry-run", "only run the check and show the expected moves"),
            .toggle("yes", "skip the confirmation prompt"),
        ],
        examples: [
            "node decommission node-2 node-3 --dry-run --dir /tmp/rk",
            "node decommission node-2 --yes --dir /tmp/rk",
        ],
        run: { (invocation) throws(Failure) in try Decommission(invocation).run() })
}

/// Derives each step from the cluster's state, so a second run continues where the first one stopped.
private final class Decommission {
    /// An operation that blocks a drain may start and end between two polls, so one refusal is not final.
    private static let refusalsMax = 3
    private static let retryMicroseconds: UInt32 = 300_000

    private let invocation: Invocation
    private let cluster: Cluster
    /// The nodes that this run has changed, as they were before.
    private var originals: [NodeView] = []
    private var hasStartedDrain = false

    init(_ invocation: Invocation) throws(Failure) {
        self.invocation = invocation
        cluster = try Cluster(invocation)
    }

    func run() throws(Failure) -> ExitCode {
        let plan = try cluster.callOutlastingElection(
            API.CheckDecommission(nodes: invocation.positionals))
        guard !invocation.has("dry-run") else {
            invocation.output.print(plan) { view, palette in
                Self.lines(view, palette) + [
                    "\(view.nodes.joined(separator: ", ")) can be decommissioned; nothing was changed"
                ]
            }
            return .ok
        }
        for line in Self.lines(plan.body, Palette(invocation)) { Terminal.say(line) }
        let names = plan.nodes
        try invocation.confirmation.require(
            "all replicas will be moved off \(names.joined(separator: ", "))",
            word: "decommission")
        do throws(Failure) {
            try excludeFromPlacement(names)
            // Another operator may have taken the targets since the first check.
            _ = try cluster.callOutlastingElection(API.CheckDecommission(nodes: names))
            for (index, name) in names.enumerated() {
                Terminal.say("draining \(name) (\(index + 1) of \(names.count))")
                try drain(name)
            }
        } catch {
            if error.code == .refused, !hasStartedDrain {
                restorePlacement()
                throw Failure(.refused, error.message + "\nno drain was started")
            }
            throw Failure(
                error.code,
                error.message + "\ndecommissioning is incomplete; run the same command to continue")
        }
        try report(names)
        return .ok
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

    private func excludeFromPlacement(_ names: [String]) throws(Failure) {
        for node in try cluster.call(API.ListNodes()).nodes where names.contains(node.name) {
            if node.weight > 0 {
                try cluster.call(API.SetNodeWeight(node: node.name, weight: 0))
                Terminal.say("changed the weight of \(node.name) from \(node.weight) to 0")
            }
            originals.append(node)
            if node.state == "spare" { try cluster.call(API.EndSpare(node: node.name)) }
        }
    }

    private func restorePlacement() {
        for node in originals {
            // The pool first: with its weight back, a former spare could receive a replica.
            if node.state == "spare" {
                restore("\(node.name) to the spare pool", with: API.MakeSpare(node: node.name))
            }
            if node.weight > 0 {
                restore(
                    "the weight of \(node.name) to \(node.weight)",
                    with: API.SetNodeWeight(node: node.name, weight: Int(node.weight)))
            }
        }
    }

    private func restore(_ subject: String, with request: some APIRequest) {
        do throws(Failure) {
            try cluster.call(request)
            Terminal.say("restored \(subject)")
        } catch {
            Terminal.say("cannot restore \(subject): \(error.message)")
        }
    }

    private func drain(_ name: String) throws(Failure) {
        var refusals = 0
        while true {
            let details = try NodeDetails(name, in: cluster)
            let running = details.operations.map(\.body)
            if let drain = running.first(where: {
                ["drain", "replaceNode"].contains($0.kind) && $0.from == name
            }) {
                return try finish(drain)
            }
            if details.groups.isEmpty, !running.contains(where: { $0.to == name }) { return }
            var started: OperationView?
            do throws(Failure) {
                started = try cluster.callOutlastingElection(API.Drain(node: name)).operation
            } catch {
                guard error.code == .refused else { throw error }
                if let other = running.first {
                    Terminal.say("waiting for operation \(other.id), which involves \(name)")
                    _ = try OperationWatch(cluster, other.id).run()
                    refusals = 0
                } else {
                    refusals += 1
                    guard refusals < Self.refusalsMax else { throw error }
                    usleep(Self.retryMicroseconds)
                }
            }
            if let started { return try finish(started) }
        }
    }

    private func finish(_ drain: OperationView) throws(Failure) {
        hasStartedDrain = true
        let end = try OperationWatch(cluster, drain.id).run()
        guard end.step == "done" else {
            throw Failure(.failure, "operation \(drain.id) \(end.step): \(end.outcome)")
        }
    }

    private func report(_ names: [String]) throws(Failure) {
        let nodes = try cluster.call(API.ListNodes()).elements(\.nodes, "nodes")
            .filter { names.contains($0.name) }
        // An empty node is protected only by its weight, which another operator may have reset.
        if let occupied = nodes.first(where: { ($0.replicas ?? 0) > 0 }) {
            throw Failure(
                .failure, "\(occupied.name) still holds replicas; run the same command to continue")
        }
        let json: JSONValue = ["nodes": .array(nodes.map(\.json))]
        invocation.output.print(json) { palette in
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
