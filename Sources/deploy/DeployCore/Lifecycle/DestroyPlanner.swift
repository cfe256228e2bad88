import KVBase

/// Plans `kvctl cluster destroy`. A host is touched only if its own records show that it is this cluster's.
public struct DestroyPlanner {
    public struct Request: Sendable {
        /// The names of hosts that have left the cluster, and whose installation is to be removed. An empty list
        /// destroys the whole cluster.
        public var hosts: [String]
        public var deletesData = false
        public var deletesBackups = false

        public init(hosts: [String] = []) { self.hosts = hosts }
    }

    /// What the planner needs from the hosts besides `ObservedCluster`: their copies of the inventory and the state of
    /// their data directories. For this planner, `ObservedCluster.hosts` also includes hosts outside the topology file.
    public struct Records: Sendable {
        public var inventories: [String: Inventory]
        /// The state of each data directory (`Installation.directories`) of the hosts to clean, by host name and then
        /// path.
        public var directories: [String: [String: DataDirectory.Facts]] = [:]

        public init(inventories: [String: Inventory]) { self.inventories = inventories }
    }

    /// The key under which a former member host stores the cluster's ID while its data is deleted. Such a host has no
    /// inventory, so an interrupted deletion could otherwise leave no proof that it was a member.
    static let proofKey = "destroy"

    private let request: Request
    private let observed: ObservedCluster
    private let records: Records
    private let inventory: Inventory
    private var plan = LifecyclePlan()

    private var topology: Topology { observed.topology }
    private var isWhole: Bool { request.hosts.isEmpty }
    private var clusterID: String? { observed.cluster?.id ?? inventory.clusterID }

    /// The backup destination of the daemons according to the topology file, or nil if it names none. A restored
    /// cluster may use a folder within the file's destination.
    private var destination: String? {
        var diverted = topology
        diverted.divertBackup(after: inventory.restore)
        return diverted.backup?.destination
    }

    /// Returns the steps of the request. Throws `refused`, with every reason, if a named host is still a member, or if
    /// the request would touch something that is not this cluster's or cannot be deleted safely.
    public static func plan(_ request: Request, _ observed: ObservedCluster, _ records: Records)
        throws(DeployError) -> LifecyclePlan
    {
        // A named host must not vouch for itself.
        let inventory = Inventory(
            of: observed.topology.name, clusterID: observed.cluster?.id,
            among: records.inventories.filter {
                !request.hosts.contains($0.key) || observed.topology.host(named: $0.key) != nil
            })
        var planner = DestroyPlanner(
            request: request, observed: observed, records: records, inventory: inventory)
        let hosts = planner.selectHosts()
        let refusals = planner.refusals(hosts)
        guard refusals.isEmpty else {
            throw DeployError(.refused, refusals.joined(separator: "\n"))
        }
        if request.deletesBackups, hosts.isEmpty || planner.clusterID == nil {
            planner.plan.warnings.append(
                "no host has the cluster's ID, which tells its backup from others, so any backup stays"
            )
        }
        if !hosts.isEmpty { planner.addSteps(hosts) }
        return planner.plan
    }

    // MARK: What may be touched

    private func installation(_ name: String) -> Installation? {
        observed.hosts[name].map { Installation($0, inventory: ownCopy(on: name)) }
    }

    private func ownCopy(on name: String) -> Inventory? {
        records.inventories[name].flatMap { $0.isOfSameCluster(as: inventory) ? $0 : nil }
    }

    private func facts(_ directory: DataDirectory) -> DataDirectory.Facts {
        records.directories[directory.host]?[directory.path] ?? .init(hasData: false)
    }

    private mutating func selectHosts() -> [Installation] {
        guard isWhole else {
            return request.hosts.compactMap(installation).filter {
                !$0.files.isEmpty || records.inventories[$0.facts.name] != nil
                    || $0.facts.state[Self.proofKey] != nil || membership(of: $0) != nil
            }
        }
        let names = topology.hosts.map(\.name) + inventory.hosts(removedFrom: topology).map(\.name)
        for name in names where ownCopy(on: name) == nil {
            if observed.hosts[name] == nil {
                plan.warnings.append(
                    "\(name) is unreachable and not in the file, so its services and files stay")
            } else if records.inventories[name] != nil
                || observed.services(on: [name]).contains(where: observed.isStarted)
            {
                plan.warnings.append(
                    "\(name) has no record of \(topology.name), and is left as it is")
            }
        }
        return names.filter { ownCopy(on: $0) != nil }.compactMap(installation)
    }

    private func refusals(_ hosts: [Installation]) -> [String] {
        var refusals = inventory.foreignHosts(in: topology, copies: records.inventories).map {
            "\($0.host ?? ""): \($0.text)"
        }
        for host in hosts {
            let reason =
                (isWhole ? nil : membership(of: host) ?? doubt(about: host)) ?? barrier(on: host)
            if let reason { refusals.append("\(host.facts.name): \(reason)") }
        }
        // A file with the wrong destination would skip the final backup, or delete the secrets of a backup that stays.
        if isWhole, request.deletesData || request.deletesBackups, let actual = inventory.backup,
            BackupLocation(actual).path != destination.map({ BackupLocation($0).path })
        {
            refusals.append(
                "the cluster's backup is in \(actual), which the file does not name; use the current "
                    + "file, or set `backup` in this one")
        } else if request.deletesBackups, topology.backup == nil {
            refusals.append("the file names no backup to delete")
        }
        return refusals
    }

    /// Returns why the host is still a member of the cluster, under this or another host name, or nil if it is not.
    private func membership(of host: Installation) -> String? {
        let remedy =
            "; first remove it from the file, and run \(topology.commands.line("apply")) --remove hosts"
        if let member = inventory.hosts.first(where: {
            observed.hosts[$0.name]?.system.instance == host.facts.system.instance
        }) {
            return "it is a member of \(topology.name), as \(member.name)" + remedy
        }
        let member = host.daemons.first { daemon in
            inventory.member(daemon) != nil || observed.cluster?.isConnected(daemon) == true
                || daemon.role == .node && observed.cluster?.node(daemon.name) != nil
                || daemon.role == .controller && observed.cluster?.controller(daemon.name) != nil
        }
        return member.map { "\($0.name) is a member of \(topology.name)" + remedy }
    }

    /// Returns why the host cannot be shown to be a former member of this cluster, or nil if it can.
    private func doubt(about host: Installation) -> String? {
        guard let clusterID else {
            return
                "no host in the file has the ID of \(topology.name); to destroy what is left of a "
                + "cluster, list this host in the file and omit --host"
        }
        if let copy = records.inventories[host.facts.name] {
            return copy.isOfSameCluster(as: inventory) && copy.clusterID == clusterID
                ? nil
                : "it belongs to the cluster \(copy.name), with the ID \(copy.clusterID ?? "-")"
        }
        let controllers =
            inventory.controllerAddresses + topology.controllerAddresses.map(\.description)
        let isProven =
            host.facts.state[Self.proofKey] == clusterID
            || host.directories.contains { facts($0).clusterID == clusterID }
            || !host.controllers.isDisjoint(with: controllers)
        return isProven ? nil : "nothing on it shows that it was a member of \(topology.name)"
    }

    private func barrier(on host: Installation) -> String? {
        for directory in host.directories {
            let found = facts(directory)
            // Until a new cluster's ID is stored, its directories hold only what it has written.
            if let owner = found.clusterID, let clusterID, owner != clusterID {
                return "\(directory.path) holds data of another cluster, with the ID \(owner)"
            }
            if request.deletesData, found.hasData, let barrier = found.barrier {
                return "the data in \(directory.path) cannot be deleted, because \(barrier) is a "
                    + "symbolic link or another mount; destroy without --delete-data, delete that "
                    + "part yourself, and repeat the command"
            }
        }
        return nil
    }

    // MARK: Steps

    private mutating func addSteps(_ hosts: [Installation]) {
        let services = hosts.flatMap(\.services)
        let data = hosts.flatMap(\.directories).filter { facts($0).hasData }
        if !isWhole, request.deletesData {
            plan.add(hosts.map { .init(host: $0.facts.name, key: Self.proofKey, value: clusterID) })
        }
        plan.add(.disable, services.filter { $0.startsAtBoot(on: observed.facts($0)) })
        let backup = finalBackup(hasData: !data.isEmpty)
        plan.addShutdown(of: services.filter(observed.isStarted), backup: backup)
        if request.deletesBackups, let destination, let clusterID {
            plan.steps.append(
                .deleteBackup(
                    destination: destination, clusterID: clusterID,
                    hosts: hosts.map(\.facts.name)))
        }
        if request.deletesData, !data.isEmpty { plan.steps.append(.deleteData(data)) }
        let files = hosts.map {
            LifecycleStep.Files(host: $0.facts.name, paths: $0.files.filter(isRemoved))
        }.filter { !$0.paths.isEmpty }
        if !files.isEmpty { plan.steps.append(.removeFiles(files)) }
        plan.add(hosts.flatMap(obsoleteState))
        describeKept(hosts, data)
    }

    private var keepsBackup: Bool {
        isWhole && !request.deletesBackups && !topology.backupCommands.isEmpty
    }

    /// Returns the step that updates the backup before the shutdown, or nil if no backup is kept, too few controllers
    /// run, or a restore is unfinished (it has served no client, so there is nothing new). If the data is to be
    /// deleted, the backup becomes the only copy, so the step must succeed, and a cluster that is down gets a warning.
    private mutating func finalBackup(hasData: Bool) -> LifecycleStep? {
        guard keepsBackup, inventory.restore?.isComplete != false else { return nil }
        if observed.runsControllers { return .backUp(isRequired: request.deletesData) }
        if request.deletesData, hasData {
            plan.warnings.append("the cluster is down, so its backup cannot be brought up to date")
        }
        return nil
    }

    /// Returns whether `destroy` removes the deployed file at `path`. Settings and credentials stay unless the data is
    /// deleted, and the secrets that a restore needs stay while the backup is kept.
    private func isRemoved(_ path: String) -> Bool {
        guard request.deletesData else {
            return !path.hasSuffix(".ini") && !path.hasPrefix(HostPaths.credentials)
        }
        return !keepsBackup || path != ApplyPlanner.rootSecretPath && !path.hasSuffix("backup.key")
    }

    /// Returns the keys to remove from the host's stored state. The keys that prove which cluster owns the host are
    /// removed last, and only if the data is deleted.
    private func obsoleteState(of host: Installation) -> [LifecycleStep.StoredValue] {
        let proofs = isWhole ? [Inventory.stateKey] : [Inventory.stateKey, Self.proofKey]
        let keys = host.facts.state.keys.sorted().filter {
            request.deletesData
                ? !proofs.contains($0) && $0 != PackageBuild.stateKey
                : $0.hasPrefix(StopRecord.keyPrefix)
        }
        return (keys + (request.deletesData ? proofs : [])).map {
            .init(host: host.facts.name, key: $0, value: nil)
        }
    }

    private mutating func describeKept(_ hosts: [Installation], _ data: [DataDirectory]) {
        for host in hosts {
            let name = host.facts.name
            let paths = request.deletesData ? [] : data.filter { $0.host == name }.map(\.path)
            if !paths.isEmpty {
                plan.kept.append("\(name): the data in " + paths.joined(separator: ", "))
            }
            let secrets = host.facts.files.keys.sorted().filter {
                $0.hasPrefix(HostPaths.credentials) && !(host.files.contains($0) && isRemoved($0))
            }
            if request.deletesData, !secrets.isEmpty {
                plan.kept.append("\(name): the secrets " + secrets.joined(separator: ", "))
            }
            for mount in host.facts.missingMounts
            where host.directories.contains(where: { ($0.path + "/").hasPrefix(mount + "/") }) {
                plan.kept.append("\(name): any data on \(mount), which is not mounted")
            }
        }
        if !request.deletesData {
            plan.kept.append(
                "the settings in /etc/rangekeeper and the secrets in \(HostPaths.credentials)")
        }
        if keepsBackup {
            plan.kept.append("the backup" + (destination.map { " in \($0)" } ?? ""))
        }
        if isWhole, let restore = inventory.restore {
            plan.kept.append("the backup from which it was restored, in \(restore.source)")
        }
        if isWhole, topology.daemons(.controller).contains(where: \.daemon.usesEtcd) {
            plan.kept.append("the metadata in etcd")
        }
        plan.kept.append("the packages, and their files in \(HostPaths.deployment)")
    }
}
