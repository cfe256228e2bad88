// The steps of `kvctl cluster stop`, `start`, `destroy` and `upgrade --offline`. Each can be repeated, and planning
// again after any of them yields the remaining work.

public struct LifecyclePlan: Equatable, Sendable {
    public var steps: [LifecycleStep] = []
    public var warnings: [String] = []
    /// What `destroy` leaves in place.
    public var kept: [String] = []
    /// The hosts that the plan should include, but cannot reach.
    public var unreachable: [String] = []

    /// The destination from which the plan deletes the cluster's backup, if it does.
    public var deletedBackup: String? {
        for case .deleteBackup(let destination, _, _) in steps { return destination }
        return nil
    }

    mutating func add(_ change: LifecycleStep.UnitChange, _ services: [HostService]) {
        if !services.isEmpty { steps.append(.units(change, services)) }
    }

    mutating func add(_ values: [LifecycleStep.StoredValue]) {
        if !values.isEmpty { steps.append(.store(values)) }
    }

    /// Adds steps that stop the `running` services: optional services, routers, controllers, then nodes. `backup`
    /// follows the routers, so that it gets every acknowledged write. Controllers stop before nodes, so that no
    /// controller sees a node fail and starts a repair.
    mutating func addShutdown(of running: [HostService], backup: LifecycleStep?) {
        for role in [nil, DaemonRole.router] { add(.stop, running.filter { $0.role == role }) }
        if let backup { steps.append(backup) }
        for role in [DaemonRole.controller, .node] {
            add(.stop, running.filter { $0.role == role })
        }
    }
}

public enum LifecycleStep: Equatable, Sendable {
    public enum UnitChange: String, Sendable {
        case enable, disable, start, stop
    }

    /// A change to one key of a host's stored state. A nil `value` removes the key.
    public struct StoredValue: Equatable, Sendable {
        public var host: String
        public var key: String
        public var value: String?
    }

    public struct Files: Equatable, Sendable {
        public var host: String
        public var paths: [String]
    }

    case store([StoredValue])
    /// Enables, disables, starts or stops the services, on all their hosts in parallel.
    case units(UnitChange, [HostService])
    /// Prepares the daemons to stop: waits until the cluster can spare them, puts the nodes in `maintenance` into
    /// maintenance mode, and waits for leadership to move off the nodes.
    case drain([RolloutTarget], maintenance: [RolloutTarget])
    /// Waits until the backup has all data and metadata. Unless it is required, a failure is only a warning.
    case backUp(isRequired: Bool)
    /// Waits for an active controller and turns the `repair` setting off. The hosts in `recordOn` first store the value
    /// that it had before the pause.
    case pauseRepair(recordOn: [String])
    case resumeRepair
    case awaitConnection([RolloutTarget])
    case awaitCatchUp([RolloutTarget])
    case endMaintenance([RolloutTarget])
    case awaitHealth
    case install(version: String, hosts: [String])
    /// Writes the daemons' `openingDropIn`, which takes effect at their next start.
    case declareOpen([RolloutTarget])
    /// Writes the daemons' `offlineUpgradeDropIn`, which takes effect at their next start.
    case allowOfflineUpgrade([RolloutTarget])
    case deleteBackup(destination: String, clusterID: String, hosts: [String])
    case deleteData([DataDirectory])
    case removeFiles([Files])
}

extension LifecycleStep {
    /// One line of a plan.
    public struct Description: Equatable, Sendable {
        /// The kind of step, for JSON output.
        public var action: String
        /// The host that the line concerns, or nil if it concerns the whole cluster.
        public var host: String?
        public var text: String
    }

    /// The lines that show the step in a printed plan, at most one per host. Empty for `store`.
    public var descriptions: [Description] {
        func perHost(_ action: String, _ verb: String, _ items: [(host: String, name: String)])
            -> [Description]
        {
            Dictionary(grouping: items, by: \.host).sorted { $0.key < $1.key }.map {
                Description(
                    action: action, host: $0.key,
                    text: "\(verb) " + $0.value.map(\.name).joined(separator: ", "))
            }
        }
        func whole(_ action: String, _ text: String) -> [Description] {
            [Description(action: action, host: nil, text: text)]
        }
        return switch self {
        case .store: []
        case .units(let change, let services):
            perHost(change.rawValue, change.rawValue, services.map { ($0.host, $0.name) })
        case .drain(_, let nodes):
            perHost("maintenance", "begin the maintenance of", nodes.map { ($0.host, $0.name) })
        case .backUp: whole("backUp", "bring the backup up to date")
        case .pauseRepair: whole("pauseRepair", "pause repair")
        case .resumeRepair: whole("resumeRepair", "resume repair")
        case .awaitConnection: whole("wait", "wait until the daemons have rejoined")
        case .awaitCatchUp: whole("wait", "wait until the nodes have caught up")
        case .endMaintenance(let nodes):
            perHost("endMaintenance", "end the maintenance of", nodes.map { ($0.host, $0.name) })
        case .awaitHealth: whole("wait", "wait until it is healthy")
        case .install(let version, let hosts):
            perHost("install", "install", hosts.map { ($0, version) })
        case .declareOpen(let daemons):
            perHost(
                "declareOpen", "set security.mode = open for", daemons.map { ($0.host, $0.name) })
        case .allowOfflineUpgrade(let daemons):
            perHost(
                "allowOfflineUpgrade", "set upgrade.offline for", daemons.map { ($0.host, $0.name) }
            )
        case .deleteBackup(let destination, _, _):
            whole("deleteBackup", "DELETE this cluster's backup in \(destination)")
        case .deleteData(let directories):
            perHost("deleteData", "DELETE the data in", directories.map { ($0.host, $0.path) })
        case .removeFiles(let lists):
            perHost(
                "removeFiles", "remove",
                lists.flatMap { list in list.paths.map { (list.host, $0) } })
        }
    }

    /// The equivalent rollout steps of `install`, `drain`, `awaitCatchUp` and `endMaintenance`. Empty for all other steps.
    public var rolloutSteps: [RolloutStep] {
        switch self {
        case .install(_, let hosts): [.perform(.install(hosts: hosts))]
        case .drain(let running, let nodes):
            RestartSequence.drain(running, maintenance: nodes, marking: [])
        case .awaitCatchUp(let nodes): nodes.map { .awaitRecovery($0) }
        case .endMaintenance(let nodes): nodes.map { .perform(.endMaintenance($0)) }
        default: []
        }
    }
}

/// The input of the planners. Hosts missing from `hosts` are unreachable, and `cluster` is nil without an active
/// controller.
public struct ObservedCluster: Sendable {
    public let topology: Topology
    public let hosts: [String: HostFacts]
    public let cluster: ClusterFacts?

    public init(_ topology: Topology, hosts: [String: HostFacts], cluster: ClusterFacts?) {
        (self.topology, self.hosts, self.cluster) = (topology, hosts, cluster)
    }

    /// Returns the services of the reachable hosts among `names`, or of all reachable hosts if `names` is empty.
    func services(on names: [String] = []) -> [HostService] {
        topology.hosts.filter {
            hosts[$0.name] != nil && (names.isEmpty || names.contains($0.name))
        }
        .flatMap(topology.services)
    }

    func unreachable(among names: [String] = []) -> [String] {
        topology.hosts.map(\.name).filter {
            hosts[$0] == nil && (names.isEmpty || names.contains($0))
        }
    }

    func facts(_ item: HostService) -> HostFacts { hosts[item.host] ?? HostFacts(name: item.host) }
    func isStarted(_ item: HostService) -> Bool { item.service.isStarted(on: facts(item)) }
    func isActive(_ item: HostService) -> Bool { item.service.isActive(on: facts(item)) }
    func record(_ item: HostService) -> StopRecord? { facts(item).stopRecord(of: item.service) }

    func isInMaintenance(_ item: HostService) -> Bool {
        item.role == .node && cluster?.node(item.name)?.isInMaintenance == true
    }

    /// Whether enough controllers run for one to be active.
    public var runsControllers: Bool {
        topology.isControllerQuorum(services().count { $0.role == .controller && isActive($0) })
    }
}

extension Topology {
    /// The `kvctl` subcommands that bring the configured backups up to date.
    public var backupCommands: [String] {
        [("data-backup.to", "backup now --scope data"), ("backup.to", "backup now")].filter {
            setting, _ in
            backup != nil || daemons(.controller).contains { $0.daemon.setting(setting) != nil }
        }.map(\.1)
    }
}
