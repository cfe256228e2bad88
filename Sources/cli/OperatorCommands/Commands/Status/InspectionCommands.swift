// `cluster health`, `node describe`: single parts of the cluster's status.

import AdminAPI
import OperatorClient

/// Shows the health line of the cluster, or the details of one node.
enum InspectionCommands {
    static let commands: [Command] = [
        Command(
            path: ["cluster", "health"], summary: "show cluster health in one line",
            details: "Exits 5 when a rolling restart should wait. For remedies, run: kvctl doctor",
            examples: ["cluster health --dir /tmp/rk", "cluster health --dir /tmp/rk -o json"],
            run: showHealth),
        Command(
            path: ["node", "describe"],
            summary: "show a node's state, disks, replicas and running operations",
            positionals: [Positional(name: "NODE", kind: .node)],
            examples: ["node describe node-2 --dir /tmp/rk"], run: describeNode),
    ]

    private static func showHealth(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        let status: APIReply<StatusView>
        do throws(Failure) {
            status = try cluster.call(API.Status())
        } catch {
            if let outage = ControllerOutage.diagnose(error, in: cluster),
                let health = outage.health, let summary = outage.summary
            {
                let json: JSONValue = [
                    "health": .string(health), "summary": .string(summary),
                    "verdict": .string(outage.verdict), "findings": [.string(summary)],
                    "notices": [],
                ]
                invocation.output.print(json) { palette in ["\(palette.state(health)): \(summary)"]
                }
            }
            throw error
        }
        let keys = ["health", "summary", "verdict", "isWhole", "findings", "notices"]
        let json = JSONValue.object(status.json.fields.filter { keys.contains($0.key) })
        invocation.output.print(json) { palette in [StatusReport(status.body).verdictLine(palette)]
        }
        return status.knownVerdict == .healthy ? .ok : .unhealthy
    }

    private static func describeNode(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let details = try NodeDetails(invocation.positionals[0], in: Cluster(invocation))
        return invocation.output.print(details.json) { palette in details.lines(palette) }
    }
}
