// Reads facts about a cluster, using only commands and pages that the previous release has too.

import AdminAPI
import DeployCore
import KVBase

extension ClusterCalls {
    /// Returns the cluster's status as the active controller reports it. Throws `unhealthy` if none is active.
    public func facts() throws(DeployError) -> ClusterFacts {
        let status = try view("status", as: StatusView.self)
        guard status.controllers.contains(where: \.acting) else {
            throw DeployError(.unhealthy, "no controller is active")
        }
        var quorums: [UInt32: Int] = [:]
        if status.groups.contains(where: { $0.leaderless == true }) {
            for table in try view("table list", as: TablesView.self).tables {
                let quorum = table.quorum.map { Int(max($0.read, $0.write)) } ?? 0
                for group in table.groups { quorums[group] = max(quorum, quorums[group] ?? 0) }
            }
        }
        return ClusterFacts(status, tableQuorums: quorums)
    }

    public func requiresAuthentication() throws(DeployError) -> Bool {
        try view("security status", as: SecurityView.self).mode == "require"
    }

    public func format() throws(DeployError) -> FormatFacts {
        let upgrade = try view("upgrade status", as: UpgradeView.self)
        return FormatFacts(
            finalized: upgrade.level, mayAdvance: !["held", "done"].contains(upgrade.phase))
    }

    func health(of routers: [String: String]) -> HealthSample {
        let findings = (try? view("doctor", as: DoctorView.self))?.findings
            .filter { $0.severity != "notice" }.map { ($0.code, $0.text) }
        return HealthSample(
            routers: routers.compactMapValues { address in
                page("/metrics", at: address).flatMap {
                    $0.status == 0 ? Traffic(metrics: $0.text) : nil
                }
            }, findings: findings.map { Dictionary($0) { first, _ in first } })
    }

    /// Returns the log positions of a node's replicas by group ID, or nil if the node does not respond.
    func positions(at address: String) -> [UInt32: ReplicaPosition]? {
        guard let reply = page("/debug/groups", at: address), reply.status == 0 else { return nil }
        var positions: [UInt32: ReplicaPosition] = [:]
        for replica in reply.json["groups"].elements {
            guard let group = UInt32(replica["group"].text) else { continue }
            positions[group] = ReplicaPosition(
                isLeader: replica["role"] == "leader",
                commit: UInt64(clamping: replica["commit"].int ?? 0),
                applied: UInt64(clamping: replica["applied"].int ?? 0))
        }
        return positions
    }

    /// Returns whether the daemon reports itself as ready, or nil if it does not respond.
    func isReady(at address: String) -> Bool? {
        page("/readyz", at: address).flatMap { $0.status == 0 ? true : $0.json["ready"].bool }
    }

    private func page(_ path: String, at address: String) -> Reply? {
        try? reply(
            "debug page", [address, path], flags: ["--request-timeout", "2s"], failsOver: false)
    }
}

extension ClusterFacts {
    init(_ status: StatusView, tableQuorums: [UInt32: Int]) {
        self.init()
        (id, verdict, findings) = (status.cluster, status.verdict, status.findings)
        isWhole = status.isWhole ?? true
        routers = status.routers.map(\.name)
        absentRouters = (status.routerMembers ?? []).map(\.name).filter { !routers.contains($0) }
        for view in status.routers { adminAddresses[.router, default: [:]][view.name] = view.admin }
        for view in status.nodes { adminAddresses[.node, default: [:]][view.name] = view.admin }
        // From a controller's host, a loopback address would reach another daemon.
        func isLoopback(_ address: String) -> Bool {
            (try? SocketAddress.parse(address))?.isLoopback == true
        }
        if !status.nodes.allSatisfy({ isLoopback($0.rpc) }) {
            adminAddresses = adminAddresses.mapValues { $0.filter { !isLoopback($1) } }
        }
        controllers = status.controllers.map { view in
            var controller = Controller(name: view.name)
            (controller.rpc, controller.state, controller.lag) = (view.rpc, view.state, view.lag)
            (controller.isActive, controller.isReachable) = (view.acting, view.reachable)
            return controller
        }
        nodes = status.nodes.map { view in
            var node = Node(name: view.name)
            (node.state, node.zone, node.rpc) = (view.state, view.zone, view.rpc)
            (node.replicas, node.leaders) = (view.replicas ?? 0, view.leaders ?? 0)
            node.weight = Int(view.weight)
            node.disks = view.disks.map(\.path)
            node.isInMaintenance = view.maintenanceUntil != nil
            node.heartbeatAgeMillis = view.heartbeatAgeMillis ?? .max
            return node
        }
        groups = status.groups.map { view in
            let voters = view.replicas.filter { $0.role != "learner" && $0.role != "substitute" }
                .map {
                    Replica(node: $0.node, state: Replica.State(rawValue: $0.state) ?? .restoring)
                }
            var group = Group(id: view.id, leader: view.leader.value, voters: voters)
            group.isLeaderless = view.leaderless == true
            group.tableQuorum = tableQuorums[view.id] ?? 0
            group.requestsPerSecond = UInt64(view.reads ?? 0) + UInt64(view.writes ?? 0)
            return group
        }
    }
}
