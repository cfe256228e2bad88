import DeployCore
import KVBase

/// Observes the hosts and the cluster for `status`, `stop`, `start`, `destroy` and `upgrade --offline`, and calls their
/// planners. It changes nothing.
public struct LifecycleSurvey {
    let topology: Topology
    let fleet: Fleet
    public private(set) var hosts: [String: HostFacts] = [:]
    public private(set) var calls: ClusterCalls
    /// The error of each host that could not be reached or inspected, by host name.
    public private(set) var failures: [String: DeployError] = [:]

    public init(_ topology: Topology, _ fleet: Fleet) {
        (self.topology, self.fleet) = (topology, fleet)
        calls = ClusterCalls(topology, fleet)
        inspect()
    }

    /// A warning if the cluster has hosts that the topology file lacks, or nil. All commands except `destroy` leave
    /// such hosts out.
    public var omissions: String? { Inventory.omissions(from: topology, hosts) }

    public func overview(hosts names: [String]) -> ClusterOverview {
        let observed = observe()
        // One damaged copy must not hide the other hosts.
        var copies: [String: Inventory] = [:]
        for (name, facts) in hosts { copies[name] = try? Inventory.copies(on: [name: facts])[name] }
        let current = Inventory(of: topology.name, clusterID: observed.cluster?.id, among: copies)
        let foreign = current.foreignHosts(in: topology, copies: copies).compactMap(\.host)
        return ClusterOverview(observed, hosts: names, foreign: foreign)
    }

    public func planStop(_ request: StopPlanner.Request) throws(DeployError) -> LifecyclePlan {
        try require(request.hosts)
        try Inventory.requireOneCluster(topology, hosts)
        let blind = ObservedCluster(topology, hosts: hosts, cluster: nil)
        guard !request.hosts.isEmpty else { return try StopPlanner.plan(request, blind) }
        return try RolloutExecutor(topology, fleet, calls).admit { (cluster) throws(DeployError) in
            try StopPlanner.plan(request, ObservedCluster(topology, hosts: hosts, cluster: cluster))
        }
    }

    public func planStart(hosts names: [String]) throws(DeployError) -> LifecyclePlan {
        try require(names)
        try Inventory.requireOneCluster(topology, hosts)
        return try StartPlanner.plan(hosts: names, observe(), omitsMembers: omissions != nil)
    }

    /// Plans `kvctl cluster upgrade --offline`. Unlike a rolling upgrade, it must not leave out any host of the
    /// cluster, whose daemons could not rejoin.
    public func planOfflineUpgrade(to build: PackageBuild) throws(DeployError) -> LifecyclePlan {
        try require(topology.hosts.map(\.name))
        try Inventory.requireOneCluster(topology, hosts)
        if let omissions {
            throw DeployError(.refused, "\(omissions); an offline upgrade needs all hosts")
        }
        let observed = observe()
        let isActive = observed.cluster != nil
        return try OfflineUpgrade.plan(
            to: build, observed, format: isActive ? try? calls.format() : nil,
            requiresAuthentication: isActive ? try? calls.requiresAuthentication() : nil)
    }

    /// Plans `kvctl cluster destroy`. First connects to the hosts that the inventory lists but the topology file lacks,
    /// and to the request's hosts. A requested name that is in neither the file nor the inventory is used as an SSH
    /// destination.
    public mutating func planDestroy(_ request: DestroyPlanner.Request) throws(DeployError)
        -> LifecyclePlan
    {
        let inventory = Inventory(of: topology.name, among: try Inventory.copies(on: hosts))
        let recorded = inventory.hosts(removedFrom: topology)
        try fleet.connect(
            recorded.map { SSHTarget(name: $0.name, destination: $0.ssh) }
                + request.hosts.filter { name in !recorded.contains { $0.name == name } }.map {
                    SSHTarget(name: $0, destination: $0)
                })
        inspect()
        try require(request.hosts.isEmpty ? topology.hosts.map(\.name) : request.hosts)
        calls = ClusterCalls(topology, fleet, formerControllers: inventory.controllerAddresses)
        var records = DestroyPlanner.Records(inventories: try Inventory.copies(on: hosts))
        records.directories = try fleet.all(
            request.hosts.isEmpty ? hosts.keys.sorted() : request.hosts
        ) {
            [hosts, copies = records.inventories] (session) throws(DeployError) in
            try session.inspect(
                hosts[session.name].map {
                    Installation($0, inventory: copies[session.name]).directories
                } ?? [])
        }
        return try DestroyPlanner.plan(request, observe(), records)
    }

    private func require(_ names: [String]) throws(DeployError) {
        if let failure = names.lazy.compactMap({ failures[$0] }).first { throw failure }
    }

    private func observe() -> ObservedCluster {
        let blind = ObservedCluster(topology, hosts: hosts, cluster: nil)
        // Asking controllers that do not run would only cost their timeouts.
        let runsController = topology.daemons(.controller).contains {
            hosts[$0.name]?.units[$1.unit]?.isActive == true
        }
        guard runsController else { return blind }
        let cluster = fleet.progress.activity("cluster", "inspecting") { try? calls.facts() }
        return ObservedCluster(topology, hosts: hosts, cluster: cluster)
    }

    private mutating func inspect() {
        let results = fleet.map(fleet.reachable.filter { hosts[$0] == nil }) {
            [topology] (session) throws(DeployError) in
            try session.facts(topology.serviceQuery(session.name))
        }
        failures = fleet.failures
        for (name, result) in results {
            switch result {
            case .success(let facts): hosts[name] = facts
            case .failure(let error): failures[name] = error
            }
        }
    }
}
