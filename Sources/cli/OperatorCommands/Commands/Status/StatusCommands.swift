// `cluster status`, and the lists of nodes, groups and shards.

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
                With a topology FILE, it asks the hosts over SSH instead and shows their services,
                also while the cluster is down. It then exits 3 if a host is unreachable.
                """,
            positionals: [DeploymentFlags.file],
            flags: [
                .option(
                    "nodes", "HOST:PORT,...",
                    "RPC addresses of nodes to query if no controller is active")
            ] + HostStatus.flags,
            examples: [
                "cluster status --dir /tmp/rk",
                "cluster status --controllers 127.0.0.1:7020 -o json",
                "cluster status --controllers 10.0.0.1:7300 --nodes 10.0.0.11:7400",
                "cluster status cluster.yaml",
            ],
            run: status),
        Command(
            path: ["node", "list"], summary: "list nodes with their state, replicas and disks",
            details: """
                STATE: ill means degraded by a slow disk or event loop; suspect and down mean
                that heartbeats are missing. HEARTBEAT is the age of the last heartbeat.
                """,
            examples: ["node list --dir /tmp/rk", "node list --dir /tmp/rk -o json"],
            run: Command.showing(API.ListNodes()) { StatusReport.nodes($0.nodes, $1) }),
        Command(
            path: ["group", "list"],
            summary: "list replication groups with their leaders and replicas",
            details: """
                "N behind" is a replica's replication lag, in log entries.
                """,
            examples: ["group list --dir /tmp/rk"],
            run: Command.showing(API.ListGroups()) { StatusReport.groups($0.groups, $1) }),
        Command(
            path: ["shard", "list"], summary: "list shards with their key ranges and groups",
            details: """
                FROM is inclusive and TO is exclusive. GROUP is the group that serves the shard.
                """,
            positionals: [Positional(name: "TABLE", isRequired: false, kind: .table)],
            examples: ["shard list --dir /tmp/rk", "shard list stocks --dir /tmp/rk"], run: shards),
    ]

    private static func status(_ invocation: Invocation) throws(Failure) -> ExitCode {
        if HostStatus.isRequested(by: invocation) { return try HostStatus.run(invocation) }
        let status = try Result { () throws(Failure) in try fetchStatus(invocation) }
            .mapError { HostStatus.addingHint(to: $0, invocation) }.get()
        invocation.output.print(status) { status, palette in
            let report = StatusReport(status)
            var lines = [report.verdictLine(palette)]
            lines += status.notices.filter { $0 != status.summary }.map { "notice: " + $0 }
            if let upgrade = status.upgrade.value {
                lines.append("upgrade: \(upgrade); see: kvctl upgrade status")
            }
            let sections = [
                StatusReport.controllers(status.controllers, palette), report.routers(palette),
                StatusReport.nodes(status.nodes, palette),
                StatusReport.groups(status.groups, palette),
            ]
            return lines + sections.filter { $0.count > 1 }.flatMap { [""] + $0 }
        }
        return status.knownVerdict == .healthy ? .ok : .unhealthy
    }

    /// Returns the active controller's status. If no controller is active, or only node addresses were given, builds
    /// the status from the nodes' own reports.
    private static func fetchStatus(_ invocation: Invocation) throws(Failure) -> APIReply<
        StatusView
    > {
        if let fromNodes = try statusFromNodesOnly(invocation) { return fromNodes }
        let cluster = try Cluster(invocation)
        do throws(Failure) {
            return try cluster.call(API.Status())
        } catch {
            guard error.isTransient else { throw error }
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

    /// Builds the status from the nodes' own reports if node addresses were given, but no controllers or playground.
    /// Returns nil otherwise.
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

    private static func shards(_ invocation: Invocation) throws(Failure) -> ExitCode {
        try invocation.output.show(
            API.ListShards(table: invocation.argument(0)), from: Cluster(invocation)
        ) {
            StatusReport.shards($0.shards, $1)
        }
    }
}
