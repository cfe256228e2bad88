// What an upgrade or a rollback does before its rollout: checks, package files and the rollback point.

import DeployCore

public struct PackageChange: Sendable {
    public let goal: RolloutRequest.Goal
    private let packages: PackageSet
    private let hosts: [String: HostFacts]
    private var rollbackPoint: RollbackPoint?

    public init(upgradeTo source: Topology.PackageSource, hosts: [String: HostFacts])
        throws(DeployError)
    {
        self.hosts = hosts
        packages = try PackageSet(source)
        goal = .upgrade(packages.build)
        rollbackPoint = try VersionChange.checkUpgrade(to: packages.build, hosts: hosts)
    }

    /// Without `source`, to the build before the latest upgrade.
    public init(
        rollbackTo source: Topology.PackageSource?, hosts: [String: HostFacts], calls: ClusterCalls,
        allowsDowntime: Bool
    ) throws(DeployError) {
        self.hosts = hosts
        if let source {
            packages = try PackageSet(source)
        } else if let point = RollbackPoint.latest(on: hosts) {
            packages = PackageSet(kept: point.build)
        } else {
            throw DeployError(
                .refused,
                "kvctl cluster upgrade has not run on these hosts; name the previous packages with --packages DIR or --to VERSION"
            )
        }
        goal = .rollback(packages.build)
        try VersionChange.checkRollback(
            to: packages.build, hosts: hosts, format: try? calls.format(),
            allowsDowntime: allowsDowntime)
    }

    /// Gets the packages onto all hosts, so that a missing file or dependency stops nothing halfway.
    public func prepare(
        _ plan: RolloutPlan, _ topology: Topology, _ fleet: Fleet, _ calls: ClusterCalls
    ) throws(DeployError) {
        do throws(DeployError) {
            try fleet.all(plan.installs) { (session) throws(DeployError) in
                let names = topology.packageNames(on: hosts[session.name])
                try fleet.progress.step(session.name, "preparing \(packages.version)") {
                    () throws(DeployError) in
                    try packages.stage(names, on: session, progress: fleet.progress)
                    try PackageStore(session).fetchDependencies(names, of: packages.build)
                }
            }
        } catch {
            throw DeployError(
                error.kind == .failed ? .refused : error.kind, host: error.host,
                error.message
                    + "\nnothing was installed; --packages DIR selects other package files")
        }
        if plan.request.isRollback {
            // A rollback installs on all hosts at once, so no daemon could start with settings that are too new.
            try fleet.all(plan.installs) { (session) throws(DeployError) in
                for daemon in topology.host(named: session.name)?.daemons ?? [] {
                    try session.checkSettings(of: daemon, against: packages.build)
                }
            }
            try preventFinalization(plan.request, fleet, calls)
        }
        if let rollbackPoint, !plan.installs.isEmpty { try keep(rollbackPoint, topology, fleet) }
    }

    /// Checks again, because the confirmation and the uploads may have taken long.
    private func preventFinalization(
        _ request: RolloutRequest, _ fleet: Fleet, _ calls: ClusterCalls
    ) throws(DeployError) {
        var format = try? calls.format()
        if format?.needsHoldForRollback == true {
            try calls.call("upgrade hold")
            fleet.progress.note(
                "finalization was imminent and is on hold; after the next upgrade, run kvctl upgrade hold --end"
            )
            format = try calls.format()
        }
        try VersionChange.checkRollback(
            to: packages.build, hosts: hosts, format: format, allowsDowntime: request.allowsDowntime
        )
    }

    /// Hosts that were installed by hand have no package files, unless apt still offers them.
    private func keep(_ point: RollbackPoint, _ topology: Topology, _ fleet: Fleet)
        throws(DeployError)
    {
        let isKept = try fleet.all(hosts.keys.sorted()) { (session) throws(DeployError) in
            let store = PackageStore(session)
            try session.setState(RollbackPoint.stateKey, point.stored)
            try store.removeAll(except: [point.build, packages.build])
            return
                (try? store.downloadMissing(
                    topology.packageNames(on: hosts[session.name]), of: point.build)) != nil
        }
        let lacking = isKept.filter { !$0.value }.keys.sorted()
        guard !lacking.isEmpty else { return }
        fleet.progress.note(
            "the packages of \(point.build.version) are not available on \(lacking.joined(separator: ", ")); "
                + "a rollback will need --packages DIR")
    }
}
