// Hosts and a cluster that respond to the steps of a plan, and record every unsafe one.

@testable import DeployCore

struct ApplyModel {
    struct Process {
        /// The files as it has loaded them, by path.
        var loaded: [String: String]
    }

    struct Machine {
        var facts: HostFacts
        var inventory: Inventory?
        var processes: [String: Process] = [:]
        /// By unit, as of the last validation.
        var daemons: [String: Topology.Daemon] = [:]
        var tokens: Set<String> = []
        var hasStaleUnits = false
    }

    var machines: [String: Machine] = [:]
    /// Neither SSH nor the cluster reaches them.
    var down: Set<String> = []
    var cluster: ClusterConfiguration?
    var options = ApplyOptions(admin: "anna")
    var version = "0.5.0"
    var secretDigest = "first"
    private(set) var violations: [String] = []
    private(set) var excluded: Set<String> = []
    var revoked: Set<String> = []
    /// The runtime settings in the backup that a restore brings back.
    var backedUpSettings: [String: String] = [:]
    private(set) var isRestored = false
    private var rootSecrets = 0
    private var lastNodeID = 0

    init() {
        options.removable = Set(Removal.Kind.allCases)
        for number in 1...7 { wipe("db\(number)") }
    }

    init(_ topology: Topology) {
        self.init()
        apply(topology)
    }

    static func topology(hosts: [Int] = [1, 2, 3], controllers: [Int] = [1, 2, 3]) -> Topology {
        let hosts = hosts.map { number in
            let roles = DaemonRole.allCases.filter {
                $0 != .controller || controllers.contains(number)
            }
            return Topology.Host(
                name: "db\(number)", address: "10.0.0.\(number)", zone: "zone-\(number)",
                daemons: roles.map { .init(role: $0, name: $0.defaultName(onHost: "db\(number)")) })
        }
        var topology = Topology(name: "shop", packages: .version("0.5.0"), hosts: hosts)
        topology.declinesBackup = true
        return topology
    }

    subscript(host: String) -> Machine {
        get { machines[host]! }
        set { machines[host] = newValue }
    }

    mutating func wipe(_ host: String) {
        machines[host] = Machine(facts: HostFacts(name: host))
        self[host].facts.system.instance = host
    }

    mutating func stop(_ unit: String, on host: String) {
        self[host].processes[unit] = nil
        self[host].facts.units[unit]?.activeState = "inactive"
    }

    func plan(_ file: Topology) -> ApplyPlan {
        var topology = file
        var observed = ApplyObservation(build: PackageBuild(version: version)!)
        func inspect(_ names: [String]) {
            for name in names where !down.contains(name) {
                observed.hosts[name] = self[name].facts
                observed.inventories[name] = self[name].inventory
            }
        }
        inspect(topology.hosts.map(\.name))
        inspect(
            Inventory(of: topology.name, among: observed.inventories).hosts(removedFrom: topology)
                .map(\.name))
        observed.cluster = view
        observed.restore = SiteRestore.resolve(
            stored: Inventory(of: topology.name, among: observed.inventories).restore,
            options.restore, topology)
        topology.divertBackup(after: observed.restore)
        for secret in topology.hosts.flatMap({ topology.desired($0).secrets }) {
            observed.secretDigests[secret.path] = secretDigest
        }
        return ApplyPlanner.plan(topology, observed, options)
    }

    @discardableResult
    mutating func apply(_ topology: Topology) -> ApplyPlan {
        var plan = plan(topology)
        if plan.isPartial, plan.refusals.isEmpty {
            for step in plan.steps { run(step) }
            plan = self.plan(topology)
        }
        for step in plan.steps { run(step) }
        return plan
    }

    /// What is not as the topology says, and what was unsafe on the way.
    func defects(_ topology: Topology) -> [String] {
        var defects = violations
        let again = plan(topology)
        defects +=
            again.refusals.map(\.text)
            + again.steps.map { "left: \($0.description?.text ?? "\($0)")" }
        guard let view else { return defects + ["no quorum"] }
        let members = view.controllers.map(\.name) + view.nodes.map(\.name) + view.routers
        if Set(members) != Set(topology.hosts.flatMap(\.daemons).map(\.name)) {
            defects.append("members: \(members)")
        }
        if view.settings.filter({ $0.key != "cluster.name" }) != topology.clusterSettings {
            defects.append("settings")
        }
        if !view.hasAdmin || !excluded.isEmpty {
            defects.append("no admin, or excluded: \(excluded)")
        }
        for (name, machine) in machines where !down.contains(name) {
            let desired = topology.host(named: name).map(topology.desired) ?? DesiredHost()
            if !Set(machine.processes.keys).symmetricDifference(desired.units).isSubset(of: [
                "rangekeeper.target"
            ]) {
                defects.append("\(name) runs \(machine.processes.keys)")
            }
            for file in desired.files
            where file.effect(replacing: machine.processes[file.unit]?.loaded[file.path])
                != .nothing
            {
                defects.append("\(name) has not loaded \(file.path)")
            }
            for secret in desired.secrets
            where secret.units.contains(where: {
                machine.processes[$0]?.loaded[secret.path] != secretDigest
            }) {
                defects.append("\(name) has not loaded \(secret.path)")
            }
        }
        return defects
    }

    mutating func run(_ step: ApplyStep) {
        let hadQuorum = view != nil
        switch step.action {
        case .host(let name, let action): run(action, on: name)
        case .cluster(let action): run(action)
        }
        require(!hadQuorum || view != nil, "\(step) broke the controllers' quorum")
    }

    // MARK: The cluster's view

    private var running: [(host: String, daemon: Topology.Daemon)] {
        machines.keys.sorted().filter { !down.contains($0) }.flatMap { host in
            self[host].daemons.values.filter { self[host].processes[$0.unit] != nil }.map {
                (host, $0)
            }
        }
    }

    private var view: ClusterConfiguration? {
        guard var view = cluster else { return nil }
        let live = running.filter {
            self[$0.host].facts.hasCertificate(of: $0.daemon) && !revoked.contains($0.daemon.name)
        }.map(\.daemon)
        let names = Set(live.map(\.name))
        for index in view.nodes.indices {
            view.nodes[index].isUp = names.contains(view.nodes[index].name)
        }
        for index in view.controllers.indices {
            view.controllers[index].isReachable = names.contains(view.controllers[index].name)
        }
        view.routers = live.filter { $0.role == .router }.map(\.name)
        return view.controllers.count(where: \.isReachable) * 2 > view.controllers.count
            ? view : nil
    }

    private func settings(of daemon: Topology.Daemon, on host: String) -> DaemonSettings {
        DaemonSettings(
            daemon.role, text: self[host].processes[daemon.unit]?.loaded[daemon.settingsPath] ?? "")!
    }

    private mutating func require(_ condition: Bool, _ violation: @autoclosure () -> String) {
        if !condition { violations.append(violation()) }
    }

    // MARK: Hosts

    private mutating func run(_ action: HostAction, on host: String) {
        require(!down.contains(host), "\(host) is unreachable")
        switch action {
        case .install(let names, _), .installSystemPackages(let names):
            for name in names { self[host].facts.packages[name] = version }
        case .makeDirectory(let path):
            self[host].facts.directories[path] = DirectoryFacts(exists: true)
        case .setAside(let path):
            require(
                !running.contains { $0.host == host && $0.daemon.disks.contains(path) },
                "renamed \(path) while it was in use")
            self[host].facts.forget(directory: path)
        case .validate(let daemon, _):
            require(
                self[host].facts.packages[daemon.role.program] != nil, "validated before installing"
            )
            self[host].daemons[daemon.unit] = daemon
        case .setState(Inventory.stateKey, _): self[host].inventory = nil
        case .setState(let key, let value): self[host].facts.state[key] = value
        case .write(let file, _):
            self[host].facts.files[file.path] = FileFacts(text: file.content)
            if file.needsDaemonReload { self[host].hasStaleUnits = true }
        case .writeSecret(let secret):
            self[host].facts.files[secret.path] = FileFacts(text: nil, digest: secretDigest)
        case .removeFile(let path):
            require(!path.hasPrefix("/var") && !path.hasPrefix("/etc/credstore"), "deleted \(path)")
            self[host].facts.files[path] = nil
        case .reloadSystemd: self[host].hasStaleUnits = false
        case .enable(let service):
            for unit in service.units {
                self[host].facts.units[unit, default: UnitFacts(activeState: "inactive")]
                    .isEnabled = true
            }
        case .start(let service, let afresh):
            if afresh, let daemon = self[host].daemons[service.unit] {
                require(
                    view?.isConnected(daemon) != true,
                    "restarted \(daemon.name) outside a rolling restart")
            }
            for unit in service.units where afresh || self[host].processes[unit] == nil {
                start(unit, on: host)
            }
        case .reload(let service): reload(service.unit, on: host)
        case .stop(let service):
            if let daemon = self[host].daemons[service.unit] {
                require(
                    cluster?.node(daemon.name)?.replicas ?? 0 == 0,
                    "stopped \(daemon.name) with replicas")
                require(
                    cluster?.controller(daemon.name) == nil, "stopped the member \(daemon.name)")
            }
            for unit in service.units {
                stop(unit, on: host)
                self[host].facts.units[unit]?.isEnabled = false
            }
        }
    }

    private mutating func reload(_ unit: String, on host: String) {
        let files = self[host].facts.files.compactMapValues(\.text)
        if let daemon = self[host].daemons[unit],
            DaemonSettings(daemon.role, text: files[daemon.settingsPath]!)!.effect(
                replacing: settings(of: daemon, on: host)) == .restart
        {
            return
        }
        self[host].processes[unit]?.loaded.merge(files) { $1 }
    }

    private mutating func start(_ unit: String, on host: String) {
        let machine = self[host]
        require(!machine.hasStaleUnits, "started \(unit) before daemon-reload")
        self[host].processes[unit] = Process(
            loaded: machine.facts.files.mapValues { $0.text ?? $0.digest })
        self[host].facts.units[unit]?.activeState = "active"
        guard let daemon = machine.daemons[unit] else { return }
        if daemon.role == .controller, cluster == nil {
            return bootstrap(settings(of: daemon, on: host), daemon, host)
        }
        if self[host].tokens.remove(unit) != nil { certify(daemon, on: host) }
        if daemon.role == .controller, !machine.facts.hasData(of: daemon) {
            let peers = settings(of: daemon, on: host).peers.keys
            require(
                peers.contains { cluster?.controller($0) != nil },
                "\(daemon.name) formed a second cluster")
        }
        guard daemon.role == .node else { return }
        if !machine.facts.hasData(of: daemon) {
            change(daemon.name) { $0.name += "~\($0.id)" }
            lastNodeID += 1
            var node = ClusterConfiguration.Node(name: daemon.name, id: lastNodeID)
            (node.isSpare, node.replicas) = (daemon.isSpare, daemon.isSpare ? 0 : 2)
            cluster?.nodes.append(node)
        }
        change(daemon.name) { $0.disks = daemon.disks }
        store(daemon, on: host)
    }

    private mutating func bootstrap(
        _ settings: DaemonSettings, _ daemon: Topology.Daemon, _ host: String
    ) {
        let peers = settings.peers.isEmpty ? [daemon.name: settings["listen.rpc"]!] : settings.peers
        let founders = running.filter { peers[$0.daemon.name] != nil }
        guard founders.count == peers.count else { return }
        let secrets = founders.map {
            self[$0.host].processes[$0.daemon.unit]?.loaded[ApplyPlanner.rootSecretPath]
        }
        require(secrets.allSatisfy { $0 == "1" }, "root secrets: \(secrets)")
        var new = ClusterConfiguration(id: "c1", requiresAuthentication: true)
        (new.authority, new.replicasMax) = ("CA", 3)
        new.controllers = founders.map {
            .init(name: $0.daemon.name, address: peers[$0.daemon.name]!)
        }
        cluster = new
        for (host, daemon) in founders {
            certify(daemon, on: host)
            store(daemon, on: host)
        }
    }

    private mutating func certify(_ daemon: Topology.Daemon, on host: String) {
        revoked.remove(daemon.name)
        self[host].facts.files[daemon.certificatePaths[0]] = FileFacts(text: "", origin: .unmanaged)
    }

    private mutating func store(_ daemon: Topology.Daemon, on host: String) {
        for path in daemon.storageDirectories {
            self[host].facts.directories[path] = DirectoryFacts(exists: true, isEmpty: false)
        }
    }

    // MARK: Cluster

    mutating func change(_ node: String, _ body: (inout ClusterConfiguration.Node) -> Void) {
        if let index = cluster?.nodes.firstIndex(where: { $0.name == node }) {
            body(&cluster!.nodes[index])
        }
    }

    private mutating func run(_ action: ClusterAction) {
        switch action {
        case .record(var inventory, let hosts):
            inventory.clusterID = inventory.clusterID ?? cluster?.id
            for host in hosts { self[host].inventory = inventory }
        case .generateRootSecret(let host):
            rootSecrets += 1
            require(rootSecrets == 1, "generated a second root secret")
            self[host].facts.files[ApplyPlanner.rootSecretPath] = FileFacts(
                text: nil, digest: "\(rootSecrets)")
        case .copySecret(let path, let source, let host):
            self[host].facts.files[path] = self[source].facts.files[path]
        case .awaitControllers, .backUp: require(view != nil, "no controller is active")
        case .issueToken(let daemon, let host):
            require(view?.isConnected(daemon) == false, "token for \(daemon.name)")
            self[host].tokens.insert(daemon.unit)
        case .awaitDaemons(let daemons):
            for daemon in daemons {
                require(view?.isConnected(daemon) == true, "\(daemon.name) never connects")
            }
        case .rollingRestart: restartMarked()
        case .addController(let name, let address): addController(name, address)
        case .decommission(let names):
            require(
                view?.nodes.count { $0.isUp && !names.contains($0.name) } ?? 0 >= 3,
                "too few nodes remain")
            excluded.formUnion(names)
            for name in names { change(name) { ($0.replicas, $0.isSpare) = (0, false) } }
        case .recommission(let name): excluded.remove(name)
        case .remove(let role, let name):
            if role == .node {
                require(
                    view?.node(name).map { !$0.isUp && $0.replicas == 0 } == true,
                    "cannot remove \(name)")
                excluded.remove(name)
                revoked.insert(name)
            }
            cluster?.nodes.removeAll { $0.name == name }
            cluster?.controllers.removeAll { $0.name == name }
        case .revoke(_, let name): revoked.insert(name)
        case .setSpare(let name, let isSpare):
            change(name) { ($0.isSpare, $0.replicas) = (isSpare, 0) }
        case .set(let changes):
            for change in changes { cluster?.settings[change.name] = change.new }
        case .probeBackup, .checkRestoreSource: break
        case .installRootSecret(let hosts):
            for host in hosts {
                self[host].facts.files[ApplyPlanner.rootSecretPath] = FileFacts(
                    text: nil, digest: "1")
            }
        case .restoreAuthority: require(view != nil, "no controller is active")
        case .restore:
            require(view?.nodes.count(where: \.isUp) == 3, "restored before the nodes had joined")
            require(view?.routers == [], "clients could write during the restore")
            cluster?.settings.merge(backedUpSettings) { $1 }
            isRestored = true
        case .createAdmin(_, let unlessRestored):
            require(view?.hasAdmin == false || unlessRestored, "cannot create the admin")
            cluster?.hasAdmin = true
        case .writeAuthority(let path, let host):
            self[host].facts.files[path] = FileFacts(text: "CA")
        }
    }

    /// A rollout takes one failure domain down, so all others must be up.
    private mutating func restartMarked() {
        require(
            view?.nodes.allSatisfy { $0.isUp || $0.replicas == 0 } == true,
            "restart while a node is down")
        require(
            view?.controllers.allSatisfy(\.isReachable) == true,
            "restart while a controller is down")
        for (host, daemon) in running {
            guard let marker = self[host].facts.state.removeValue(forKey: daemon.restartMarker)
            else { continue }
            if marker == Topology.Daemon.socketRestart { start(RouterSocket.unit, on: host) }
            start(daemon.unit, on: host)
        }
    }

    private mutating func addController(_ name: String, _ address: String) {
        require(
            cluster?.controller(name) == nil && cluster!.controllers.count < 5, "cannot add \(name)"
        )
        for (host, daemon) in running {
            if daemon.name == name { store(daemon, on: host) }
            let isKnown =
                daemon.role == .controller
                || settings(of: daemon, on: host).list("controllers").contains(address)
            require(isKnown, "\(daemon.name) does not know \(name)")
        }
        cluster?.controllers.append(.init(name: name, address: address))
    }
}

extension Topology {
    /// Changes the daemons of a role, on one host or on all.
    func changing(_ role: DaemonRole, on host: String? = nil, _ change: (inout Daemon) -> Void)
        -> Topology
    {
        var result = self
        for (index, found) in hosts.enumerated() where host == nil || found.name == host {
            for daemon in found.daemons.indices where found.daemons[daemon].role == role {
                change(&result.hosts[index].daemons[daemon])
            }
        }
        return result
    }
}
