/// Builds the steps that restart one batch of daemons. This happens only when the batch is due, because since planning
/// a stopped daemon may have come up, or an operator may have put a node into maintenance.
struct RestartSequence {
    private let survey: RolloutSurvey
    private let cluster: ClusterFacts?

    init(_ survey: RolloutSurvey, cluster: ClusterFacts? = nil) {
        self.survey = survey
        self.cluster = cluster ?? survey.cluster
    }

    func steps(for batch: [RolloutTarget], running: [RolloutTarget]) -> [RolloutStep] {
        let stopped = batch.filter {
            !running.contains($0) && (isManaged($0) || !survey.isRunning($0))
        }
        // Daemons that were stopped at planning time may span failure domains and share groups, so they restart one by
        // one.
        let parts = running.allSatisfy(survey.isRunning) ? [running] : running.map { [$0] }
        return mark(stopped) + restart(stopped) + parts.flatMap { drain($0) + restart($0) }
    }

    /// Returns the steps that drain the `running` daemons of `hosts`, reboot the hosts, and wait until the daemons have
    /// recovered.
    func steps(rebooting hosts: [String], running: [RolloutTarget]) -> [RolloutStep] {
        var steps = drain(running) + [.perform(.reboot(hosts: hosts))]
        steps += hosts.map { .awaitBoot(host: $0) }
        for host in hosts {
            let units =
                running.filter { $0.host == host }.flatMap { ManagedService($0.daemon).units }
                + ManagedService.optionalUnits.filter {
                    survey.hosts[host]?.units[$0]?.isActive == true
                }
            if !units.isEmpty { steps.append(.perform(.start(host: host, units: units))) }
        }
        steps += running.filter(survey.isMarked).map {
            set($0.daemon.restartMarker, of: $0, to: nil)
        }
        steps += DaemonRole.allCases.flatMap { role in running.filter { $0.role == role } }.flatMap(
            recovery)
        return steps
            + hosts.map { .perform(.setState(host: $0, key: RebootProgress.bootKey, value: nil)) }
    }

    /// Returns the steps that prepare the `running` daemons to stop: wait until the cluster can spare them, run the
    /// `marking` steps, put the nodes in `maintenance` into maintenance mode, and wait for their leaders to move away.
    static func drain(
        _ running: [RolloutTarget], maintenance: [RolloutTarget], marking: [RolloutStep]
    )
        -> [RolloutStep]
    {
        let tolerance: [RolloutStep] = running.isEmpty ? [] : [.awaitTolerance(running)]
        let steps = tolerance + marking + maintenance.map { .perform(.beginMaintenance($0)) }
        let nodes = running.filter { $0.role == .node }
        // Moving leaders takes time, in which another node may have failed.
        return nodes.isEmpty ? steps : steps + nodes.map { .awaitLeadersMoved($0) } + tolerance
    }

    func recovery(of target: RolloutTarget) -> [RolloutStep] {
        var steps = [RolloutStep.awaitRecovery(target)]
        guard isManaged(target) else { return steps }
        if target.role == .node { steps.append(.perform(.endMaintenance(target))) }
        return steps + [set(target.daemon.recoveryMarker, of: target, to: nil)]
    }

    private func drain(_ targets: [RolloutTarget]) -> [RolloutStep] {
        Self.drain(
            targets, maintenance: targets.filter { $0.role == .node && isManaged($0) },
            marking: mark(targets))
    }

    private func mark(_ targets: [RolloutTarget]) -> [RolloutStep] {
        targets.filter(isManaged).map { set($0.daemon.recoveryMarker, of: $0, to: "pending") }
    }

    private func restart(_ targets: [RolloutTarget]) -> [RolloutStep] {
        targets.isEmpty ? [] : [.perform(.restart(targets))] + targets.flatMap(recovery)
    }

    private func isManaged(_ target: RolloutTarget) -> Bool {
        !survey.isInOperatorMaintenance(target, in: cluster)
    }

    private func set(_ key: String, of target: RolloutTarget, to value: String?) -> RolloutStep {
        .perform(.setState(host: target.host, key: key, value: value))
    }
}
