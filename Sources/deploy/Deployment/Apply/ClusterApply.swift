import AdminAPI
import DeployCore
import KVBase

/// One run of `kvctl cluster apply`: it observes the hosts and the cluster, plans the changes, and carries them out.
public struct ClusterApply {
    /// The inputs that are read on the operator's machine: the topology, options, packages and secrets.
    public struct Request: Sendable {
        public let topology: Topology
        let options: ApplyOptions
        let packages: PackageSet
        let secrets: OperatorSecrets
        let reader: any BackupReader
        let restore: RestoreInputs?

        /// `restore` must be given together with `options.restore`.
        public init(
            _ topology: Topology, _ options: ApplyOptions, reader: any BackupReader,
            restore: RestoreInputs?
        ) throws(DeployError) {
            (self.topology, self.options, self.reader) = (topology, options, reader)
            packages = try PackageSet(topology.packages)
            secrets = try OperatorSecrets(topology)
            var inputs = restore
            inputs?.credentials =
                restore?.credentials ?? secrets.content(of: topology.backup?.credentials)
            inputs?.key = restore?.key ?? secrets.content(of: topology.backup?.key)
            self.restore = inputs
        }
    }

    public let plan: ApplyPlan
    private let request: Request
    private let fleet: Fleet
    private let survey: ApplySurvey

    public init(_ request: Request, _ fleet: Fleet) throws(DeployError) {
        (self.request, self.fleet) = (request, fleet)
        survey = try ApplySurvey(
            request.topology, fleet, request.packages.build, request.secrets,
            restore: request.options.restore)
        plan = ApplyPlanner.plan(survey.topology, survey.observed, request.options)
    }

    /// The cluster's configuration as it was observed before planning.
    public var cluster: ClusterConfiguration? { survey.observed.cluster }

    /// Checks what the planner cannot: that the packages exist, that the remaining nodes can take the replicas of
    /// leaving nodes, and that a restore is possible. Throws if not. Returns the result of the host checks, or nil if
    /// the plan puts nothing new on a host.
    public func check() throws(DeployError) -> CheckReport? {
        for step in plan.steps {
            guard case .host(let name, .install(let names, _)) = step.action else { continue }
            try request.packages.require(
                names, on: survey.observed.hosts[name]?.system ?? SystemFacts())
        }
        if let nodes = plan.checkableDecommission {
            try Membership(survey.calls, fleet.progress).checkDecommission(nodes)
        }
        let backups = BackupActions(survey, plan, fleet, request)
        if plan.restores { try backups.source().checkEarly() }
        guard plan.needsHostChecks else { return nil }
        return Preflight.run(survey.topology, fleet, facts: survey.observed.hosts) { _ in
            // A failing destination does not stand in the way of changes that have nothing to do with it.
            plan.probesBackup ? backups.observeDestination() : nil
        }
    }

    /// Runs the plan's steps. `adminPassword` is required if the plan creates a user. Returns false if a restore has
    /// left out part of the backup, and true otherwise.
    public func run(adminPassword: Bytes?) throws(DeployError) -> Bool {
        let onHosts = HostActions(
            topology: survey.topology, request: request, progress: fleet.progress)
        var onCluster = ClusterActions(
            survey, fleet, request, BackupActions(survey, plan, fleet, request),
            adminPassword: adminPassword)
        for batch in plan.batches {
            if case .cluster(let action) = batch[0].action {
                try Self.show(batch[0], fleet.progress) { () throws(DeployError) in
                    try onCluster.run(action)
                }
                continue
            }
            try fleet.all(Set(batch.compactMap(\.localHost)).sorted()) {
                (session) throws(DeployError) in
                for step in batch {
                    guard case .host(session.name, let action) = step.action else { continue }
                    try Self.show(step, onHosts.progress) { () throws(DeployError) in
                        try onHosts.run(action, on: session)
                    }
                }
            }
        }
        return onCluster.backups.isRestoreComplete
    }

    /// Returns the cluster's status. If the plan had steps and reached all hosts, it first waits up to 30 s for health.
    public func settle() throws(DeployError) -> ClusterFacts {
        var facts: ClusterFacts?
        try? fleet.progress.activity("cluster", "wait until it is healthy") {
            () throws(DeployError) in
            let isChanged = !plan.steps.isEmpty && plan.unreachable.isEmpty
            try fleet.progress.wait(atMost: .seconds(isChanged ? 30 : 0)) {
                () throws(DeployError) in
                let now = try survey.calls.facts()
                facts = now
                return now.verdict == "healthy" && now.isWhole
                    ? nil : now.findings.first ?? now.verdict
            }
        }
        if let facts { return facts }
        return try survey.calls.facts()
    }

    /// Returns the fingerprint of the cluster's signing CA, or nil if there is none. It is read over SSH, so `kvctl
    /// user login` can trust it.
    public func fingerprint() throws(DeployError) -> String? {
        try survey.calls.call("security status")["authorities"].elements
            .first { $0["phase"] == "signing" }?["fingerprint"].string
    }

    private static func show(
        _ step: ApplyStep, _ progress: HostProgress, _ body: () throws(DeployError) -> Void
    ) throws(DeployError) {
        guard let description = step.description else { return try body() }
        let host = description.host ?? "cluster"
        switch step.action {
        // It reports its own steps.
        case .cluster(.rollingRestart): try body()
        case .host(_, .validate), .host(_, .makeDirectory), .host(_, .enable),
            .cluster(.issueToken):
            try progress.activity(host, description.text, body)
        default: try progress.step(host, description.text, body)
        }
    }
}
