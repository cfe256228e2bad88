// What an upgrade or a rollback does before its rollout: checks, package files and the rollback point.

import DeployCore

public struct PackageChange: Sendable {
    /// This key in a host's stored state marks that a rollback, and not an operator, has set `upgrade.hold`.
    private static let holdKey = "hold"

    public let goal: RolloutRequest.Goal
    public var build: PackageBuild { packages.build }
    private let packages: PackageSet
    private let hosts: [String: HostFacts]
    private var rollbackPoint: RollbackPoint?

    public init(
        upgradeTo source: Topology.PackageSource, hosts: [String: HostFacts],
        commands: ClusterCommands
    )
        throws(DeployError)
    {
        self.hosts = hosts
        packages = try PackageSet(source)
        goal = .upgrade(packages.build)
        rollbackPoint = try VersionChange.checkUpgrade(
            to: packages.build, hosts: hosts, commands: commands)
    }

    /// Prepares a rollback to `source` or, without one, to the build before the latest upgrade.
    public init(
        rollbackTo source: Topology.PackageSource?, hosts: [String: HostFacts], calls: ClusterCalls,
        allowsDowntime: Bool, commands: ClusterCommands
    ) throws(DeployError) {
        self.hosts = hosts
        if let source {
            packages = try PackageSet(source)
        } else if let point = RollbackPoint.latest(on: hosts) {
            packages = PackageSet(kept: point.build)
        } else if hosts.isEmpty {
            throw DeployError(
                .refused, "no host is reachable, so the previous packages are unknown")
        } else {
            throw DeployError(
                .refused,
                "kvctl cluster upgrade has not run on the reachable hosts; name the previous packages with --packages DIR or --to VERSION"
            )
        }
        goal = .rollback(packages.build)
        try VersionChange.checkRollback(
            to: packages.build, hosts: hosts, format: try? calls.format(),
            allowsDowntime: allowsDowntime, commands: commands)
    }

    /// Stages the packages for a rollout. Then records the rollback point or, for a rollback, holds back finalization.
    public func prepare(
        _ plan: RolloutPlan, _ topology: Topology, _ fleet: Fleet, _ calls: ClusterCalls
    ) throws(DeployError) {
        try stage(
            on: plan.installs, for: plan.stages.flatMap { $0.batches.joined() }, isOffline: false,
            topology, fleet)
        if plan.request.isRollback, !plan.stages.isEmpty {
            try preventFinalization(plan.request, fleet, calls)
        }
        if let rollbackPoint, !plan.installs.isEmpty { try keep(rollbackPoint, topology, fleet) }
    }

    /// Prepares the hosts `installs` before any daemon stops, so that nothing fails halfway: copies the packages,
    /// fetches dependencies and validates the settings of `daemons`. Only with `isOffline` may their stores be old.
    public func stage(
        on installs: [String], for daemons: [RolloutTarget], isOffline: Bool, _ topology: Topology,
        _ fleet: Fleet
    )
        throws(DeployError)
    {
        do throws(DeployError) {
            try fleet.all(installs) { (session) throws(DeployError) in
                let names = topology.packageNames(on: hosts[session.name])
                try fleet.progress.step(session.name, "preparing \(packages.version)") {
                    () throws(DeployError) in
                    try packages.stage(names, on: session, progress: fleet.progress)
                    try PackageStore(session).fetchDependencies(names, of: packages.build)
                }
            }
        } catch {
            guard error.kind == .failed else { throw error }
            throw DeployError(
                .refused, host: error.host,
                error.message
                    + "\nnothing was installed; --packages DIR selects other package files")
        }
        try fleet.all(installs) { (session) throws(DeployError) in
            for target in daemons where target.host == session.name {
                let build = hosts[session.name].map(packages.build.variant) ?? packages.build
                try session.checkSettings(of: target.daemon, against: build, isOffline: isOffline)
            }
        }
    }

    /// Lets the cluster finalize its format version again, by resetting `upgrade.hold` if a rollback has set it. Call
    /// it once all daemons run the requested version.
    public static func releaseHold(
        _ hosts: [String: HostFacts], _ fleet: Fleet, _ calls: ClusterCalls
    ) throws(DeployError) {
        let marked = hosts.filter { $1.state[holdKey] != nil }.keys.sorted()
        guard !marked.isEmpty else { return }
        try calls.call("config set", ["upgrade.hold", "default"])
        try fleet.all(marked) { (session) throws(DeployError) in try session.setState(holdKey, nil)
        }
    }

    /// Stops the cluster from finalizing a newer format version during a rollback, and checks again that the rollback
    /// is allowed. If it were finalized after an interrupted rollback, the older programs could not start.
    private func preventFinalization(
        _ request: RolloutRequest, _ fleet: Fleet, _ calls: ClusterCalls
    ) throws(DeployError) {
        var format = try? calls.format()
        if format?.mayAdvance == true {
            try fleet.all(hosts.keys.sorted()) { (session) throws(DeployError) in
                try session.setState(Self.holdKey, "rollback")
            }
            try calls.call("upgrade hold")
            format = try calls.format()
        }
        try VersionChange.checkRollback(
            to: packages.build, hosts: hosts, format: format, allowsDowntime: request.allowsDowntime
        )
    }

    /// Stores the rollback point on each host, and deletes the kept package files of all builds except the rollback
    /// point and the target. Downloads missing files of the rollback point from apt, and warns where that fails, as it
    /// may on hosts that were installed by hand.
    private func keep(_ point: RollbackPoint, _ topology: Topology, _ fleet: Fleet)
        throws(DeployError)
    {
        let isKept = try fleet.all(hosts.filter(\.value.hasPackages).keys.sorted()) {
            (session) throws(DeployError) in
            let store = PackageStore(session)
            let own = hosts[session.name].map(point.variant) ?? point
            try session.setState(RollbackPoint.stateKey, own.stored)
            try store.removeAll(except: [point.build, packages.build])
            return
                (try? store.downloadMissing(
                    topology.packageNames(on: hosts[session.name]), of: point.build)) != nil
        }
        let lacking = isKept.filter { !$0.value }.keys.sorted()
        guard !lacking.isEmpty else { return }
        fleet.progress.record(
            "the packages of \(point.build.version) are not available on \(lacking.joined(separator: ", ")); "
                + "a rollback will need --packages DIR")
    }
}
