// Derives from the observed hosts and cluster what a rollout has left to do, and whether it may start.

struct RolloutSurvey {
    static let selectionKey = "selection"

    let request: RolloutRequest
    let topology: Topology
    let hosts: [String: HostFacts]
    let cluster: ClusterFacts?
    /// The hosts that lack the requested packages.
    private(set) var installs: [String] = []
    /// The daemons to restart.
    private(set) var pending: [RolloutTarget] = []
    private var skipped: [RolloutTarget] = []
    /// Daemons whose restart an earlier run began, without seeing them recover.
    private(set) var interrupted: [RolloutTarget] = []
    /// The canary hosts that store an earlier run's health baseline, and have yet to pass the comparison with it.
    private(set) var unverified: [String] = []
    /// For `kvctl cluster restart`, the selected hosts and roles as text (`value`), and the `host` that stores this
    /// text once all selected daemons are marked for restart. A later run skips the daemons already restarted only if
    /// its selection is the same.
    private(set) var selection: (host: String, value: String)?
    private(set) var isResumed = false
    private(set) var reboot = RebootProgress()

    init(
        _ request: RolloutRequest, _ topology: Topology, hosts: [String: HostFacts],
        cluster: ClusterFacts?
    ) {
        (self.request, self.topology, self.hosts, self.cluster) = (
            request, topology, hosts, cluster
        )
        let all = topology.rolloutTargets.filter { hosts[$0.host] != nil }
        interrupted = all.filter {
            hosts[$0.host]?.state[$0.daemon.recoveryMarker] != nil
                && hosts[$0.host]?.isHeldStopped(ManagedService($0.daemon)) != true
        }
        unverified = topology.hosts.map(\.name).filter {
            hosts[$0]?.state[request.baselineKey] != nil
        }
        let wanted: [RolloutTarget]
        switch request.goal {
        case .marked:
            wanted = all.filter(isMarked)
        case .restart(let names, let roles):
            let selected = topology.rolloutTargets(hosts: names, roles: roles).filter(all.contains)
            let words = ["restart"] + names.sorted() + roles.map(\.rawValue).sorted()
            selection = selected.first.map { ($0.host, words.joined(separator: " ")) }
            isResumed =
                selection.map { hosts[$0.host]?.state[Self.selectionKey] == $0.value } == true
            wanted = isResumed ? selected.filter(isMarked) : selected
        case .reboot(let names):
            let progress = RebootProgress(hosts: names, topology, hosts)
            (reboot, isResumed) = (progress, progress.isResumed)
            wanted = all.filter { progress.pending.contains($0.host) }
        case .upgrade(let build), .rollback(let build):
            installs = topology.hosts(lacking: build, among: hosts)
            wanted = all.filter {
                installs.contains($0.host) || isMarked($0) || unit($0)?.runsReplacedBinary == true
            }
        }
        let due = all.filter { wanted.contains($0) || isSuspect($0) && !isRunning($0) }
        skipped = due.filter(staysStopped)
        pending = due.filter { !skipped.contains($0) }
    }

    var routerCount: Int {
        topology.rolloutTargets.count { $0.role == .router && !staysStopped($0) }
    }

    /// Returns whether the rollout must not start a stopped daemon. A disabled unit was never set up, or was removed,
    /// and starting such a controller could found a second cluster. A node that an operator has stopped for maintenance
    /// starts only if its host is named.
    private func staysStopped(_ target: RolloutTarget) -> Bool {
        guard hosts[target.host] != nil, !isRunning(target), !interrupted.contains(target) else {
            return false
        }
        guard let unit = unit(target),
            unit.isEnabled || isSuspect(target) && unit.activeState != "inactive"
        else { return true }
        if case .restart(let names, _) = request.goal, names.contains(target.host) { return false }
        return isInOperatorMaintenance(target, in: cluster)
    }

    /// The hosts that still store the selection of an interrupted `kvctl cluster restart`, which can be cleared because
    /// this run restarts every daemon that is marked for restart.
    var completedSelections: [String] {
        guard topology.rolloutTargets.filter(isMarked).allSatisfy(pending.contains) else {
            return []
        }
        return hosts.filter { $1.state[Self.selectionKey] != nil && $0 != selection?.host }.keys
            .sorted()
    }

    func isMarked(_ target: RolloutTarget) -> Bool {
        hosts[target.host]?.state[target.daemon.restartMarker] != nil
    }

    func isRunning(_ target: RolloutTarget) -> Bool { unit(target)?.isActive == true }

    /// Returns whether an earlier run restarted the daemon without confirming that it works.
    func isSuspect(_ target: RolloutTarget) -> Bool {
        interrupted.contains(target) || unverified.contains(target.host)
    }

    func isImpaired(_ target: RolloutTarget) -> Bool {
        guard isRunning(target), cluster?.isConnected(target.daemon) != false else { return true }
        return target.role == .node
            && cluster?.groups(on: target.name).contains {
                $0.replica(on: target.name)?.state != .active
            } == true
    }

    func isActiveController(_ target: RolloutTarget) -> Bool {
        target.role == .controller && cluster?.controller(target.name)?.isActive == true
    }

    func isInOperatorMaintenance(_ target: RolloutTarget, in cluster: ClusterFacts?) -> Bool {
        target.role == .node && cluster?.node(target.name)?.isInMaintenance == true
            && !interrupted.contains(target)
    }

    /// Throws if the rollout would predictably stop halfway. A rollback goes as far as it safely can, so it is refused
    /// only if a node to restart is not a cluster member. A run that allows downtime is refused only for that reason
    /// or, in an upgrade, because a host is stopped.
    func admit() throws(DeployError) {
        // Nothing is known about the groups that depend on such a node.
        if let cluster,
            let stranger = pending.first(where: {
                $0.role == .node && isRunning($0) && !isMarked($0) && cluster.node($0.name) == nil
            })
        {
            throw DeployError(
                .refused, host: stranger.host,
                "\(stranger.name) is not a member of this cluster; check the topology file")
        }
        // Its daemons would get the new version without any check.
        if case .upgrade = request.goal, let host = topology.stoppedHosts(among: hosts).first {
            throw DeployError(
                .refused, host: host, "it is stopped; first run: \(topology.commands.line("start"))"
            )
        }
        guard !request.allowsDowntime, !request.isRollback else { return }
        if request.build != nil,
            let down = pending.first(where: { !isRunning($0) && !isSuspect($0) && !isMarked($0) })
        {
            let restart = topology.commands.line(
                "restart", flags: ["--host", down.host, "--role", down.role.rawValue])
            throw DeployError(
                .refused, host: down.host, "\(down.name) is not running; start it with \(restart)")
        }
        if let intolerance { throw DeployError(.unhealthy, intolerance) }
    }

    /// A description of the first restart that the cluster cannot tolerate even after impaired daemons recover, or nil
    /// if it can tolerate all.
    private var intolerance: String? {
        let recovering =
            interrupted
            + pending.filter {
                isImpaired($0) && !isInOperatorMaintenance($0, in: cluster)
                    && (request.build == nil || request.isRollback || isSuspect($0) || isMarked($0))
            }
        if cluster == nil, recovering.contains(where: { $0.role == .controller }) { return nil }
        for target in pending where isRunning(target) {
            let together =
                request.isReboot
                ? pending.filter { $0.host == target.host && isRunning($0) } : [target]
            if let obstacle = Tolerance.obstacle(
                toStopping: together, in: cluster, routerCount: routerCount, recovering: recovering)
            {
                let change =
                    request.isReboot ? "reboot of \(target.host)" : "restart of \(target.name)"
                return "the cluster cannot tolerate a \(change): \(obstacle)"
            }
        }
        return nil
    }

    /// What the operator should know before confirming.
    var warnings: [String] {
        var lines = skipped.map { target in
            if unit(target)?.isEnabled == true {
                return request.isReboot
                    ? "\(target.name) starts with its host, and stays in maintenance"
                    : "\(target.name) stays stopped: it is in maintenance"
            }
            let isHeld = hosts[target.host]?.isHeldStopped(ManagedService(target.daemon)) == true
            let command = topology.commands.line(isHeld ? "start" : "apply")
            return "\(target.name) stays stopped: it is not enabled; see \(command)"
        }
        for host in reboot.pending where hosts[host]?.units[Topology.HAProxy.unit]?.isActive == true
        {
            lines.append("\(host) runs HAProxy, whose clients cannot connect while it reboots")
        }
        if request.allowsDowntime || request.isRollback, let intolerance {
            lines.append(
                intolerance
                    + (request.allowsDowntime
                        ? "" : "; the rollback will wait there, unless you add --allow-downtime"))
        }
        if pending.contains(where: { $0.role == .router }), routerCount == 1 {
            lines.append(
                request.isReboot
                    ? "there is one router, so clients cannot connect while its host reboots"
                    : "there is one router, so clients wait while it restarts")
        }
        if pending.contains(where: { $0.role == .controller }), topology.controllerHosts.count < 3 {
            lines.append(
                "with fewer than three controllers, no failover happens while one restarts")
        }
        if let cluster, !installs.isEmpty {
            let unlisted = Set(
                cluster.controllers.map(\.name) + cluster.nodes.map(\.name) + cluster.routers
            )
            .subtracting(topology.rolloutTargets.map(\.name)).sorted()
            if !unlisted.isEmpty {
                lines.append(
                    "not in the topology file, and left as they are: "
                        + unlisted.joined(separator: ", "))
            }
        }
        return lines
            + topology.hosts.filter { hosts[$0.name] == nil }.map {
                "\($0.name) is unreachable, and is skipped"
            }
    }

    private func unit(_ target: RolloutTarget) -> UnitFacts? {
        hosts[target.host]?.units[target.daemon.unit]
    }
}
