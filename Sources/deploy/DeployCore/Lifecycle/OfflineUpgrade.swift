import KVBase

/// Plans `kvctl cluster upgrade --offline`: a stop of the whole cluster, the installation, and a start during which
/// nodes and controllers may raise the format version of their stores.
///
/// The hosts store a marker from the first step to the last. While it exists, a new plan repeats every step but the
/// finished installations. That is safe, because raising a store is idempotent.
public enum OfflineUpgrade {
    static let stateKey = "offline-upgrade"

    /// Returns the steps that install `build`, or none if the cluster already runs it. `format` is nil if no controller
    /// is active, and `requiresAuthentication` if the cluster cannot tell. Every host must be reachable. Throws
    /// `refused` if `build` cannot raise stores, or if the daemons would refuse each other afterwards.
    public static func plan(
        to build: PackageBuild, _ observed: ObservedCluster, format: FormatFacts?,
        requiresAuthentication: Bool? = nil
    )
        throws(DeployError) -> LifecyclePlan
    {
        guard build.formatVersion ?? .lowest > .lowest else {
            throw DeployError(
                .refused,
                "version \(build.version) has no offline upgrade; use the packages of \(Product.version)"
            )
        }
        let (topology, hosts) = (observed.topology, observed.hosts)
        let installs = topology.hosts(lacking: build, among: hosts)
        guard
            !installs.isEmpty || isUnfinished(on: hosts) || format?.isSupported != true
                || hosts.values.contains(where: {
                    $0.units.values.contains(where: \.runsReplacedBinary)
                })
        else { return LifecyclePlan() }

        let isOpen = !(requiresAuthentication ?? topology.isSecure)
        if isOpen, topology.isSecure {
            try topology.requireOpenDaemons(among: hosts, isOffline: true)
        }

        var plan = LifecyclePlan()
        let names = hosts.keys.sorted()
        plan.add(
            names.flatMap { host -> [LifecycleStep.StoredValue] in
                [
                    .init(host: host, key: stateKey, value: build.id),
                    .init(host: host, key: RollbackPoint.stateKey, value: nil),
                ]
            })
        plan.steps += try StopPlanner.plan(.init(), observed).steps
        // The hosts' kvctl takes the backup, and must know the current names of its commands.
        if VersionChange.installed(hosts).contains(where: { $0.formatVersion == nil }),
            let index = plan.steps.firstIndex(of: .backUp(isRequired: false))
        {
            plan.steps.remove(at: index)
            plan.warnings.append(
                "the backup is not brought up to date; do that first with the installed kvctl")
        }
        plan.add(startRecords(observed.afterStop(plan)))
        if !installs.isEmpty {
            plan.steps.append(.install(version: build.version, hosts: installs))
        }

        let closed = topology.closedDaemons(among: hosts)
        if isOpen, !closed.isEmpty { plan.steps.append(.declareOpen(closed)) }
        let switches = topology.rolloutTargets.filter { $0.role != .router }
        plan.steps.append(.allowOfflineUpgrade(switches))
        let stopped = observed.afterStop(plan)
        plan.steps += try StartPlanner.plan(hosts: [], stopped).steps
        plan.warnings += stopped.services().filter { $0.daemon != nil && stopped.record($0) == nil }
            .map {
                "\($0.name) is not enabled and stays stopped; a node or controller will need upgrade.offline to start"
            }
        let files = Dictionary(grouping: switches, by: \.host).sorted { $0.key < $1.key }
        plan.steps.append(
            .removeFiles(
                files.map {
                    .init(host: $0.key, paths: $0.value.map(\.daemon.offlineUpgradeDropIn.path))
                }))
        plan.add(names.map { .init(host: $0, key: stateKey, value: nil) })
        return plan
    }

    static func isUnfinished(on hosts: [String: HostFacts]) -> Bool {
        hosts.values.contains { $0.state[stateKey] != nil }
    }

    /// Returns the records that also start the daemons that were enabled but down. Such a daemon may have refused its
    /// old store, which it cannot raise after this run.
    private static func startRecords(_ stopped: ObservedCluster) -> [LifecycleStep.StoredValue] {
        stopped.services().compactMap { item in
            guard item.daemon != nil, var record = stopped.record(item),
                record.changes.insert(.stopped).inserted
            else { return nil }
            return .init(host: item.host, key: StopRecord.key(item.service), value: record.stored)
        }
    }
}

extension ObservedCluster {
    /// Returns what would be observed after `plan`, which stops and disables all services.
    fileprivate func afterStop(_ plan: LifecyclePlan) -> ObservedCluster {
        var hosts = hosts
        for case .store(let values) in plan.steps {
            for value in values { hosts[value.host]?.state[value.key] = value.value }
        }
        for item in services() {
            for unit in item.service.units {
                hosts[item.host]?.units[unit] = UnitFacts(activeState: "inactive", isEnabled: false)
            }
        }
        return ObservedCluster(topology, hosts: hosts, cluster: nil)
    }
}

extension Topology.Daemon {
    /// The assignment that turns on the setting `upgrade.offline` in the environment of a node or controller.
    public var offlineUpgradeVariable: String {
        "\(role.program.uppercased())_UPGRADE_OFFLINE=true"
    }

    /// The systemd drop-in that turns on the setting `upgrade.offline` of a node or controller.
    public var offlineUpgradeDropIn: DesiredFile {
        DesiredFile(
            "/etc/systemd/system/\(unit).d/offline-upgrade.conf", unit: unit, .other(.restart),
            body: "[Service]\nEnvironment=\(offlineUpgradeVariable)")
    }
}
