// Observes the hosts and the cluster for the planner. It changes nothing.

import AdminAPI
import DeployCore
import KVBase
import TextDecoding

struct ApplySurvey {
    /// The topology, with the backup settings in the form that the hosts already have.
    private(set) var topology: Topology
    private(set) var observed: ApplyObservation
    /// The calls to the cluster, which also reach controllers that were removed from the topology file.
    private(set) var calls: ClusterCalls
    private let fleet: Fleet

    init(
        _ topology: Topology, _ fleet: Fleet, _ build: PackageBuild, _ secrets: OperatorSecrets,
        restore: SiteRestore.Request?
    )
        throws(DeployError)
    {
        (self.topology, self.fleet) = (topology, fleet)
        observed = ApplyObservation(build: build)
        calls = ClusterCalls(topology, fleet)
        try inspectHosts()
        let inventory = Inventory(of: topology.name, among: observed.inventories)
        observed.restore = SiteRestore.resolve(stored: inventory.restore, restore, topology)
        self.topology.divertBackup(after: observed.restore)
        // The facts gathered so far describe the file's backup directory, not the diverted one, so gather them again.
        if self.topology.backup?.directory != topology.backup?.directory { observed.hosts = [:] }
        try fleet.connect(
            inventory.hosts(removedFrom: topology).map {
                SSHTarget(name: $0.name, destination: $0.ssh)
            })
        try inspectHosts()
        calls = ClusterCalls(
            topology, fleet, formerControllers: inventory.controllerAddresses)
        if observed.runsController {
            observed.cluster = try fleet.progress.activity("cluster", "inspecting") {
                [calls] () throws(DeployError) in
                try calls.configuration()
            }
        }
        self.topology.chooseBackupSettings(
            installed: topology.daemons(.controller).compactMap {
                observed.hosts[$0.name]?.files[$1.settingsPath]?.text
            })
        try compare(secrets)
    }

    private mutating func inspectHosts() throws(DeployError) {
        let names = fleet.reachable.filter { observed.hosts[$0] == nil }
        let facts = try fleet.all(names) { [topology, fleet] (session) throws(DeployError) in
            try fleet.progress.activity(session.name, "inspecting") { () throws(DeployError) in
                try session.facts(ApplyObservation.query(session.name, topology))
            }
        }
        observed.hosts.merge(facts) { $1 }
        observed.inventories = try Inventory.copies(on: observed.hosts)
    }

    private mutating func compare(_ secrets: OperatorSecrets) throws(DeployError) {
        for host in topology.hosts {
            for secret in topology.desired(host).secrets {
                let content = secrets[secret.source]
                let digest = HostSession.digest(content)
                observed.secretDigests[secret.path] = digest
                guard secret.source == topology.backup?.key,
                    let installed = observed.hosts[host.name]?.files[secret.path],
                    installed.digest != digest,
                    let old = try fleet.session(host.name).readFile(secret.path)
                else { continue }
                if !Self.keys(in: old).isSubset(of: Self.keys(in: content)) {
                    observed.dropsBackupKey = true
                }
            }
        }
    }

    private static func keys(in file: Bytes) -> Set<String> {
        let lines = (try? SecretText.lines(of: file)) ?? []
        return Set(
            lines.map { $0.filter { !$0.isWhitespace } }.filter { !$0.isEmpty && $0.first != "#" })
    }
}

extension ClusterCalls {
    /// Returns the cluster's ID and members, leaving its settings and users empty. Throws `unhealthy` if no controller
    /// is active.
    func members() throws(DeployError) -> ClusterConfiguration {
        let status = try view("status", as: StatusView.self)
        guard status.controllers.contains(where: \.acting) else {
            throw DeployError(.unhealthy, "no controller is active")
        }
        let facts = ClusterFacts(status, tableQuorums: [:])
        var cluster = ClusterConfiguration(id: facts.id, requiresAuthentication: false)
        cluster.routers = facts.routers
        cluster.replicasMax = facts.groups.map(\.voters.count).max() ?? 0
        cluster.controllers = facts.controllers.map {
            var controller = ClusterConfiguration.Controller(name: $0.name, address: $0.rpc)
            (controller.isReachable, controller.isVoter) = ($0.isReachable, $0.isMember)
            return controller
        }
        cluster.nodes = zip(facts.nodes, status.nodes).map { facts, view in
            var node = ClusterConfiguration.Node(name: facts.name, id: Int(view.id))
            (node.isUp, node.isSpare) = (facts.isLive, facts.state == "spare")
            (node.replicas, node.disks) = (facts.replicas, facts.disks)
            node.isInMaintenance = facts.isInMaintenance
            return node
        }
        return cluster
    }

    /// Returns the cluster's members, runtime settings, users and CA certificates, or nil if no controller is active.
    fileprivate func configuration() throws(DeployError) -> ClusterConfiguration? {
        guard var cluster = try? members() else { return nil }
        for setting in try call("config list")["settings"].elements
        where setting["isDefault"] == false {
            cluster.settings[setting["name"].text] = setting["value"].text
        }
        let security = try view("security status", as: SecurityView.self)
        cluster.requiresAuthentication = security.mode == "require"
        cluster.hasAdmin = !security.admins.isEmpty

        if !security.authorities.isEmpty { cluster.authority = try authority() }
        if cluster.requiresAuthentication {
            cluster.users = try call("user list")["users"].elements.map { $0["name"].text }
        }
        return cluster
    }

    func authority() throws(DeployError) -> String {
        try call("certs ca")["authorities"].elements.map { $0["certificate"].text }
            .map { $0.hasSuffix("\n") ? $0 : $0 + "\n" }.joined()
    }
}
