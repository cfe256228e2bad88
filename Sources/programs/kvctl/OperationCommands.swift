// `replace`, `replica`, `drain`, `transfer`, `ops`, `doctor`: changing where replicas live.

import OperatorClient

extension Command {
    private static let sloppyWarning =
        "Writes to sloppy tables that only this node has are lost if it has been down for five minutes."

    static let operationCommands: [Command] = [
        Command(
            path: ["replace"], summary: "move the replicas of a node to a spare",
            details: """
                Each group gets a new replica on the spare, waits until it has caught up, and swaps it
                with the old one. The node may be dead.
                Without --with the controller chooses; --dry-run shows what.
                \(sloppyWarning)
                """,
            positionals: [Positional(name: "NODE", isRequired: false, kind: .node)],
            flags: [
                .option("with", "SPARE", "the node that takes over"),
                .option("group", "GROUP", "only in this group; then with --replica"),
                .option("replica", "NODE", "the node whose replica of --group is replaced"),
            ] + planFlags,
            examples: [
                "replace node-2 --dir /tmp/rk", "replace node-2 --with node-4 --wait --dir /tmp/rk",
                "replace node-2 --dry-run --dir /tmp/rk",
                "replace --group 1 --replica node-2 --dir /tmp/rk",
            ],
            run: replace),
        Command(
            path: ["replica", "add"],
            summary: "give a group that lacks replicas one more",
            details: """
                Up to the number that its tables ask for, see REPLICAS in: kvctl groups. The
                rule repair does it automatically. Without --to the controller chooses the node;
                --dry-run shows which.
                """,
            positionals: [Positional(name: "GROUP", kind: .group)],
            flags: [.option("to", "NODE", "the node that gets it")] + planFlags,
            examples: ["replica add 3 --dir /tmp/rk", "replica add 3 --to node-4 --dir /tmp/rk"],
            run: addReplica),
        Command(
            path: ["group", "revive"],
            summary: "go on with what is left of a group that lost its majority for good",
            details: """
                First make sure that the lost nodes are off: one that still runs may serve the
                group, and what it accepts from then on is lost. What only the lost replicas
                have is gone: the plan says what is known of it. Start them instead if you can.
                Without --from the replica with the longest log counts.
                """,
            positionals: [Positional(name: "GROUP", kind: .group)],
            flags: [
                .option("from", "NODE", "the node whose replica counts"),
                .toggle("yes", "do not ask"),
            ] + planFlags,
            examples: ["group revive 3 --dry-run --dir /tmp/rk", "group revive 3 --dir /tmp/rk"],
            run: reviveGroup),
        Command(
            path: ["group", "release"],
            summary: "delete what a revived group went on without",
            details: """
                Lost replicas that come back with log entries which the group lacks are kept until then; \
                kvctl doctor
                names them. Asks for the group on a terminal; elsewhere --yes is needed.
                """,
            positionals: [Positional(name: "GROUP", kind: .group)],
            flags: [.toggle("yes", "do not ask")],
            examples: ["group release 3 --dir /tmp/rk", "group release 3 --yes --dir /tmp/rk"],
            run: releaseGroup),
        Command(
            path: ["drain"], summary: "move every replica off a node and give it none",
            details: "A drained node is given no replica until: kvctl drain NODE --end\n"
                + sloppyWarning,
            positionals: [Positional(name: "NODE", kind: .node)],
            flags: [.toggle("end", "the node may hold replicas again")] + planFlags,
            examples: ["drain node-2 --wait --dir /tmp/rk", "drain node-2 --end --dir /tmp/rk"],
            run: drain),
        Command(
            path: ["transfer"], summary: "hand a group's leadership to another of its nodes",
            details: """
                Clients of the group wait some 10 ms, and get no error.
                """,
            positionals: [
                Positional(name: "GROUP", kind: .group), Positional(name: "NODE", kind: .node),
            ],
            flags: planFlags, examples: ["transfer 1 node-3 --dir /tmp/rk"], run: transfer),
        Command(
            path: ["rebalance"],
            summary: "even out replicas, load, bytes and leaders, step by step",
            details: """
                Replicas over nodes by their weight, requests and bytes over groups, leaders over \
                nodes: the steps of
                the rule of this name, whatever its mode, without its waiting times. One step after \
                the other until
                none is a gain. Refused when there is nothing to do.
                """,
            flags: planFlags,
            examples: ["rebalance --dry-run --dir /tmp/rk", "rebalance --wait --dir /tmp/rk"],
            run: { invocation throws(Failure) in try startOrPlan(API.Rebalance(), invocation) }),
        Command(
            path: ["ops", "list"], summary: "operations under way and the last that ended",
            flags: [.toggle("open", "only those under way"), sinceFlag],
            examples: ["ops list --dir /tmp/rk", "ops list --open --dir /tmp/rk -o json"],
            run: listOperations),
        Command(
            path: ["ops", "show"], summary: "one operation: step, progress, reason, outcome",
            positionals: [Positional(name: "ID", kind: .operation)],
            examples: ["ops show 7 --dir /tmp/rk"],
            run: showOperation),
        Command(
            path: ["ops", "watch"], summary: "wait until an operation has ended",
            positionals: [Positional(name: "ID", kind: .operation)],
            examples: ["ops watch 7 --dir /tmp/rk"],
            run: watchOperation),
        Command(
            path: ["ops", "cancel"], summary: "stop an operation and take back what is unfinished",
            details: "Past the point of no return it ends as done. A proposal is dropped.",
            positionals: [Positional(name: "ID", kind: .operation)], flags: waitFlags,
            examples: ["ops cancel 7 --dir /tmp/rk"], run: cancelOperation),
        Command(
            path: ["ops", "pause"], summary: "hold an operation where it is",
            details: "It stays so over restarts of the controller, until: kvctl ops resume ID",
            positionals: [Positional(name: "ID", kind: .operation)],
            examples: ["ops pause 7 --dir /tmp/rk"], run: pauseOperation),
        Command(
            path: ["ops", "resume"], summary: "let a paused operation go on",
            positionals: [Positional(name: "ID", kind: .operation)], flags: waitFlags,
            examples: ["ops resume 7 --dir /tmp/rk"], run: resumeOperation),
        Command(
            path: ["ops", "reverse"], summary: "take back what an operation did, ended or not",
            details: """
                One under way is cancelled; a move that is done becomes a new operation that moves \
                back.
                """,
            positionals: [Positional(name: "ID", kind: .operation)], flags: waitFlags,
            examples: ["ops reverse 7 --wait --dir /tmp/rk"], run: reverseOperation),
        Command(
            path: ["doctor"], summary: "one verdict, then everything that needs attention",
            details: "Exits 5 unless the verdict is healthy; notices leave it so.",
            examples: ["doctor --dir /tmp/rk"],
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
            throw invocation.usage("say either NODE, or --group GROUP --replica NODE")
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
                "are the lost nodes off? What one that still runs accepts from now on is lost. This "
                    + "cannot be taken back", word: "group \(group)")
        }
        return try startOrPlan(request, invocation)
    }

    private static func releaseGroup(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let group = try number(invocation.positionals[0], "GROUP", invocation)
        if !invocation.has("yes") {
            try confirm(
                "what only the lost replicas have is deleted", word: "group \(group)")
        }
        let answer = try Cluster(invocation).document(API.ReleaseGroup(group: group))
        Terminal.say("what group \(group) went on without may be deleted")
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
            throw invocation.usage("--end has no plan: it only lets the node hold replicas again")
        }
        let answer = try Cluster(invocation).document(API.EndDrain(node: node))
        Terminal.say("\(node) may hold replicas again")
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
        let result = try Cluster(invocation).call(API.Doctor())
        print(result, invocation, OperationReport.findings)
        return result.verdict == "healthy" ? .ok : .unhealthy
    }
}
