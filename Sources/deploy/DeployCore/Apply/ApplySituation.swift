// How the topology, the inventory, the hosts and the cluster relate. The guards and the planner
// share these definitions.

import KVBase

struct ApplySituation {
    /// A daemon of the topology file, with the facts of its host, which is reachable.
    struct HostedDaemon {
        let host: Topology.Host
        let daemon: Topology.Daemon
        let facts: HostFacts
        let member: Inventory.Member?
    }

    let topology: Topology
    let observed: ApplyObservation
    let options: ApplyOptions
    let inventory: Inventory
    let daemons: [HostedDaemon]
    private let rendered: [String: DesiredHost]

    init(_ topology: Topology, _ observed: ApplyObservation, _ options: ApplyOptions) {
        let inventory = Inventory(
            of: topology.name, clusterID: observed.cluster?.id, among: observed.inventories)
        (self.topology, self.observed, self.options) = (topology, observed, options)
        self.inventory = inventory
        rendered = Dictionary(topology.hosts.map { ($0.name, topology.desired($0)) }) { $1 }
        daemons = topology.hosts.flatMap { host -> [HostedDaemon] in
            guard let facts = observed.hosts[host.name] else { return [] }
            return host.daemons.map {
                HostedDaemon(host: host, daemon: $0, facts: facts, member: inventory.member($0))
            }
        }
    }

    /// The observed cluster, or an empty configuration while no controller responds.
    var cluster: ClusterConfiguration {
        observed.cluster ?? .init(id: "", requiresAuthentication: topology.isSecure)
    }

    func desired(_ host: Topology.Host) -> DesiredHost { rendered[host.name] ?? DesiredHost() }

    func daemons(_ role: DaemonRole) -> [HostedDaemon] { daemons.filter { $0.daemon.role == role } }

    var reachable: [Topology.Host] { topology.hosts.filter { observed.hosts[$0.name] != nil } }
    var unreachable: [Topology.Host] { topology.hosts.filter { observed.hosts[$0.name] == nil } }

    /// Whether no cluster exists yet, though an earlier run may have begun to start its controllers.
    var isBootstrap: Bool {
        observed.cluster == nil && inventory.clusterID == nil
            && !daemons.contains {
                // A daemon that was installed by hand may keep its data elsewhere than the file says.
                let service = ManagedService($0.daemon)
                return $0.member == nil
                    && ($0.facts.hasData(of: $0.daemon) || service.isStarted(on: $0.facts)
                        || service.isEnabled(on: $0.facts))
            }
    }

    /// Whether a cluster exists, but has no active controller.
    var isSilent: Bool { observed.cluster == nil && !isBootstrap }

    var leaving: [Inventory.Member] { inventory.members(removedFrom: topology) }

    /// Returns the facts of a host that belongs to this cluster. Returns nil if it is unreachable, or if it was removed
    /// from the topology file and the machine at its address lacks this cluster's inventory.
    func facts(ofOwn host: String) -> HostFacts? {
        let isOwn =
            topology.host(named: host) != nil
            || observed.inventories[host]?.isOfSameCluster(as: inventory) == true
        return isOwn ? observed.hosts[host] : nil
    }

    /// Returns whether the cluster expects the daemon to have data that its host lacks.
    func hasLostData(_ hosted: HostedDaemon) -> Bool {
        let (daemon, facts) = (hosted.daemon, hosted.facts)
        guard daemon.role != .router, !daemon.usesEtcd, cluster.contains(daemon) else {
            return false
        }
        // The hosts are observed before the cluster, and it may have joined in between.
        if ManagedService(daemon).isStarted(on: facts), cluster.isConnected(daemon) { return false }
        if daemon.role == .controller {
            return hosted.member?.phase != .joining && !facts.hasData(of: daemon)
        }
        // A node that was started on empty directories has files, but no certificate.
        return !facts.hasData(of: daemon)
            || cluster.requiresAuthentication && !facts.hasCertificate(of: daemon)
    }

    /// Returns whether the daemon needs a join token to get a certificate. A member that already has a certificate gets
    /// no token, because an operator may have revoked that certificate on purpose.
    func needsToken(_ hosted: HostedDaemon) -> Bool {
        let daemon = hosted.daemon
        guard cluster.requiresAuthentication, !daemon.usesExternalCA else { return false }
        if cluster.isConnected(daemon), ManagedService(daemon).isStarted(on: hosted.facts) {
            return false
        }
        return !hosted.facts.hasCertificate(of: daemon)
            || hosted.member?.phase != .joined && !cluster.contains(daemon)
    }

    /// Returns whether an operator has put the node in maintenance and stopped it. False for a node that an interrupted
    /// rolling restart left stopped, which has a restart marker.
    func isStoppedForMaintenance(_ hosted: HostedDaemon) -> Bool {
        let service = ManagedService(hosted.daemon)
        return hosted.daemon.role == .node
            && cluster.node(hosted.daemon.name)?.isInMaintenance == true
            && hosted.facts.units[service.unit]?.activeState == "inactive"
            && hosted.facts.state[service.restartMarker] == nil && !hasLostData(hosted)
    }

    /// The controllers to add to a running cluster.
    var newControllers: [HostedDaemon] {
        guard observed.cluster != nil else { return [] }
        return daemons(.controller).filter {
            // With etcd, the cluster lists only the controllers that run.
            $0.daemon.usesEtcd && $0.member?.phase == .joined
                ? false : !cluster.contains($0.daemon) || hasLostData($0)
        }
    }

    var leavingControllers: [ClusterConfiguration.Controller] {
        leaving.filter { $0.role == .controller }.compactMap { cluster.controller($0.name) }
    }

    var changesControllers: Bool { !newControllers.isEmpty || !leavingControllers.isEmpty }

    /// The names of the nodes to drain and remove. For a node that rejoins with empty disks, this has `NAME~ID`, the
    /// name that the controller gives to the old member.
    var leavingNodes: [String] {
        var names: [String] = []
        for member in leaving where member.role == .node {
            names += cluster.predecessors(of: member.name).map(\.name)
            if cluster.node(member.name) != nil { names.append(member.name) }
        }
        for hosted in daemons(.node) where options.rejoining.contains(hosted.host.name) {
            names += cluster.predecessors(of: hosted.daemon.name).map(\.name)
            if hasLostData(hosted), let old = cluster.node(hosted.daemon.name) {
                names.append("\(old.name)~\(old.id)")
            }
        }
        return names
    }

    /// The topology to configure while controllers are replaced. Its daemons also list the leaving controllers, since
    /// any of them can become active. Nil if no reachable controller is leaving.
    var transitional: Topology? {
        let old = leavingControllers.filter(\.isReachable).map(\.address)
        guard !old.isEmpty else { return nil }
        let all = (topology.controllerAddresses.map(\.description) + old).joined(separator: ",")
        var result = topology
        for host in result.hosts.indices {
            for daemon in result.hosts[host].daemons.indices {
                result.hosts[host].daemons[daemon].settings["controllers"] = all
            }
        }
        return result
    }

    /// The inventory to store before a plan changes anything. It lists the hosts and daemons of both the previous
    /// topology file and the new one, with daemons marked as joining or leaving.
    var openingInventory: Inventory {
        var next = inventory
        if isBootstrap { next.isCreating = true }
        next.restore = observed.restore
        next.clusterID = observed.cluster?.id ?? inventory.clusterID
        next.settings = Set(inventory.settings + topology.clusterSettings.keys).sorted()
        for host in reachable { next.put(host) }
        for var member in leaving {
            member.phase = .leaving
            next.put(member)
        }
        let added = newControllers.map(\.daemon)
        for hosted in daemons {
            let isInCluster = cluster.contains(hosted.daemon)
            let isAdded = added.contains(hosted.daemon)
            if !isInCluster, hosted.member?.phase != .joined || isAdded {
                next.put(.init(hosted.daemon, on: hosted.host, .joining))
            } else if hosted.member == nil {
                next.put(.init(hosted.daemon, on: hosted.host, .joined))
            } else if cluster.isConnected(hosted.daemon) {
                next.markJoined(hosted.daemon)
            }
        }
        return next
    }

    /// Returns the inventory to store at the end of a plan: `opening` without the removed hosts and daemons, and with
    /// the daemons of all reachable hosts marked as joined.
    func closingInventory(after opening: Inventory) -> Inventory {
        var next = opening
        next.isCreating = false
        next.restore?.isComplete = true
        let gone = next.members(removedFrom: topology)
        next.members.removeAll(where: gone.contains)
        next.hosts.removeAll { topology.host(named: $0.name) == nil }
        for hosted in daemons { next.put(.init(hosted.daemon, on: hosted.host, .joined)) }
        next.settings = topology.clusterSettings.keys.sorted()
        if unreachable.isEmpty { next.backup = topology.backup?.destination }
        return next
    }
}
