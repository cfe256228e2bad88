// `controller list|add|remove`: who keeps the metadata.

import KVBase
import OperatorClient

extension Command {
    private static let membershipFlags: [Flag] = [
        .toggle("no-wait", "return once the change is accepted, without waiting for it to complete")
    ]

    static let controllerCommands: [Command] = [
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
        let answers = cluster.controllers.askEach("controller.list", seconds: min(timeout, 2))
        let acting = answers.filter { $0["acting"].bool == true }
            .max { ($0.actingTerm ?? 0) < ($1.actingTerm ?? 0) }
        // Without an acting one, the view of whoever has heard most.
        let best =
            acting
            ?? answers.max { ($0["applied"].int ?? -1) < ($1["applied"].int ?? -1) } ?? .null
        if invocation.wantsJSON {
            let document: JSONValue = [
                "controllers": .array(best["controllers"].elements), "answers": .array(answers),
            ]
            Terminal.data(document.encoded(pretty: true))
        } else {
            let palette = Palette(invocation)
            for line in StatusReport.controllers(best["controllers"].elements, palette) {
                Terminal.data(line)
            }
            for answer in answers {
                if let error = answer["error"].string {
                    let address = answer["rpc"].text
                    let known = best["controllers"].elements.first { $0["rpc"].string == address }
                    Terminal.data("\(known?["name"].text ?? address) does not answer: \(error)")
                } else if acting == nil || answer["obstacle"].string != nil {
                    Terminal.data(
                        "\(answer["name"].text): \(answer["role"].text) in term "
                            + "\(answer["term"].text), leader \(answer["leader"].string ?? "unknown")"
                            + (answer["obstacle"].string.map { ": \($0)" } ?? "")
                    )
                }
            }
            if acting == nil {
                let isInEtcd = answers.contains { $0["form"].string == "etcd" }
                Terminal.say(
                    "no active controller: "
                        + (isInEtcd
                            ? "one of them must reach etcd" : "a majority must be reachable"))
            }
        }
        return acting == nil ? .unhealthy : .ok
    }

    private static func addController(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        let arguments: JSONValue = [
            "name": .string(name), "address": .string(invocation.positionals[1]),
        ]
        let code = try change("controller.add", of: name, arguments, invocation) { controllers in
            controllers.first { $0["name"].string == name }?["state"].string == "member"
        } wayOut: {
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
            "controller.remove", of: name, ["name": .string(name)], invocation
        ) { controllers in
            !controllers.contains { $0["name"].string == name }
        } wayOut: {
            "the removal continues; see: kvctl controller list"
        }
    }

    /// Has the change stored and waits until `isDone` of what the acting controller lists.
    private static func change(
        _ verb: String, of name: String, _ arguments: JSONValue, _ invocation: Invocation,
        until isDone: ([JSONValue]) -> Bool, wayOut: () -> String
    ) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        var controllers = try cluster.call(verb, arguments)["controllers"].elements
        let signals = SignalWatch()
        let patience = Deadline(seconds: 30)
        while !isDone(controllers), !invocation.has("no-wait") {
            let isInterrupted = signals.waitForStop(milliseconds: 100)
            if isInterrupted || patience.hasPassed {
                let problem = controllers.first { $0["name"].string == name }?["problem"].string
                throw Failure(
                    isInterrupted ? .interrupted : .timeout,
                    "the membership change was accepted but is not complete"
                        + (isInterrupted ? " yet" : " after 30 s")
                        + (problem.map { ": \($0)" } ?? "") + "\n" + wayOut())
            }
            // The acting one may be the one that leaves.
            if let answer = try? cluster.call("status") {
                controllers = answer["controllers"].elements
            }
        }
        if invocation.wantsJSON {
            let document: JSONValue = ["controllers": .array(controllers)]
            Terminal.data(document.encoded(pretty: true))
        } else {
            for line in StatusReport.controllers(controllers, Palette(invocation)) {
                Terminal.data(line)
            }
        }
        return .ok
    }
}
