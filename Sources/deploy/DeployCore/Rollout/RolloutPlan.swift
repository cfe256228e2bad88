// Expands the stages of a rollout into steps. Planning again after any step yields the remaining work.

public struct RolloutPlan: Sendable {
    public let request: RolloutRequest
    public let stages: [RolloutStage]
    public let installs: [String]
    public let warnings: [String]
    /// Whether the plan continues a run that was interrupted or has stopped.
    public let isResumed: Bool
    public private(set) var steps: [RolloutStep] = []
    let survey: RolloutSurvey
    /// The cluster's health before the rollout, as an unfinished earlier run stored it on a canary host, if any.
    let baseline: Baseline?

    /// Plans a rollout. Hosts missing from `hosts` are unreachable, and are skipped. `cluster` is nil if no controller
    /// is active. Throws `unhealthy` if the cluster cannot tolerate the rollout at present, and `refused` for the other
    /// obstacles of `RolloutSurvey.admit`.
    public init(
        _ request: RolloutRequest, _ topology: Topology, hosts: [String: HostFacts],
        cluster: ClusterFacts?
    ) throws(DeployError) {
        let survey = RolloutSurvey(request, topology, hosts: hosts, cluster: cluster)
        try survey.admit()
        self.request = request
        stages = RolloutStage.stages(survey)
        installs = survey.installs
        warnings = survey.warnings
        isResumed = survey.isResumed || !survey.interrupted.isEmpty || !survey.unverified.isEmpty
        self.survey = survey
        baseline =
            survey.unverified.lazy.compactMap {
                hosts[$0]?.state[request.baselineKey].flatMap(Baseline.init(stored:))
            }.first
        addSteps()
    }

    /// A plan of the given steps alone, for a command that has its own planner.
    public init(steps: [RolloutStep], _ request: RolloutRequest, _ topology: Topology) {
        (self.request, self.steps) = (request, steps)
        (stages, installs, warnings, isResumed, baseline) = ([], [], [], false, nil)
        survey = RolloutSurvey(request, topology, hosts: [:], cluster: nil)
    }

    public static func hasUnfinishedWork(_ topology: Topology, _ hosts: [String: HostFacts]) -> Bool
    {
        let survey = RolloutSurvey(RolloutRequest(.marked), topology, hosts: hosts, cluster: nil)
        return !survey.pending.isEmpty || !survey.interrupted.isEmpty
    }

    private mutating func addSteps() {
        var uninstalled = installs
        func install(_ hosts: [String]) {
            let hosts = hosts.filter(uninstalled.contains)
            guard !hosts.isEmpty else { return }
            uninstalled.removeAll(where: hosts.contains)
            mark(survey.pending.filter { hosts.contains($0.host) })
            steps.append(.perform(.install(hosts: hosts)))
        }
        if let record = survey.selection {
            mark(survey.pending)
            set(RolloutSurvey.selectionKey, on: record.host, to: record.value)
        }
        steps += survey.reboot.opening
        defer {
            steps += survey.reboot.closing
            if let record = survey.selection {
                set(RolloutSurvey.selectionKey, on: record.host, to: nil)
            }
            // This run has also done the rest of an interrupted restart.
            for host in survey.completedSelections {
                set(RolloutSurvey.selectionKey, on: host, to: nil)
            }
        }
        // From here on, a daemon that crashes comes back with the good version.
        if request.isRollback { install(installs) }
        var remaining = stages[...]
        if let stopped = stages.first?.batches.first, !stopped.contains(where: survey.isRunning) {
            install(remaining.removeFirst().hosts)
            steps.append(.restart(stopped))
        }
        for target in survey.interrupted where !survey.pending.contains(target) {
            steps += RestartSequence(survey).recovery(of: target)
        }
        for host in survey.reboot.finished { set(RebootProgress.bootKey, on: host, to: nil) }
        if baseline == nil, remaining.contains(where: \.isCanary) { steps.append(.measureBaseline) }
        for stage in remaining {
            if stage.isCanary { steps += stage.hosts.map { .saveBaseline(host: $0) } }
            install(stage.hosts)
            steps += stage.batches.joined().map { .perform(.checkSettings($0)) }
            steps +=
                request.isReboot
                ? stage.reboots.map { .reboot(hosts: $0) } : stage.batches.map { .restart($0) }
            for host in stage.hosts where stage.isCanary || survey.unverified.contains(host) {
                if stage.isCanary {
                    steps += (survey.topology.host(named: host)?.nodes ?? [])
                        .map { RolloutTarget(host: host, daemon: $0) }
                        .filter { survey.pending.contains($0) || survey.isSuspect($0) }.map {
                            .ensureLeader($0)
                        }
                    steps.append(.watch(host: host))
                }
                set(request.baselineKey, on: host, to: nil)
            }
        }
    }

    private mutating func mark(_ targets: [RolloutTarget]) {
        for target in targets where !survey.isMarked(target) {
            set(target.daemon.restartMarker, on: target.host, to: "rollout")
        }
    }

    private mutating func set(_ key: String, on host: String, to value: String?) {
        steps.append(.perform(.setState(host: host, key: key, value: value)))
    }
}
