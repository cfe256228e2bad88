// `node weight|spare|maintenance|probation|remove`.

import KVBase
import OperatorClient
import Quantities

/// Changes the weight, state and membership of a node.
enum NodeCommands {
    private static let node = Positional(name: "NODE", kind: .node)

    static let commands: [Command] = [
        Command(
            path: ["node", "weight"],
            summary: "set a node's share of load and replicas",
            details:
                "The default is 10. A node with weight 20 gets twice as much; with 0, nothing new.",
            positionals: [node, Positional(name: "WEIGHT")],
            examples: ["node weight node-2 20 --dir /tmp/rk"], run: weightNode),
        Command(
            path: ["node", "spare"], summary: "move an empty node to the spare pool",
            positionals: [node], flags: [.toggle("end", "take the node out of the spare pool")],
            examples: ["node spare node-5 --dir /tmp/rk", "node spare node-5 --end --dir /tmp/rk"],
            run: spareNode),
        Command(
            path: ["node", "maintenance"],
            summary: "move leaders off a node and suspend its repair for a time",
            details: "Maintenance ends after the --for duration, or earlier with --end.",
            positionals: [node],
            flags: [
                .option("for", "TIME", "maintenance duration, such as 30m or 1d; at most 7d"),
                .toggle("end", "end the maintenance now"),
            ],
            examples: [
                "node maintenance node-2 --for 30m --dir /tmp/rk",
                "node maintenance node-2 --end --dir /tmp/rk",
            ],
            run: maintainNode),
        Command(
            path: ["node", "probation"], summary: "end the probation of a node that kept failing",
            details:
                "Clears the node's failure history, so that it can receive leaders and replicas again.",
            positionals: [node],
            flags: [.toggle("end", "end the probation; use once the cause is fixed")],
            examples: ["node probation node-2 --end --dir /tmp/rk"], run: endProbation),
        NodeLinksCommand.command,
        NodeScrubCommand.command,
        Command(
            path: ["node", "remove"], summary: "remove an empty, stopped node from the cluster",
            details: "Asks for confirmation. Without a terminal, --yes is required.",
            positionals: [node], flags: [.toggle("yes", "skip the confirmation prompt")],
            examples: [
                "node remove node-2 --dir /tmp/rk", "node remove node-2 --yes --dir /tmp/rk",
            ],
            run: removeNode),
    ]

    private static func weightNode(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let (name, text) = (invocation.positionals[0], invocation.positionals[1])
        guard let weight = UInt8(text) else {
            throw invocation.usage("WEIGHT must be a number from 0 to 100, not '\(text)'")
        }
        return try invocation.change(
            API.SetNodeWeight(node: name, weight: Int(weight)),
            "the weight of \(name) is \(weight)")
    }

    private static func spareNode(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        let cluster = try Cluster(invocation)
        if invocation.has("end") {
            try cluster.call(API.EndSpare(node: name))
        } else {
            try cluster.call(API.MakeSpare(node: name))
        }
        let state = invocation.has("end") ? "no longer a spare" : "a spare"
        return invocation.output.acknowledge(
            "\(name) is \(state)" + NodeAdvice.weightCaveat(for: name, in: cluster))
    }

    private static func maintainNode(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        try invocation.require(
            invocation.has("for") != invocation.has("end"), "specify either --for TIME or --end")
        guard let seconds = try invocation.seconds("for") else {
            return try invocation.change(
                API.EndMaintenance(node: name),
                "the maintenance of \(name) is over")
        }
        return try invocation.change(
            API.BeginMaintenance(node: name, seconds: seconds),
            "\(name) is in maintenance for \(Quantity.duration(seconds: seconds)) at most")
    }

    private static func endProbation(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        try invocation.require(
            invocation.has("end"),
            "--end is required: probation starts automatically when a node keeps "
                + "failing, and can only be ended")
        return try invocation.change(
            API.EndProbation(node: name), "the probation of \(name) is over")
    }

    private static func removeNode(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        try invocation.confirmation.require(
            "node '\(name)' will be removed from the cluster", word: name)
        let code = try invocation.change(
            API.RemoveNode(node: name), "\(name) was removed")
        let certificates =
            (try? Cluster(invocation).call(API.ListCertificates()))?.certificates ?? []
        let own = certificates.first { $0.kind == "node" && $0.name == name }
        if own?.state == "good" {
            Terminal.say(
                "its certificate stays valid, because an earlier node of this name still holds data; "
                    + "to revoke it for both: " + Shell.kvctl("certs revoke node", name))
        }
        return code
    }
}
