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
        // Those that were stopped may span failure domains and share groups.
        let parts = running.allSatisfy(survey.isRunning) ? [running] : running.map { [$0] }
        return mark(stopped) + restart(stopped) + parts.flatMap { drain($0) + restart($0) }
    }

    func recovery(of target: RolloutTarget) -> [RolloutStep] {
        var steps = [RolloutStep.awaitRecovery(target)]
        guard isManaged(target) else { return steps }
        if target.role == .node { steps.append(.perform(.endMaintenance(target))) }
        return steps + [set(target.daemon.recoveryMarker, of: target, to: nil)]
    }

    private func drain(_ targets: [RolloutTarget]) -> [RolloutStep] {
        guard !targets.isEmpty else { return [] }
        var steps = [.awaitTolerance(targets)] + mark(targets)
        guard targets[0].role == .node else { return steps }
        steps += targets.filter(isManaged).map { .perform(.beginMaintenance($0)) }
        steps += targets.map { .awaitLeadersMoved($0) }
        // Moving leaders takes time, in which another node may have failed.
        return steps + [.awaitTolerance(targets)]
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
