import AdminAPI
import DeployCore
import KVBase

/// Carries out a `LifecyclePlan`. The caller holds the fleet's lock.
public struct LifecycleExecutor {
    /// Deletes the objects of the cluster with the given ID from the backup's bucket.
    public typealias BucketDeletion = (_ clusterID: String) throws(DeployError) -> Void

    /// How long a failing backup is retried.
    private static let backupPatience = Nanoseconds.seconds(30)

    /// Messages about failures that did not end the run, such as a failed optional backup.
    public private(set) var warnings: [String] = []
    /// One line per data directory, listing the entries that `destroy` left there because they are not the service's.
    public private(set) var kept: [String] = []

    private let topology: Topology
    private let hosts: [String: HostFacts]
    private let fleet: Fleet
    private let calls: ClusterCalls
    private let request: RolloutRequest
    private let deleteFromBucket: BucketDeletion?
    private var previousRepair: String?

    /// `request` supplies the time limits, whether downtime is allowed, and the build to install.
    public init(
        _ survey: LifecycleSurvey, _ request: RolloutRequest, deleteFromBucket: BucketDeletion?
    ) {
        (topology, fleet, calls) = (survey.topology, survey.fleet, survey.calls)
        (self.request, self.deleteFromBucket) = (request, deleteFromBucket)
        hosts = survey.hosts
        previousRepair = RepairPause.previousValue(on: survey.hosts)
    }

    public mutating func run(_ plan: LifecyclePlan) throws(DeployError) {
        // One daemon that fails to start must not keep the rest of the cluster down.
        var failedStart: DeployError?
        for step in plan.steps {
            switch step {
            case .units(.start, _):
                do throws(DeployError) { try run(step) } catch {
                    failedStart = failedStart ?? error
                }
            case .pauseRepair:
                do throws(DeployError) { try run(step) } catch { throw failedStart ?? error }
            default:
                if let failedStart { throw failedStart }
                try run(step)
            }
        }
        if let failedStart { throw failedStart }
    }

    private mutating func run(_ step: LifecycleStep) throws(DeployError) {
        let (progress, title) = (fleet.progress, step.descriptions.first?.text ?? "")
        switch step {
        case .store(let values): try store(values)
        case .units(let change, let services):
            try onHosts(of: step) { (session) throws(DeployError) in
                try session.systemctl(
                    UnitAction(change),
                    services.filter { $0.host == session.name }.flatMap(\.service.units))
            }
        case .install, .drain, .awaitCatchUp, .endMaintenance:
            let plan = RolloutPlan(steps: step.rolloutSteps, request, topology)
            if let stop = RolloutExecutor(topology, fleet, calls).run(plan, hosts: hosts) {
                throw stop.error
            }
        case .declareOpen(let daemons):
            try write(daemons.map { ($0.host, $0.daemon.openingDropIn) }, for: step)
        case .allowOfflineUpgrade(let daemons):
            try write(daemons.map { ($0.host, $0.daemon.offlineUpgradeDropIn) }, for: step)
        case .backUp(let isRequired): try backUp(title, isRequired: isRequired)
        case .pauseRepair(let hosts):
            previousRepair = try progress.step("cluster", title) { () throws(DeployError) in
                try pauseRepair(recordOn: hosts)
            }
        case .resumeRepair: try progress.step("cluster", title, resumeRepair)
        case .awaitConnection(let daemons):
            try wait(title) { cluster in
                let absent = daemons.filter { !cluster.isConnected($0.daemon) }.map(\.name)
                return absent.isEmpty ? nil : "not connected: " + absent.joined(separator: ", ")
            }
        case .awaitHealth:
            try wait(title) {
                $0.verdict == "healthy" && $0.isWhole ? nil : $0.findings.first ?? $0.verdict
            }
        case .deleteBackup(let destination, let clusterID, let hosts):
            try progress.step("cluster", title) { () throws(DeployError) in
                if let deleteFromBucket { return try deleteFromBucket(clusterID) }
                // The first host empties a shared directory. The others have something left only if it is not shared.
                for host in hosts {
                    try fleet.session(host).deleteBackup(in: destination, of: clusterID)
                }
            }
        case .deleteData(let directories):
            kept += try onHosts(of: step) { (session) throws(DeployError) in
                var lines: [String] = []
                for directory in directories where directory.host == session.name {
                    let others = try session.deleteData(in: directory).joined(separator: ", ")
                    if !others.isEmpty {
                        lines.append("\(session.name): \(others) in \(directory.path)")
                    }
                }
                return lines
            }.flatMap { $0 }
        case .removeFiles(let lists):
            try onHosts(of: step, title: "remove the generated files") {
                (session) throws(DeployError) in
                try session.removeDeployed(
                    lists.filter { $0.host == session.name }.flatMap(\.paths))
            }
        }
    }

    private func write(_ dropIns: [(host: String, file: DesiredFile)], for step: LifecycleStep)
        throws(DeployError)
    {
        try onHosts(of: step) { (session) throws(DeployError) in
            for (host, file) in dropIns where host == session.name {
                try session.writeFile(file.path, Bytes(file.content.utf8))
            }
            try session.reloadSystemd()
        }
    }

    /// Runs `body` in parallel on each host that `step.descriptions` names, showing its progress, and returns the
    /// results in the order of the hosts.
    @discardableResult
    private func onHosts<Value: Sendable>(
        of step: LifecycleStep, title: String? = nil,
        _ body: @escaping @Sendable (HostSession) throws(DeployError) -> Value
    ) throws(DeployError) -> [Value] {
        let (lines, progress) = (step.descriptions, fleet.progress)
        let names = lines.compactMap(\.host)
        let results = try fleet.all(names) { (session) throws(DeployError) -> Value in
            let text = title ?? lines.first { $0.host == session.name }?.text ?? ""
            return try progress.step(session.name, text) { () throws(DeployError) in
                try body(session)
            }
        }
        return names.compactMap { results[$0] }
    }

    private func store(_ values: [LifecycleStep.StoredValue]) throws(DeployError) {
        try fleet.all(Set(values.map(\.host)).sorted()) { (session) throws(DeployError) in
            for value in values where value.host == session.name {
                try session.setState(value.key, value.value)
            }
        }
    }

    private func wait(_ title: String, _ obstacle: (ClusterFacts) -> String?) throws(DeployError) {
        try fleet.progress.step("cluster", title) { () throws(DeployError) in
            try fleet.progress.wait(atMost: request.timeout) { () throws(DeployError) in
                obstacle(try calls.facts())
            }
        }
    }

    private mutating func backUp(_ title: String, isRequired: Bool) throws(DeployError) {
        do throws(DeployError) {
            try fleet.progress.step("cluster", title) { () throws(DeployError) in
                for command in topology.backupCommands {
                    try fleet.progress.wait(atMost: Self.backupPatience) { () throws(DeployError) in
                        let reply = try calls.reply(command, timeout: request.timeout)
                        return reply.status == 0 ? nil : reply.message
                    }
                }
            }
        } catch {
            let text = "the backup is not up to date: \(error.message)"
            guard isRequired else { return warnings.append(text) }
            throw DeployError(
                error.kind,
                text
                    + "\nnothing was deleted; to delete the data anyway, first run \(topology.commands.line("stop"))"
            )
        }
    }

    /// Turns the `repair` setting off, after storing on `hosts` the value that it had before the pause. Returns that
    /// value.
    private func pauseRepair(recordOn hosts: [String]) throws(DeployError) -> String {
        let current = try repairMode()
        let previous = previousRepair ?? current
        try fleet.all(hosts) { (session) throws(DeployError) in
            try session.setState(RepairPause.stateKey, previous)
        }
        if current != "off" { try setRepair("off") }
        return previous
    }

    /// Restores the `repair` setting to its value before the pause, unless an operator has changed it from `off`
    /// meanwhile.
    private func resumeRepair() throws(DeployError) {
        if let previousRepair, previousRepair != "off", try repairMode() == "off" {
            try setRepair(previousRepair)
        }
    }

    /// Waits for an active controller, and returns the value of the `repair` setting, or `default` if it is not set.
    private func repairMode() throws(DeployError) -> String {
        var mode = "default"
        try fleet.progress.wait(atMost: request.timeout) { () throws(DeployError) in
            let setting = try calls.call("config list")["settings"].elements.first {
                $0["name"].text == RepairPause.setting && $0["isDefault"] == false
            }
            mode = setting?["value"].text ?? mode
            return nil
        }
        return mode
    }

    private func setRepair(_ mode: String) throws(DeployError) {
        try Membership(calls, fleet.progress).call("config set", [RepairPause.setting, mode])
    }
}

extension UnitAction {
    fileprivate init(_ change: LifecycleStep.UnitChange) {
        self =
            switch change {
            case .enable: .enable
            case .disable: .disable
            case .start: .start
            case .stop: .stop
            }
    }
}
