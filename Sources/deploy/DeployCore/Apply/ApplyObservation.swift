// The input of the planner, besides the topology.

public struct ApplyOptions: Sendable {
    /// The name of the admin user to create if the cluster requires authentication and has none.
    public var admin: String
    public var restore: SiteRestore.Request?
    public var skipsChecks = false
    public var overwritesEdits = false
    /// The hosts named with `--rejoin`, whose daemons may join the cluster anew. Their data is lost, or is left over
    /// from a removed daemon and will be set aside.
    public var rejoining: [String] = []
    public var allowsDowntime = false
    /// The kinds of removal that `--remove` allows.
    public var removable: Set<Removal.Kind> = []

    public init(admin: String) { self.admin = admin }
}

public struct ApplyObservation: Sendable {
    /// The facts of each reachable host by name, including hosts that were removed from the topology file.
    public var hosts: [String: HostFacts] = [:]
    /// Each host's copy of the `Inventory`, the record of what earlier runs of `apply` deployed, by host name.
    public var inventories: [String: Inventory] = [:]
    /// The running cluster's members, settings and users, or nil if no controller is active.
    public var cluster: ClusterConfiguration?
    /// The digests of the secrets that the topology file refers to, by their path on the hosts.
    public var secretDigests: [String: String] = [:]
    /// Whether a host has a backup encryption key that is missing from the topology file's keys.
    public var dropsBackupKey = false
    /// The restore from backup that created the cluster, or that this run begins. Nil if the cluster is not a restored
    /// one.
    public var restore: SiteRestore?
    /// The version and build of the Rangekeeper packages that the topology file asks for.
    public var build: PackageBuild

    public init(build: PackageBuild) { self.build = build }

    public var runsController: Bool {
        hosts.values.contains { $0.units["kvcontrollerd.service"]?.isActive == true }
    }

    /// Returns the files, directories and units to inspect on the host `name` before planning.
    public static func query(_ name: String, _ topology: Topology) -> HostQuery {
        let services = ManagedService.optionalUnits
        guard let host = topology.host(named: name) else { return HostQuery(units: services) }
        let desired = topology.desired(host)
        var query = HostQuery(topology, host)
        query.files +=
            [desired.authorityPath].compactMap(\.self) + host.daemons.flatMap(\.certificatePaths)
        query.directories += host.controller?.storageDirectories ?? []
        query.units += services
        return query
    }
}

/// The members, settings and users of a running cluster.
public struct ClusterConfiguration: Equatable, Sendable {
    public struct Controller: Equatable, Sendable {
        public var name: String
        public var address: String
        public var isReachable = true
        public var isVoter = true

        public init(name: String, address: String) { (self.name, self.address) = (name, address) }
    }

    public struct Node: Equatable, Sendable {
        public var name: String
        public var id: Int
        public var isUp = true
        public var isSpare = false
        public var isInMaintenance = false
        public var replicas = 0
        /// The node's data directories, or none if the active controller has not heard from it.
        public var disks: [String] = []

        public init(name: String, id: Int) { (self.name, self.id) = (name, id) }
    }

    public var id: String
    public var controllers: [Controller] = []
    public var nodes: [Node] = []
    public var routers: [String] = []
    /// The highest replication factor of any group.
    public var replicasMax = 0
    /// The runtime settings that were set explicitly.
    public var settings: [String: String] = [:]
    public var requiresAuthentication: Bool
    public var hasAdmin = false
    public var users: [String] = []
    /// The CA certificates in PEM format.
    public var authority: String?

    public init(id: String, requiresAuthentication: Bool) {
        self.id = id
        self.requiresAuthentication = requiresAuthentication
    }

    func node(_ name: String) -> Node? { nodes.first { $0.name == name } }
    func controller(_ name: String) -> Controller? { controllers.first { $0.name == name } }

    /// Returns the replaced nodes that once had this name and are still in the cluster. The controller renames a node
    /// to `NAME~ID` when an empty node takes its name.
    func predecessors(of name: String) -> [Node] {
        nodes.filter { $0.name == "\(name)~\($0.id)" }
    }

    func contains(_ daemon: Topology.Daemon) -> Bool {
        switch daemon.role {
        case .controller: controller(daemon.name) != nil
        case .node: node(daemon.name) != nil
        case .router: routers.contains(daemon.name)
        }
    }

    public func isConnected(_ daemon: Topology.Daemon) -> Bool {
        switch daemon.role {
        case .controller: controller(daemon.name).map { $0.isReachable && $0.isVoter } ?? false
        case .node: node(daemon.name)?.isUp ?? false
        case .router: routers.contains(daemon.name)
        }
    }
}

extension Topology.Daemon {
    /// The paths of the daemon's certificate. A node keeps a copy on each disk.
    var certificatePaths: [String] {
        ([identityDirectory] + disks.dropFirst().map { $0 + "/security" })
            .map { $0 + "/certificate.pem" }
    }

    /// The directories that stay empty until the daemon stores data. A controller creates its log when it becomes a
    /// member.
    var storageDirectories: [String] {
        role == .controller ? disks.map { $0 + "/quorum/log" } : disks
    }

    var usesExternalCA: Bool { setting("security.certificate") != nil }
}

extension HostFacts {
    func hasData(of daemon: Topology.Daemon) -> Bool {
        daemon.storageDirectories.contains { directories[$0]?.isEmpty == false }
    }

    func hasCertificate(of daemon: Topology.Daemon) -> Bool {
        daemon.usesExternalCA || daemon.certificatePaths.contains { files[$0] != nil }
    }
}
