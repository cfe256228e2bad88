// `ops`: running and recent operations.

import OperatorClient

/// Shows, pauses, resumes and undoes operations.
enum OperationCommands {
    static let commands: [Command] = [
        Command(
            path: ["ops", "list"], summary: "list running and recent operations",
            flags: [.toggle("open", "only unfinished operations"), QueryWindow.sinceFlag],
            examples: ["ops list --dir /tmp/rk", "ops list --open --dir /tmp/rk -o json"],
            run: listOperations),
        Command(
            path: ["ops", "show"],
            summary: "show an operation's step, progress, reason and outcome",
            positionals: [Positional(name: "ID", kind: .operation)],
            examples: ["ops show 7 --dir /tmp/rk"],
            run: withID { (id, invocation) throws(Failure) in
                let operation = try Cluster(invocation).call(API.ShowOperation(operation: id))
                    .started
                return OperationLauncher(invocation).report(operation)
            }),
        Command(
            path: ["ops", "watch"], summary: "follow an operation until it finishes",
            positionals: [Positional(name: "ID", kind: .operation)],
            examples: ["ops watch 7 --dir /tmp/rk"],
            run: withID { (id, invocation) throws(Failure) in
                let end = try OperationWatch(Cluster(invocation), id).run()
                return OperationLauncher(invocation).report(end: end, goal: .done)
            }),
        Command(
            path: ["ops", "cancel"],
            summary: "cancel an operation and roll back its unfinished work",
            details:
                "An operation that can no longer be rolled back completes. A proposal is discarded.",
            positionals: [Positional(name: "ID", kind: .operation)],
            flags: OperationLauncher.waitFlags,
            examples: ["ops cancel 7 --dir /tmp/rk"],
            run: withID { (id, invocation) throws(Failure) in
                try OperationLauncher(invocation).start(
                    API.CancelOperation(operation: id), wanted: .cancelled)
            }),
        Command(
            path: ["ops", "pause"], summary: "pause an operation",
            details:
                "It stays paused across controller restarts. To continue, run: kvctl ops resume ID",
            positionals: [Positional(name: "ID", kind: .operation)],
            examples: ["ops pause 7 --dir /tmp/rk"],
            run: withID { (id, invocation) throws(Failure) in
                let response = try Cluster(invocation).call(API.PauseOperation(operation: id))
                return OperationLauncher(invocation).report(response.started)
            }),
        Command(
            path: ["ops", "resume"], summary: "resume a paused operation",
            positionals: [Positional(name: "ID", kind: .operation)],
            flags: OperationLauncher.waitFlags,
            examples: ["ops resume 7 --dir /tmp/rk"],
            run: withID { (id, invocation) throws(Failure) in
                try OperationLauncher(invocation).start(API.ResumeOperation(operation: id))
            }),
        Command(
            path: ["ops", "reverse"], summary: "undo a running or finished operation",
            details: """
                A running operation is cancelled. A finished move is undone by a new move.
                """,
            positionals: [Positional(name: "ID", kind: .operation)],
            flags: OperationLauncher.waitFlags,
            examples: ["ops reverse 7 --wait --dir /tmp/rk"],
            run: withID { (id, invocation) throws(Failure) in
                try OperationLauncher(invocation).start(
                    API.ReverseOperation(operation: id), wanted: nil)
            }),
    ]

    /// Returns a handler that parses the operation ID in the first argument and passes it to `body`.
    private static func withID(
        _ body: @escaping @Sendable (UInt32, Invocation) throws(Failure) -> ExitCode
    ) -> Command.Handler {
        { (invocation) throws(Failure) in
            try body(invocation.id(invocation.positionals[0], "ID"), invocation)
        }
    }

    private static func listOperations(_ invocation: Invocation) throws(Failure) -> ExitCode {
        var operations = try Cluster(invocation).call(API.ListOperations()).elements(
            \.operations, "operations")
        if invocation.has("open") { operations.removeAll { $0.finished } }
        if let since = try invocation.pastTime("since") {
            // Operations that were still running at that time are included.
            operations.removeAll { ($0.endedAt ?? .max) < since }
        }
        let json: JSONValue = ["operations": .array(operations.map(\.json))]
        return invocation.output.print(json) { palette in
            OperationReport.list(operations.map(\.body), palette)
        }
    }

}
