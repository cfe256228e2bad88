// `controller list|add|remove`: the membership of the controllers.

import AdminAPI
import KVBase
import OperatorClient

/// Lists the controllers and changes their membership.
enum ControllerCommands {
    private static let membershipFlags: [Flag] = [
        .toggle("no-wait", "return once the change is accepted, without waiting for it to complete")
    ]

    static let commands: [Command] = [
        Command(
            path: ["controller", "list"],
            summary: "list the controllers, their roles and reachability",
            details: """
                Queries every listed controller, so it also works after quorum loss. If none of them is active,
                it also queries their peers. Exits 5 if no controller is active.
                """,
            examples: ["controller list --dir /tmp/rk"], run: listControllers),
        Command(
            path: ["controller", "add"], summary: "add a running, empty controller to the cluster",
            details: """
                Start it with an empty data directory and with --peers listing itself and the current members.
                It receives the metadata first, and votes once it has caught up.
                """,
            positionals: [Positional(name: "NAME"), Positional(name: "HOST:PORT")],
            flags: membershipFlags,
            examples: ["controller add controller-4 127.0.0.1:7326 --dir /tmp/rk"],
            run: addController),
        Command(
            path: ["controller", "remove"],
            summary: "remove a running or failed controller from the cluster",
            details: """
                Refused if the remaining controllers would have no reachable majority.
                A removed controller can rejoin only with an empty data directory.
                """,
            positionals: [Positional(name: "NAME", kind: .controller)], flags: membershipFlags,
            examples: ["controller remove controller-2 --dir /tmp/rk"], run: removeController),
    ]

    private static func listControllers(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        let timeout = try invocation.requestTimeout()
        let responses = cluster.controllers.queryEach(
            API.ListControllers(), seconds: min(timeout, 2))
        let replies = responses.compactMap(\.reply)
        let activeController = replies.filter(\.body.acting).max {
            ($0.activeTerm ?? 0) < ($1.activeTerm ?? 0)
        }
        // Without an active controller, use the most up-to-date one.
        let best = activeController ?? replies.max { $0.applied < $1.applied }
        let controllers = best?.elements(\.controllers, "controllers") ?? []
        let document: JSONValue = [
            "controllers": .array(controllers.map(\.json)),
            "answers": .array(responses.map(\.json)),
        ]
        invocation.output.print(document) { palette in
            StatusReport.controllers(controllers.map(\.body), palette)
                + responses.compactMap { response -> String? in
                    guard let status = response.reply else {
                        let known = controllers.first { $0.rpc == response.address }
                        return
                            "\(known?.name ?? response.address) does not answer: \(response.error)"
                    }
                    guard activeController == nil || status.obstacle != nil else { return nil }
                    return "\(status.name): \(status.role) in term "
                        + "\(status.term), leader \(status.leader.value ?? "unknown")"
                        + (status.obstacle.map { ": \($0)" } ?? "")
                }
        }
        guard activeController == nil else { return .ok }
        if !invocation.wantsJSON {
            let isInEtcd = replies.contains { $0.form == "etcd" }
            let remedy = isInEtcd ? "one of them must reach etcd" : "a majority must be reachable"
            Terminal.say("no active controller: " + remedy)
        }
        return .unhealthy
    }

    private static func addController(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        let request = API.AddController(name: name, address: invocation.positionals[1])
        let code = try change(request, of: name, invocation) { controllers in
            controllers.first { $0.name == name }?.state == "member"
        } advice: {
            "it will join once it runs at that address with an empty data directory; to undo: "
                + Shell.kvctl("controller remove", name)
        }
        Terminal.say(
            "kvctl: add \(invocation.positionals[1]) to the controllers setting of every node and "
                + "router, or they have no controller while \(name) is active")
        return code
    }

    private static func removeController(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        return try change(
            API.RemoveController(name: name), of: name, invocation
        ) { controllers in
            !controllers.contains { $0.name == name }
        } advice: {
            "the removal continues; see: kvctl controller list"
        }
    }

    /// Submits a change of the controllers' membership and prints the resulting list. Unless `--no-wait` is given,
    /// first waits up to 30 s until `isDone` accepts the list. On timeout or Ctrl-C, throws an error that ends with
    /// `advice`.
    private static func change<Request: APIRequest>(
        _ request: Request, of name: String, _ invocation: Invocation,
        until isDone: ([ControllerView]) -> Bool, advice: () -> String
    ) throws(Failure) -> ExitCode where Request.Response == ControllersView {
        let cluster = try Cluster(invocation)
        var controllers = try cluster.call(request).elements(\.controllers, "controllers")
        let signals = SignalWatch()
        let deadline = Deadline(seconds: 30)
        while !isDone(controllers.map(\.body)), !invocation.has("no-wait") {
            let isInterrupted = signals.waitForStop(milliseconds: 100)
            if isInterrupted || deadline.hasPassed {
                let problem = controllers.first { $0.name == name }?.problem
                throw Failure(
                    isInterrupted ? .interrupted : .timeout,
                    "the membership change was accepted but is not complete"
                        + (isInterrupted ? " yet" : " after 30 s")
                        + (problem.map { ": \($0)" } ?? "") + "\n" + advice())
            }
            // Errors are ignored, because the active controller may be the one that is removed.
            if let status = try? cluster.call(API.Status()) {
                controllers = status.elements(\.controllers, "controllers")
            }
        }
        let document: JSONValue = ["controllers": .array(controllers.map(\.json))]
        return invocation.output.print(document) { palette in
            StatusReport.controllers(controllers.map(\.body), palette)
        }
    }
}
