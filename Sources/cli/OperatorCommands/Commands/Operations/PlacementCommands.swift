// `node replace|drain`, `replica add`, `group` and `cluster rebalance`.

import OperatorClient

/// The commands that move replicas and leaders between nodes.
enum PlacementCommands {
    private static let sloppyWarning =
        "Writes to tables with hinted handoff (--sloppy) that only this node has are lost if it has been down for five minutes."

    static let commands: [Command] = [
        Command(
            path: ["node", "replace"], summary: "move the replicas of a node to a spare",
            details: """
                Each group gets a new replica on the spare, waits until it has caught up, and swaps it
                with the old one. The node may be dead.
                Without --with, the controller chooses the target; --dry-run shows its choice.
                \(sloppyWarning)
                """,
            positionals: [Positional(name: "NODE", isRequired: false, kind: .node)],
            flags: [
                .option("with", "SPARE", "the replacement node"),
                .option("group", "GROUP", "replace only in this group; requires --replica"),
                .option("replica", "NODE", "the node whose replica of --group is replaced"),
            ] + OperationLauncher.planFlags,
            examples: [
                "node replace node-2 --dir /tmp/rk",
                "node replace node-2 --with node-4 --wait --dir /tmp/rk",
                "node replace node-2 --dry-run --dir /tmp/rk",
                "node replace --group 1 --replica node-2 --dir /tmp/rk",
            ],
            run: replace),
        Command(
            path: ["replica", "add"],
            summary: "add a replica to an under-replicated group",
            details: """
                A group cannot exceed its replication factor; see REPLICAS in kvctl group list. The
                repair rule adds missing replicas automatically. Without --to, the controller
                chooses the node; --dry-run shows its choice.
                """,
            positionals: [Positional(name: "GROUP", kind: .group)],
            flags: [.option("to", "NODE", "the node for the new replica")]
                + OperationLauncher.planFlags,
            examples: ["replica add 3 --dir /tmp/rk", "replica add 3 --to node-4 --dir /tmp/rk"],
            run: addReplica),
        Command(
            path: ["group", "unsafe-recover"],
            summary: "recover a group from permanent quorum loss (unsafe)",
            details: """
                Unsafe quorum recovery discards writes that only the lost replicas had; the plan
                shows the known loss. Restart the lost nodes instead if you can.
                First make sure that they are stopped: one that still runs may keep serving the
                group, and the writes that it accepts will be lost.
                Without --from, the group recovers from the replica with the longest log.
                """,
            positionals: [Positional(name: "GROUP", kind: .group)],
            flags: [
                .option("from", "NODE", "recover from the replica on this node"),
                .toggle("yes", "skip the confirmation prompt"),
            ] + OperationLauncher.planFlags,
            examples: [
                "group unsafe-recover 3 --dry-run --dir /tmp/rk",
                "group unsafe-recover 3 --dir /tmp/rk",
            ],
            run: recoverQuorum),
        Command(
            path: ["group", "release"],
            summary: "delete the former replicas that were kept for their data",
            details: """
                A replica that has left its group is kept until you run this command if it was outvoted,
                or may have writes that the group lacks. kvctl doctor lists such replicas.
                Asks for confirmation. Without a terminal, --yes is required.
                """,
            positionals: [Positional(name: "GROUP", kind: .group)],
            flags: [.toggle("yes", "skip the confirmation prompt")],
            examples: ["group release 3 --dir /tmp/rk", "group release 3 --yes --dir /tmp/rk"],
            run: releaseGroup),
        Command(
            path: ["node", "drain"],
            summary: "move all replicas off a node and place no new ones on it",
            details: "To use the node again, run: kvctl node drain NODE --end\n"
                + sloppyWarning,
            positionals: [Positional(name: "NODE", kind: .node)],
            flags: [.toggle("end", "let the node hold replicas again")]
                + OperationLauncher.planFlags,
            examples: [
                "node drain node-2 --wait --dir /tmp/rk", "node drain node-2 --end --dir /tmp/rk",
            ],
            run: drain),
        Command(
            path: ["group", "transfer-leader"],
            summary: "transfer a group's leadership to another of its nodes",
            details: """
                Requests to the group pause for about 10 ms and do not fail.
                """,
            positionals: [
                Positional(name: "GROUP", kind: .group), Positional(name: "NODE", kind: .node),
            ],
            flags: OperationLauncher.planFlags,
            examples: ["group transfer-leader 1 node-3 --dir /tmp/rk"],
            run: transfer),
        Command(
            path: ["cluster", "rebalance"],
            summary: "balance replicas, load, data and leaders",
            details: """
                Balances replicas across nodes by weight, load and data across groups, and leaders
                across nodes. Runs the steps of the rebalance rule one at a time, ignoring its mode
                and delays, until no step improves the balance. Refused if there is nothing to do.
                """,
            flags: OperationLauncher.planFlags,
            examples: [
                "cluster rebalance --dry-run --dir /tmp/rk",
                "cluster rebalance --wait --dir /tmp/rk",
            ],
            run: { invocation throws(Failure) in
                try OperationLauncher(invocation).startOrPlan(API.Rebalance())
            }),
    ]

    private static func replace(_ invocation: Invocation) throws(Failure) -> ExitCode {
        var request: API.Replace
        switch (invocation.argument(0), invocation.string("group"), invocation.string("replica")) {
        case (let node?, nil, nil): request = API.Replace(node: node)
        case (nil, .some, let node?):
            let group = try invocation.int("group", in: 1...Int(UInt32.max))
            request = API.Replace(node: node, group: group.map { UInt32($0) })
        default:
            throw invocation.usage("specify either NODE, or --group GROUP --replica NODE")
        }
        request.with = invocation.string("with")
        return try OperationLauncher(invocation).startOrPlan(request)
    }

    private static func recoverQuorum(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let group = try invocation.id(invocation.positionals[0], "GROUP")
        var request = API.RecoverGroup(group: group, node: invocation.string("from"))
        if !invocation.confirmation.isGiven, !invocation.has("dry-run") {
            let plan = try Cluster(invocation).plan(request).body
            for line in PlanReport.lines(plan, Palette(invocation)) { Terminal.say(line) }
            // The request names the replica of the plan that the operator confirms.
            request.node = plan.arguments["node"]?.string ?? request.node
            try invocation.confirmation.require(
                "are the lost nodes stopped? Any writes that they accept from now on will be lost. This "
                    + "cannot be undone", word: "group \(group)")
        }
        return try OperationLauncher(invocation).startOrPlan(request)
    }

    private static func releaseGroup(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let group = try invocation.id(invocation.positionals[0], "GROUP")
        try invocation.confirmation.require(
            "data that exists only on the former replicas will be deleted",
            word: "group \(group)")
        let response = try Cluster(invocation).document(API.ReleaseGroup(group: group))
        return invocation.output.acknowledge(
            "the former replicas of group \(group) will be deleted", response)
    }

    private static func addReplica(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let group = try invocation.id(invocation.positionals[0], "GROUP")
        let request = API.AddReplica(group: group, node: invocation.string("to"))
        return try OperationLauncher(invocation).startOrPlan(request)
    }

    private static func drain(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let node = invocation.positionals[0]
        guard invocation.has("end") else {
            return try OperationLauncher(invocation).startOrPlan(API.Drain(node: node))
        }
        try invocation.require(
            !invocation.has("dry-run"),
            "--end does not support --dry-run: it only lets the node hold replicas again")
        let cluster = try Cluster(invocation)
        let response = try cluster.document(API.EndDrain(node: node))
        return invocation.output.acknowledge(
            "\(node) is no longer drained" + NodeAdvice.weightCaveat(for: node, in: cluster),
            response
        )
    }

    private static func transfer(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let group = try invocation.id(invocation.positionals[0], "GROUP")
        return try OperationLauncher(invocation).startOrPlan(
            API.TransferLeader(group: group, node: invocation.positionals[1]))
    }
}
