// `node decommission`: empties nodes that are to leave the cluster.

import AdminAPI
import Glibc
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
        run: decommission)

    private static func decommission(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        let plan = try cluster.callOutlastingElection(
            API.CheckDecommission(nodes: invocation.positionals))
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
        var decommission = LegacyDecommission(DirectClient(cluster: cluster))
        do throws(Failure) {
            try decommission.run(names)
        } catch {
            let state =
                decommission.isRolledBack
                ? "no drain was started"
                : "decommissioning is incomplete; run the same command to continue"
            throw Failure(error.code, error.message + "\n" + state)
        }
        try report(names, cluster, invocation.output)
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

extension Failure: DecommissionFailure {
    init(failed message: String) { self.init(.failure, message) }

    var isRefusal: Bool { code == .refused }
}

/// Calls the controllers directly, and shows a progress bar for each operation.
private struct DirectClient: DecommissionClient {
    typealias Failure = OperatorCommands.Failure

    private static let retryMicroseconds: UInt32 = 300_000

    let cluster: Cluster

    func nodes() throws(Failure) -> [LeavingNode] {
        try cluster.call(API.ListNodes()).nodes.map {
            LeavingNode(name: $0.name, weight: Int($0.weight), state: $0.state)
        }
    }

    func setWeight(of name: String, to weight: Int) throws(Failure) {
        try cluster.call(API.SetNodeWeight(node: name, weight: weight))
    }

    func setSpare(_ name: String, to isSpare: Bool) throws(Failure) {
        if isSpare {
            try cluster.call(API.MakeSpare(node: name))
        } else {
            try cluster.call(API.EndSpare(node: name))
        }
    }

    func check(_ names: [String]) throws(Failure) {
        _ = try cluster.callOutlastingElection(API.CheckDecommission(nodes: names))
    }

    func inspect(_ name: String) throws(Failure) -> (operations: [OperationView], replicas: Int) {
        let details = try NodeDetails(name, in: cluster)
        return (details.operations.map(\.body), details.groups.count)
    }

    func startDrain(_ name: String) throws(Failure) -> Result<OperationView?, Failure> {
        do throws(Failure) {
            return .success(try cluster.callOutlastingElection(API.Drain(node: name)).operation)
        } catch {
            guard error.isRefusal else { throw error }
            return .failure(error)
        }
    }

    func follow(drainOf name: String, _ step: () throws(Failure) -> DrainWait?) throws(Failure) {
        while let wait = try step() {
            switch wait.cause {
            case .drain(let drain):
                let end = try OperationWatch(cluster, drain.id).run()
                guard end.step == "done" else {
                    throw Failure(.failure, "operation \(drain.id) \(end.step): \(end.outcome)")
                }
                return
            case .operation(let other):
                Terminal.say("waiting for operation \(other.id), which involves \(name)")
                _ = try OperationWatch(cluster, other.id).run()
            case .retry: usleep(Self.retryMicroseconds)
            }
        }
    }

    func log(_ message: String) { Terminal.say(message) }
    func warn(_ message: String) { Terminal.say(message) }
}
