@testable import DeployCore

/// Four deployed hosts that respond to the steps of a lifecycle plan. db1 to db3 have the controllers and the only group,
/// and db4 also runs Prometheus.
struct LifecycleModel {
    static let clusterID = "00000000000000aa"

    var topology = ApplyModel.topology(hosts: [1, 2, 3, 4])
    var hosts: [String: HostFacts] = [:]
    var records = DestroyPlanner.Records(inventories: [:])
    var unreachable: Set<String> = []
    var maintenance: Set<String> = []
    private(set) var isRepairPaused = false
    /// The replicas that an active controller could have replaced.
    private(set) var exposed: Set<String> = []

    /// The nodes and controllers that have raised their stores, by starting new packages with `upgrade.offline`.
    private(set) var raised: Set<String> = []
    /// Whether old and new packages have ever run at the same time, or a running host's packages were replaced.
    private(set) var hasMixedVersions = false

    init() {
        topology.prometheus = .init(host: "db4")
        topology.backup = .init(destination: "/mnt/backup")
        var inventory = Inventory(name: topology.name)
        inventory.clusterID = Self.clusterID
        for host in topology.hosts {
            inventory.put(host)
            for daemon in host.daemons { inventory.put(.init(daemon, on: host, .joined)) }
            var facts = HostFacts(name: host.name)
            facts.system.instance = host.name
            facts.state = [Inventory.stateKey: "stored", PackageBuild.stateKey: "0.5.0"]
            let desired = topology.desired(host)
            for unit in desired.units { facts.units[unit] = UnitFacts() }
            for file in desired.files { facts.files[file.path] = FileFacts(text: file.content) }
            if host.controller != nil {
                facts.files[ApplyPlanner.rootSecretPath] = FileFacts(text: nil)
            }
            hosts[host.name] = facts
            for daemon in host.daemons {
                records.directories[host.name, default: [:]][daemon.stateDirectory] = .init(
                    clusterID: daemon.role == .router ? nil : Self.clusterID)
            }
        }
        for host in topology.hosts { records.inventories[host.name] = inventory }
    }

    /// Does what `apply` does to a host that was removed from the file.
    mutating func retire(_ name: String) {
        topology.hosts.removeAll { $0.name == name }
        topology.prometheus = nil
        records.inventories[name] = nil
        hosts[name]?.state[Inventory.stateKey] = nil
        hosts[name]?.units = [:]
        for host in topology.hosts.map(\.name) {
            records.inventories[host]?.serial += 1
            records.inventories[host]?.hosts.removeAll { $0.name == name }
            records.inventories[host]?.members.removeAll { $0.host == name }
        }
    }

    private func runs(_ target: RolloutTarget) -> Bool {
        hosts[target.host]?.units[target.daemon.unit]?.isActive == true
    }

    var cluster: ClusterFacts? {
        var facts = ClusterFacts()
        facts.id = Self.clusterID
        var voters: [ClusterFacts.Replica] = []
        for target in topology.rolloutTargets {
            switch target.role {
            case .controller:
                facts.controllers.append(.init(name: target.name))
                facts.controllers[facts.controllers.count - 1].isReachable = runs(target)
            case .node:
                var node = ClusterFacts.Node(name: target.name)
                node.state = runs(target) ? "up" : "down"
                node.isInMaintenance = maintenance.contains(target.name)
                facts.nodes.append(node)
                if voters.count < 3 {
                    voters.append(
                        .init(node: target.name, state: runs(target) ? .active : .unreachable))
                }
            case .router: if runs(target) { facts.routers.append(target.name) }
            }
        }
        facts.groups = [.init(id: 1, leader: "node-db1", voters: voters)]
        return topology.isControllerQuorum(facts.controllers.count(where: \.isReachable))
            ? facts : nil
    }

    var observed: ObservedCluster {
        ObservedCluster(
            topology, hosts: hosts.filter { !unreachable.contains($0.key) }, cluster: cluster)
    }

    func stop(_ names: [String] = [], allowsDowntime: Bool = false) throws -> LifecyclePlan {
        var request = StopPlanner.Request(hosts: names)
        request.allowsDowntime = allowsDowntime
        return try StopPlanner.plan(request, observed)
    }

    func start(_ names: [String] = []) throws -> LifecyclePlan {
        try StartPlanner.plan(hosts: names, observed)
    }

    func destroy(_ names: [String] = [], data: Bool = false, backups: Bool = false) throws
        -> LifecyclePlan
    {
        var request = DestroyPlanner.Request(hosts: names)
        (request.deletesData, request.deletesBackups) = (data, backups)
        return try DestroyPlanner.plan(request, observed, records)
    }

    mutating func install(_ version: String, on names: [String]) {
        for name in names {
            for package in PackageBuild.packageNames { hosts[name]?.packages[package] = version }
            hosts[name]?.state[PackageBuild.stateKey] = version
        }
    }

    mutating func run(_ plan: LifecyclePlan, limit: Int = .max) {
        for step in plan.steps.prefix(limit) {
            perform(step)
            let versions = topology.rolloutTargets.filter(runs).map {
                hosts[$0.host]?.state[PackageBuild.stateKey]
            }
            if Set(versions).count > 1 { hasMixedVersions = true }
            // Repair needs a majority of the group to copy from.
            guard let cluster, !isRepairPaused, cluster.nodes.count(where: \.isLive) >= 2 else {
                continue
            }
            exposed.formUnion(
                cluster.nodes.filter { !$0.isLive && !$0.isInMaintenance }.map(\.name))
        }
    }

    private mutating func perform(_ step: LifecycleStep) {
        switch step {
        case .store(let values):
            for value in values {
                hosts[value.host]?.state[value.key] = value.value
                if value.key == Inventory.stateKey { records.inventories[value.host] = nil }
            }
        case .install(let version, let names):
            if topology.rolloutTargets.contains(where: runs) { hasMixedVersions = true }
            install(version, on: names)
        case .declareOpen(let daemons):
            for target in daemons {
                let file = target.daemon.openingDropIn
                hosts[target.host]?.files[file.path] = FileFacts(text: file.content)
            }
        case .allowOfflineUpgrade(let daemons):
            for target in daemons {
                let file = target.daemon.offlineUpgradeDropIn
                hosts[target.host]?.files[file.path] = FileFacts(text: file.content)
            }
        case .units(let change, let services):
            for item in services {
                if change == .start, let daemon = item.daemon,
                    hosts[item.host]?.files[daemon.offlineUpgradeDropIn.path] != nil
                {
                    raised.insert(daemon.name)
                }
                for unit in item.service.units {
                    switch change {
                    case .enable, .disable:
                        hosts[item.host]?.units[unit]?.isEnabled = change == .enable
                    case .start: hosts[item.host]?.units[unit]?.activeState = "active"
                    case .stop: hosts[item.host]?.units[unit]?.activeState = "inactive"
                    }
                }
            }
        case .drain(_, let nodes): maintenance.formUnion(nodes.map(\.name))
        case .endMaintenance(let nodes): maintenance.subtract(nodes.map(\.name))
        case .pauseRepair(let names):
            isRepairPaused = true
            for name in names { hosts[name]?.state[RepairPause.stateKey] = "default" }
        case .resumeRepair: isRepairPaused = false
        case .deleteData(let directories):
            for directory in directories {
                records.directories[directory.host]?[directory.path] = nil
            }
        case .removeFiles(let lists):
            for list in lists { for path in list.paths { hosts[list.host]?.files[path] = nil } }
        case .backUp, .awaitConnection, .awaitCatchUp, .awaitHealth, .deleteBackup: break
        }
    }
}

extension LifecyclePlan {
    /// The kinds of the visible steps, with the role of the services that start or stop.
    var outline: [String] {
        steps.compactMap { step in
            guard case .units(let change, let services) = step, [.start, .stop].contains(change)
            else {
                return step.descriptions.first?.action
            }
            return "\(change) \(services[0].role?.rawValue ?? "services")"
        }
    }
}
