// `router list|remove`: the routers that belong to the cluster.

import AdminAPI
import OperatorClient

/// Lists and removes routers.
enum RouterCommands {
    static let commands: [Command] = [
        Command(
            path: ["router", "list"], summary: "list routers with their addresses and state",
            details: """
                STATE: stopped follows a clean shutdown; down means that the router crashed, hangs
                or is cut off. Both stay listed until: kvctl router remove NAME
                """,
            examples: ["router list --dir /tmp/rk"], run: listRouters),
        Command(
            path: ["router", "remove"], summary: "remove a router that is down or stopped",
            details: """
                Clears its finding and its Prometheus target. The router rejoins if it starts again.
                Running routers with the same name stay.
                """,
            positionals: [Positional(name: "NAME", kind: .router)],
            examples: ["router remove router-2 --dir /tmp/rk"], run: removeRouter),
    ]

    private static func listRouters(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let status = try Cluster(invocation).call(API.Status())
        let keys = ["routers", "routerMembers"]
        let json = JSONValue.object(status.json.fields.filter { keys.contains($0.key) })
        return invocation.output.print(json) { palette in StatusReport(status.body).routers(palette)
        }
    }

    private static func removeRouter(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        try Cluster(invocation).call(API.RemoveRouter(name: name))
        let result: JSONValue = ["name": .string(name), "removed": .bool(true)]
        return invocation.output.print(result, line: "removed router \(name)")
    }
}
