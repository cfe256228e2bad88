// `status`, and the lists of nodes, groups and shards: what the cluster is made of and how it is.

import OperatorClient
import ShardCore

/// Shows the cluster's status, and lists its nodes, groups and shards.
enum StatusCommands {
    static let commands: [Command] = [
        Command(
            path: ["cluster", "status"],
            summary: "show cluster health, controllers, routers, nodes and groups",
            details: """
                Exits 5 when a rolling restart should wait; the first line says why.
                If no controller is active, or only nodes are specified, kvctl queries the nodes
                directly: those in --nodes, KVCTL_NODES or the playground, and their peers.
                """,
            flags: [
                .option(
                    "nodes", "HOST:PORT,...",
                    "RPC addresses of nodes to query if no controller is active")
            ],
            examples: [
                "cluster status --dir /tmp/rk",
                "cluster status --controllers 127.0.0.1:7020 -o json",
                "cluster status --controllers 10.0.0.1:7300 --nodes 10.0.0.11:7400",
            ],
            run: status),
        Command(
            path: ["node", "list"], summary: "list nodes with their state, replicas and disks",
            details: """
                STATE: ill means degraded by a slow disk or event loop; suspect and down mean
                that heartbeats are missing. HEARTBEAT is the age of the last heartbeat.
                """,
            examples: ["node list --dir /tmp/rk", "node list --dir /tmp/rk -o json"], run: nodes),
        Command(
            path: ["group", "list"],
            summary: "list replication groups with their leaders and replicas",
            details: """
                "N behind" is a replica's replication lag, in log entries.
                """,
            examples: ["group list --dir /tmp/rk"], run: groups),
        Command(
            path: ["shard", "list"], summary: "list shards with their key ranges and groups",
            details: """
                FROM is inclusive and TO is exclusive. GROUP is the group that serves the shard.
                """,
            positionals: [Positional(name: "TABLE", isRequired: false, kind: .table)],
            examples: ["shard list --dir /tmp/rk", "shard list stocks --dir /tmp/rk"], run: shards),
    ]

    private static func status(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let status = try fetchStatus(invocation)
        if invocation.wantsJSON {
            Terminal.data(status.json.encoded(pretty: true))
        } else {
            let palette = Palette(invocation)
            let report = StatusReport(status.body)
            Terminal.data(report.verdictLine(palette))
            for notice in report.notices where notice != status.summary {
                Terminal.data("notice: " + notice)
            }
            if let upgrade = status.upgrade.value {
                Terminal.data("upgrade: \(upgrade); see: kvctl upgrade status")
            }
            for section in [
                report.controllers(palette), report.routers(palette), report.nodes(palette),
                report.groups(palette),
            ] where section.count > 1 {
                Terminal.data("\n" + section.joined(separator: "\n"))
            }
        }
        return status.verdict == "healthy" ? .ok : .unhealthy
    }

    /// The controller's answer; while none acts, what the nodes say.
    private static func fetchStatus(_ invocation: Invocation) throws(Failure) -> APIReply<
        StatusView
    > {
        if let fromNodes = try statusFromNodesOnly(invocation) { return fromNodes }
        let cluster = try Cluster(invocation)
        do throws(Failure) {
            return try cluster.call(API.Status())
        } catch {
            guard error.isOfNoController else { throw error }
            guard !cluster.knownNodes.isEmpty else {
                throw Failure(
                    error.code, error.message + "\nto ask the nodes: kvctl status --nodes HOST:PORT"
                )
            }
            let census = NodeCensus(
                cluster.knownNodes, as: cluster.controllers.identity, timeout: cluster.timeout)
            guard let nodes = NodesStatus(census, "uncontrolled", reason: error.message) else {
                throw error
            }
            return try nodes.reply()
        }
    }

    /// Nil unless nodes are named, and no controller is.
    private static func statusFromNodesOnly(_ invocation: Invocation) throws(Failure) -> APIReply<
        StatusView
    >? {
        let addresses = ClusterAddress.list("nodes", "KVCTL_NODES", invocation)
        guard !addresses.isEmpty, !invocation.has("dir") else { return nil }
        let contexts = try Contexts.read()
        guard try ClusterAddress.namedControllers(invocation, contexts).isEmpty else { return nil }
        let census = NodeCensus(
            addresses, as: try ClusterAddress.clientIdentity(invocation, contexts),
            timeout: try invocation.requestTimeout())
        let (verdict, reason) =
            census.inventories.contains(where: \.isControlled)
            ? (
                "unknown",
                "cluster health is known to the active controller: specify it with --controllers"
            )
            : ("uncontrolled", "no node can reach an active controller")
        guard let nodes = NodesStatus(census, verdict, reason: reason) else {
            let reasons = census.failures.map(\.reason).joined(separator: "; ")
            throw Failure(.unreachable, "no node responds: \(reasons)")
        }
        return try nodes.reply()
    }

    private static func nodes(_ invocation: Invocation) throws(Failure) -> ExitCode {
        try invocation.output.show(API.ListNodes(), from: Cluster(invocation)) {
            StatusReport.nodes($0.nodes, $1)
        }
    }

    private static func groups(_ invocation: Invocation) throws(Failure) -> ExitCode {
        try invocation.output.show(API.ListGroups(), from: Cluster(invocation)) {
            StatusReport.groups($0.groups, $1)
        }
    }

    private static func shards(_ invocation: Invocation) throws(Failure) -> ExitCode {
        try PagedHashFallback.report(on: invocation.argument(0), invocation) {
            (name) throws(Failure) in
            try invocation.output.show(API.ListShards(table: name), from: Cluster(invocation)) {
                StatusReport.shards($0.shards, $1)
            }
        }
    }
}
