// `replace`, `ops`, `doctor`, and the other commands that change where replicas live.

import OperatorClient

extension Command {
    private static let sloppyWarning =
        "Writes to tables with hinted handoff (--sloppy) that only this node has are lost if it has been down for five minutes."

    static let operationCommands: [Command] = [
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
            ] + planFlags,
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
            flags: [.option("to", "NODE", "the node for the new replica")] + planFlags,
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
            ] + planFlags,
            examples: [
                "group unsafe-recover 3 --dry-run --dir /tmp/rk",
                "group unsafe-recover 3 --dir /tmp/rk",
            ],
            run: reviveGroup),
        Command(
            path: ["group", "release"],
            summary: "delete the replicas that an unsafe quorum recovery excluded",
            details: """
                If a lost replica returns after group unsafe-recover with writes that the group lacks, it
                is kept until you run this command. kvctl doctor lists such replicas.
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
            flags: [.toggle("end", "let the node hold replicas again")] + planFlags,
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
            flags: planFlags, examples: ["group transfer-leader 1 node-3 --dir /tmp/rk"],
            run: transfer),
        Command(
            path: ["cluster", "rebalance"],
            summary: "balance replicas, load, data and leaders",
            details: """
                Balances replicas across nodes by weight, load and data across groups, and leaders
                across nodes. Runs the steps of the rebalance rule one at a time, ignoring its mode
                and delays, until no step improves the balance. Refused if there is nothing to do.
                """,
            flags: planFlags,
            examples: [
                "cluster rebalance --dry-run --dir /tmp/rk",
                "cluster rebalance --wait --dir /tmp/rk",
            ],
            run: { invocation throws(Failure) in try startOrPlan(API.Rebalance(), invocation) }),
        Command(
            path: ["ops", "list"], summary: "list running and recent operations",
            flags: [.toggle("open", "only unfinished operations"), sinceFlag],
            examples: ["ops list --dir /tmp/rk", "ops list --open --dir /tmp/rk -o json"],
            run: listOperations),
        Command(
            path: ["ops", "show"],
            summary: "show an operation's step, progress, reason and outcome",
            positionals: [Positional(name: "ID", kind: .operation)],
            examples: ["ops show 7 --dir /tmp/rk"],
            run: showOperation),
        Command(
            path: ["ops", "watch"], summary: "follow an operation until it finishes",
            positionals: [Positional(name: "ID", kind: .operation)],
            examples: ["ops watch 7 --dir /tmp/rk"],
            run: watchOperation),
        Command(
            path: ["ops", "cancel"],
            summary: "cancel an operation and roll back its unfinished work",
            details:
                "An operation that can no longer be rolled back completes. A proposal is discarded.",
            positionals: [Positional(name: "ID", kind: .operation)], flags: waitFlags,
            examples: ["ops cancel 7 --dir /tmp/rk"], run: cancelOperation),
        Command(
            path: ["ops", "pause"], summary: "pause an operation",
            details:
                "It stays paused across controller restarts. To continue, run: kvctl ops resume ID",
            positionals: [Positional(name: "ID", kind: .operation)],
            examples: ["ops pause 7 --dir /tmp/rk"], run: pauseOperation),
        Command(
            path: ["ops", "resume"], summary: "resume a paused operation",
            positionals: [Positional(name: "ID", kind: .operation)], flags: waitFlags,
            examples: ["ops resume 7 --dir /tmp/rk"], run: resumeOperation),
        Command(
            path: ["ops", "reverse"], summary: "undo a running or finished operation",
            details: """
                A running operation is cancelled. A finished move is undone by a new move.
                """,
            positionals: [Positional(name: "ID", kind: .operation)], flags: waitFlags,
            examples: ["ops reverse 7 --wait --dir /tmp/rk"], run: reverseOperation),
        Command(
            path: ["cluster", "doctor"], summary: "diagnose problems and suggest remedies",
            details: "Exits 5 unless the cluster is healthy. Notices do not affect the exit code.",
            examples: ["cluster doctor --dir /tmp/rk"],
            run: doctor),
    ]

    // MARK: Starting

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
        return try startOrPlan(request, invocation)
    }

    private static func reviveGroup(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let group = try number(invocation.positionals[0], "GROUP", invocation)
        var request = API.RecoverGroup(group: group, node: invocation.string("from"))
        if !invocation.has("yes"), !invocation.has("dry-run") {
            let plan = try Cluster(invocation).plan(request).body
            for line in PlanReport.lines(plan, Palette(invocation)) { Terminal.say(line) }
            // What was shown is what is done.
            request.node = plan.arguments["node"]?.string ?? request.node
            try confirm(
                "are the lost nodes stopped? Any writes that they accept from now on will be lost. This "
                    + "cannot be undone", word: "group \(group)")
        }
        return try startOrPlan(request, invocation)
    }

    private static func releaseGroup(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let group = try number(invocation.positionals[0], "GROUP", invocation)
        if !invocation.has("yes") {
            try confirm(
                "data that exists only on the excluded replicas will be deleted",
                word: "group \(group)")
        }
        let answer = try Cluster(invocation).document(API.ReleaseGroup(group: group))
        Terminal.say("the excluded replicas of group \(group) will be deleted")
        if invocation.wantsJSON { Terminal.data(answer.encoded(pretty: true)) }
        return .ok
    }

    private static func addReplica(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let group = try number(invocation.positionals[0], "GROUP", invocation)
        let request = API.AddReplica(group: group, node: invocation.string("to"))
        return try startOrPlan(request, invocation)
    }

    private static func drain(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let node = invocation.positionals[0]
        guard invocation.has("end") else {
            return try startOrPlan(API.Drain(node: node), invocation)
        }
        guard !invocation.has("dry-run") else {
            throw invocation.usage(
                "--end does not support --dry-run: it only lets the node hold replicas again")
        }
        let cluster = try Cluster(invocation)
        let answer = try cluster.document(API.EndDrain(node: node))
        Terminal.say("\(node) is no longer drained" + weightCaveat(for: node, in: cluster))
        if invocation.wantsJSON { Terminal.data(answer.encoded(pretty: true)) }
        return .ok
    }

    private static func transfer(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let group = try number(invocation.positionals[0], "GROUP", invocation)
        return try startOrPlan(
            API.TransferLeader(group: group, node: invocation.positionals[1]), invocation)
    }

    private static func cancelOperation(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let id = try number(invocation.positionals[0], "ID", invocation)
        return try start(API.CancelOperation(operation: id), invocation, wanted: "cancelled")
    }

    private static func pauseOperation(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let id = try number(invocation.positionals[0], "ID", invocation)
        let answer = try Cluster(invocation).call(API.PauseOperation(operation: id))
        return finish(answer.started, invocation, succeeds: true)
    }

    private static func resumeOperation(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let id = try number(invocation.positionals[0], "ID", invocation)
        return try start(API.ResumeOperation(operation: id), invocation)
    }

    private static func reverseOperation(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let id = try number(invocation.positionals[0], "ID", invocation)
        return try start(API.ReverseOperation(operation: id), invocation, wanted: nil)
    }

    // MARK: Looking

    private static func listOperations(_ invocation: Invocation) throws(Failure) -> ExitCode {
        var operations = try Cluster(invocation).call(API.ListOperations()).elements(
            \.operations, "operations")
        if invocation.has("open") { operations.removeAll { $0.finished } }
        if let since = try invocation.pastTime("since") {
            // What was under way then counts.
            operations.removeAll { ($0.endedAt ?? .max) < since }
        }
        if invocation.wantsJSON {
            let json: JSONValue = ["operations": .array(operations.map(\.json))]
            Terminal.data(json.encoded(pretty: true))
        } else {
            for line in OperationReport.list(operations.map(\.body), Palette(invocation)) {
                Terminal.data(line)
            }
        }
        return .ok
    }

    private static func showOperation(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let id = try number(invocation.positionals[0], "ID", invocation)
        let operation = try Cluster(invocation).call(API.ShowOperation(operation: id)).started
        return finish(operation, invocation, succeeds: true)
    }

    private static func watchOperation(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let id = try number(invocation.positionals[0], "ID", invocation)
        let end = try OperationWatch(Cluster(invocation), id).run()
        return finish(end, invocation, succeeds: end.step == "done")
    }

    private static func doctor(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        do throws(Failure) {
            let result = try cluster.call(API.Doctor())
            print(result, invocation, OperationReport.findings)
            return result.verdict == "healthy" ? .ok : .unhealthy
        } catch {
            if let outage = ControllerOutage.diagnose(error, in: cluster) {
                print(local: outage, invocation, OperationReport.findings)
            }
            throw error
        }
    }
}
