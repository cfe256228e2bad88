/// Plans `kvctl cluster stop`. Units are disabled as well as stopped, so that a stopped host stays so across a reboot.
public struct StopPlanner {
    public struct Request: Sendable {
        /// The hosts to stop while the others keep serving. An empty list stops the whole cluster.
        public var hosts: [String]
        public var allowsDowntime = false
        /// Whether to begin maintenance mode again for the nodes that an earlier `stop` put into maintenance and
        /// stopped.
        public var renewsMaintenance = false

        public init(hosts: [String] = []) { self.hosts = hosts }
    }

    private let request: Request
    private let observed: ObservedCluster
    private let services: [HostService]
    private let running: [HostService]

    /// Returns the steps that stop the requested hosts, or the whole cluster. Throws `unhealthy` if stopping named
    /// hosts would cause an outage and the request does not allow downtime.
    public static func plan(_ request: Request, _ observed: ObservedCluster) throws(DeployError)
        -> LifecyclePlan
    {
        let services = observed.services(on: request.hosts)
        let planner = StopPlanner(
            request: request, observed: observed, services: services,
            running: services.filter(observed.isStarted))
        return request.hosts.isEmpty ? planner.stopCluster() : try planner.stopHosts()
    }

    private func stopCluster() -> LifecyclePlan {
        var plan = LifecyclePlan(unreachable: observed.unreachable())
        plan.add(records(maintenance: []))
        plan.add(.disable, enabled)
        let hasBackup = !observed.topology.backupCommands.isEmpty
        plan.addShutdown(
            of: running,
            backup: hasBackup && observed.runsControllers ? .backUp(isRequired: false) : nil)
        plan.warnings = plan.unreachable.map { "\($0) is unreachable, and is not stopped" }
        return plan
    }

    private func stopHosts() throws(DeployError) -> LifecyclePlan {
        var plan = LifecyclePlan()
        if let outage {
            let text =
                "stopping \(request.hosts.joined(separator: ", ")) causes an outage: \(outage)"
            guard request.allowsDowntime else { throw DeployError(.unhealthy, text) }
            plan.warnings.append(text)
        }
        let monitors = [Topology.Prometheus.unit, Topology.Alertmanager.unit]
        if let monitor = running.first(where: { monitors.contains($0.service.unit) }) {
            plan.warnings.append("no alerts are sent while \(monitor.host) is stopped")
        }
        let nodes = services.filter(needsMaintenance)
        plan.add(records(maintenance: nodes))
        let daemons = running.compactMap(\.target)
        if observed.cluster != nil, !daemons.isEmpty || !nodes.isEmpty {
            plan.steps.append(.drain(daemons, maintenance: nodes.compactMap(\.target)))
        }
        plan.add(.disable, enabled)
        for role in [nil, DaemonRole.router, .node, .controller] {
            plan.add(.stop, running.filter { $0.role == role })
        }
        return plan
    }

    private var enabled: [HostService] {
        services.filter { $0.startsAtBoot(on: observed.facts($0)) }
    }

    /// Why stopping the selected hosts would cause an outage, or nil if it would not. This is stricter than the check
    /// for a restart, which clients can wait out.
    private var outage: String? {
        if running.contains(where: { $0.service.unit == Topology.HAProxy.unit }) {
            return "clients connect through its HAProxy"
        }
        let daemons = running.compactMap(\.target)
        guard !daemons.isEmpty else { return nil }
        guard let cluster = observed.cluster else {
            return Tolerance.Obstacle.noActiveController.description
        }
        let left = cluster.controllers.count { controller in
            controller.isReachable
                && !daemons.contains { $0.role == .controller && $0.name == controller.name }
        }
        if daemons.contains(where: { $0.role == .controller }),
            !observed.topology.isControllerQuorum(left)
        {
            let members = observed.topology.controllerHosts.count
            return Tolerance.Obstacle.controllerQuorum(left: left, members: members).description
        }
        // With `routerCount: .max`, stopping the only router counts as an outage too.
        return Tolerance.obstacle(toStopping: daemons, in: cluster, routerCount: .max)?.description
    }

    /// Returns whether this `stop` must put the service, a node, into maintenance mode. Maintenance that an operator
    /// began is left as it is, and maintenance left by an interrupted rollout is taken over.
    private func needsMaintenance(_ item: HostService) -> Bool {
        guard let node = item.daemon, node.role == .node, observed.cluster?.node(node.name) != nil
        else { return false }
        let isOwn = observed.record(item)?.changes.contains(.maintenance) == true
        if isOwn { return observed.isStarted(item) || request.renewsMaintenance }
        guard observed.isStarted(item) else { return false }
        return !observed.isInMaintenance(item)
            || observed.facts(item).state[node.recoveryMarker] != nil
    }

    /// Returns the `StopRecord`s that the hosts must store, with this run's changes added to the changes of earlier
    /// runs. Unchanged records are left out. `nodes` are the nodes that enter maintenance.
    private func records(maintenance nodes: [HostService]) -> [LifecycleStep.StoredValue] {
        services.compactMap { item in
            let (facts, old) = (observed.facts(item), observed.record(item) ?? StopRecord())
            var record = old
            if item.startsAtBoot(on: facts) { record.changes.insert(.disabled) }
            if observed.isStarted(item) { record.changes.insert(.stopped) }
            if nodes.contains(item) { record.changes.insert(.maintenance) }
            guard record != old else { return nil }
            return .init(host: item.host, key: StopRecord.key(item.service), value: record.stored)
        }
    }
}
