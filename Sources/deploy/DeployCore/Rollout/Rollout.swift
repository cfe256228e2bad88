// Walks through a plan: decides from each observation whether to proceed, wait or stop.

import KVBase

/// The result of one `Rollout.Action`.
public struct RolloutObservation: Sendable {
    /// Why the operation failed.
    public var failure: DeployError?
    /// What the active controller reports about the cluster, or nil if no controller is active.
    public var cluster: ClusterFacts?
    /// The units of the probed host's daemons, by unit name.
    public var units: [String: UnitFacts] = [:]
    public var running: [RolloutTarget] = []
    /// The replicas' log positions, by node name and group ID. Nodes that did not respond are absent.
    public var positions: [String: [UInt32: ReplicaPosition]] = [:]
    /// Whether the probed router reports itself as ready, or nil if it did not respond.
    public var isRouterReady: Bool?
    /// The probed host's boot ID, or nil if it cannot be read yet.
    public var bootID: String?
    public var health = HealthSample(routers: [:], findings: nil)

    public init(failure: DeployError? = nil) { self.failure = failure }
}

public struct RolloutStop: Error, Equatable, Sendable {
    public enum Cause: String, Sendable {
        case health, errors, latency, traffic, crash, quorum, recovery, install, settings, start,
            operation, reboot
    }

    public var cause: Cause
    public var error: DeployError

    public init(cause: Cause, error: DeployError) { (self.cause, self.error) = (cause, error) }
}

public struct Rollout {
    public enum Probe: Equatable, Sendable {
        case cluster
        /// Reads the cluster's status, and which of these daemons are running.
        case daemons([RolloutTarget])
        /// Reads the cluster's status, the host's systemd units, and a node's log positions or a router's readiness.
        case recovery(RolloutTarget)
        /// Reads the routers' traffic, the health findings and, if a host is given, its systemd units.
        case health(host: String?)
        /// Connects to the host again if necessary, and reads its boot ID.
        case boot(host: String)
    }

    public enum Action: Equatable, Sendable {
        case perform(RolloutOperation)
        case observe(Probe)
    }

    private static let pollInterval = Nanoseconds.milliseconds(250)
    /// The time between attempts to reach a rebooting host. It exceeds `pollInterval` because each attempt is an SSH
    /// login, which a jump host may count.
    private static let bootPollInterval = Nanoseconds.seconds(2)
    /// How long to wait for a node's leaders to move away. The node then stops anyway, and transfers the rest on
    /// shutdown.
    private static let leadersPatience = Nanoseconds.seconds(60)
    /// With `--allow-downtime`, how long to wait for an obstacle such as an election to clear before restarting anyway.
    private static let downtimePatience = Nanoseconds.seconds(5)

    private let plan: RolloutPlan
    private var steps: ArraySlice<RolloutStep>
    private var baseline: Baseline?
    /// The units that this run has restarted, by host.
    private var restarted: [String: Set<String>] = [:]
    private var current: StepState
    /// The time to wait before `action`.
    public private(set) var delay = Nanoseconds.zero
    /// A progress message: what the current step is waiting for, or what the step that just ended found.
    public private(set) var detail: String?
    public private(set) var completedSteps = 0

    private struct StepState {
        var startedAt: Instant
        var recovery = Recovery()
        var window = HealthWindow()
        /// The health signals that were worse than the baseline in an earlier window of this canary watch.
        var suspected: [RolloutStop.Cause] = []
        /// The canary host's active systemd units, by name, as they were when the host's health watch began. Their
        /// restart counts reveal crashes during the watch.
        var units: [String: UnitFacts]?
    }

    public init(_ plan: RolloutPlan, now: Instant) {
        self.plan = plan
        steps = plan.steps[...]
        baseline = plan.baseline
        current = StepState(startedAt: now)
    }

    /// The current step, or nil once the rollout is complete.
    public var step: RolloutStep? { steps.first }

    public var action: Action? {
        switch step {
        case nil: nil
        case .perform(let operation): .perform(operation)
        case .saveBaseline(let host):
            .perform(.setState(host: host, key: plan.request.baselineKey, value: baseline?.stored))
        case .restart(let batch): .observe(.daemons(batch))
        case .reboot(let hosts):
            .observe(.daemons(plan.survey.topology.rolloutTargets(hosts: hosts, roles: [])))
        case .awaitBoot(let host): .observe(.boot(host: host))
        case .measureBaseline: .observe(.health(host: nil))
        case .watch(let host): .observe(.health(host: host))
        case .awaitTolerance, .awaitLeadersMoved, .ensureLeader: .observe(.cluster)
        case .awaitRecovery(let target): .observe(.recovery(target))
        }
    }

    /// Advances the rollout with the result of `action`.
    public mutating func handle(_ seen: RolloutObservation, now: Instant) throws(RolloutStop) {
        guard let step else { return }
        (delay, detail) = (Self.pollInterval, nil)
        guard try isDone(step, seen, now: now) else { return }
        steps.removeFirst()
        completedSteps += 1
        (delay, current) = (.zero, StepState(startedAt: now))
        if case .restart(let batch) = step {
            let sequence = RestartSequence(plan.survey, cluster: seen.cluster)
            steps.insert(
                contentsOf: sequence.steps(for: batch, running: seen.running), at: steps.startIndex)
        } else if case .reboot(let hosts) = step {
            let sequence = RestartSequence(plan.survey, cluster: seen.cluster)
            steps.insert(
                contentsOf: sequence.steps(rebooting: hosts, running: seen.running),
                at: steps.startIndex)
        } else if case .ensureLeader(let node) = step,
            let group = groupToLead(by: node, seen.cluster)
        {
            steps.insert(.perform(.transferLeader(group: group, to: node)), at: steps.startIndex)
        }
    }

    private mutating func isDone(_ step: RolloutStep, _ seen: RolloutObservation, now: Instant)
        throws(RolloutStop) -> Bool
    {
        let elapsed = now - current.startedAt
        if case .awaitBoot(let host) = step { return try hasRebooted(host, seen, elapsed) }
        if let failure = seen.failure { return try isDone(step, despite: failure, elapsed) }
        switch step {
        case .perform(.restart(let targets)):
            for target in targets { restarted[target.host, default: []].insert(target.daemon.unit) }
            return true
        case .perform(.start(let host, let units)):
            let daemons = plan.survey.topology.host(named: host)?.daemons.map(\.unit) ?? []
            restarted[host, default: []].formUnion(units.filter(daemons.contains))
            return true
        case .perform, .saveBaseline, .restart, .reboot, .awaitBoot, .ensureLeader:
            return true
        case .measureBaseline:
            guard sample(seen) else { return false }
            baseline = Baseline(current.window)
            detail = current.window.summary
            return true
        case .watch(let host):
            return try watch(host, seen)
        case .awaitTolerance(let targets):
            return try isTolerated(targets, seen.cluster, elapsed)
        case .awaitLeadersMoved(let node):
            let leaders = seen.cluster?.groups.count { $0.leader == node.name }
            if leaders != 0 { detail = leaders.map { "\($0) left" } }
            return leaders == 0 || elapsed >= Self.leadersPatience
                || plan.request.allowsDowntime
                    && seen.cluster?.node(node.name)?.isInMaintenance != true
        case .awaitRecovery(let target):
            return try hasRecovered(target, seen, now: now)
        }
    }

    private mutating func isDone(
        _ step: RolloutStep, despite failure: DeployError, _ elapsed: Nanoseconds
    )
        throws(RolloutStop) -> Bool
    {
        detail = failure.message
        switch step {
        case .perform(.transferLeader): return true
        // The node is not in maintenance.
        case .perform(.endMaintenance) where failure.kind == .refused:
            detail = nil
            return true
        case .perform(.beginMaintenance) where plan.request.allowsDowntime: return true
        case .perform(.beginMaintenance), .perform(.endMaintenance):
            if elapsed < plan.request.timeout, !failure.isPermanent { return false }
            let kind = failure.isPermanent ? failure.kind : .timeout
            throw RolloutStop(
                cause: .quorum, error: DeployError(kind, host: failure.host, failure.message))
        case .perform(.install): throw RolloutStop(cause: .install, error: failure)
        case .perform(.checkSettings): throw RolloutStop(cause: .settings, error: failure)
        case .perform(.restart), .perform(.start): throw RolloutStop(cause: .start, error: failure)
        case .perform(.reboot): throw RolloutStop(cause: .reboot, error: failure)
        default: throw RolloutStop(cause: .operation, error: failure)
        }
    }

    /// Returns whether the host reports a different boot ID than when the rollout was planned, and throws after the
    /// timeout. Until then every failure is retried, even a held deployment lock: another command may take it briefly
    /// before it finds the other hosts locked.
    private mutating func hasRebooted(
        _ host: String, _ seen: RolloutObservation, _ elapsed: Nanoseconds
    )
        throws(RolloutStop) -> Bool
    {
        if let id = seen.bootID, id != plan.survey.hosts[host]?.system.bootID { return true }
        let lack = seen.failure?.message ?? "it has not shut down"
        (delay, detail) = (Self.bootPollInterval, lack)
        guard elapsed >= plan.request.timeout else { return false }
        throw RolloutStop(
            cause: .reboot,
            error: DeployError(
                .timeout, host: host, "it has not come back from its reboot: \(lack)"))
    }

    private mutating func isTolerated(
        _ targets: [RolloutTarget], _ cluster: ClusterFacts?, _ elapsed: Nanoseconds
    )
        throws(RolloutStop) -> Bool
    {
        guard
            let obstacle = Tolerance.obstacle(
                toStopping: targets, in: cluster, routerCount: plan.survey.routerCount)
        else { return true }
        detail = obstacle.description
        if plan.request.allowsDowntime { return elapsed >= Self.downtimePatience }
        guard elapsed >= plan.request.timeout else { return false }
        let names = targets.map(\.name).joined(separator: ", ")
        throw RolloutStop(
            cause: .quorum,
            error: DeployError(
                .timeout, "the cluster cannot tolerate a restart of \(names): \(obstacle)"))
    }

    private mutating func hasRecovered(
        _ target: RolloutTarget, _ seen: RolloutObservation, now: Instant
    )
        throws(RolloutStop) -> Bool
    {
        try checkRunning(target.daemon.unit, on: target.host, seen)
        guard let lack = current.recovery.lack(of: target, seen, now: now) else { return true }
        detail = lack
        let elapsed = now - current.startedAt
        // In an outage, its recovery may depend on daemons that restart later.
        if plan.request.allowsDowntime, elapsed >= Self.downtimePatience * 3,
            seen.cluster.map({ $0.verdict == "unavailable" }) ?? true
        {
            return true
        }
        guard elapsed >= plan.request.timeout else { return false }
        throw RolloutStop(
            cause: .recovery,
            error: DeployError(
                .timeout, host: target.host, "\(target.name) has not recovered: \(lack)"))
    }

    private func checkRunning(_ unit: String, on host: String, _ seen: RolloutObservation)
        throws(RolloutStop)
    {
        // A restart by this run has reset systemd's restart count.
        let known = restarted[host]?.contains(unit) == true ? 0 : current.units?[unit]?.restarts
        if let facts = seen.units[unit], facts.isActive, facts.restarts <= known ?? .max { return }
        throw RolloutStop(
            cause: .crash,
            error: DeployError(
                .unhealthy, host: host,
                "\(unit) exited after its restart; see journalctl -u \(unit)"))
    }

    /// Adds a health sample to the current window, and returns whether the window is complete.
    private mutating func sample(_ seen: RolloutObservation) -> Bool {
        current.window.add(seen.health)
        delay = Nanoseconds(plan.request.watch.count / UInt64(HealthWindow.intervalCount))
        return current.window.isComplete
    }

    /// Adds a health sample after a canary host's restart, and compares each full window of samples with the baseline.
    /// Returns true at the first window without a regression. Throws if the same signal is worse in two windows, or if
    /// a daemon crashed.
    private mutating func watch(_ host: String, _ seen: RolloutObservation) throws(RolloutStop)
        -> Bool
    {
        let units = current.units ?? seen.units.filter(\.value.isActive)
        current.units = units
        for unit in restarted[host, default: []].union(units.keys).sorted() {
            try checkRunning(unit, on: host, seen)
        }
        guard sample(seen) else { return false }
        let regressions =
            baseline?.regressions(in: current.window, p99Max: plan.request.p99Max) ?? []
        guard let first = regressions.first else {
            detail = current.window.summary
            return true
        }
        if let confirmed = regressions.first(where: { current.suspected.contains($0.signal) }) {
            throw RolloutStop(
                cause: confirmed.signal,
                error: DeployError(
                    .unhealthy, host: host,
                    "the cluster got worse after this host: \(confirmed.text)"))
        }
        detail = "\(first.text); measuring again"
        current.suspected += regressions.map(\.signal)
        current.window = HealthWindow()
        current.window.add(seen.health)
        return false
    }

    /// Returns the ID of the group that the canary node should lead: its busiest Raft group. Returns nil if none of its
    /// Raft groups has requests, or if it already leads a group that has.
    private func groupToLead(by node: RolloutTarget, _ cluster: ClusterFacts?) -> UInt32? {
        let busy = (cluster?.groups(on: node.name) ?? []).filter {
            !$0.isLeaderless && $0.requestsPerSecond > 0
        }
        guard !busy.contains(where: { $0.leader == node.name }) else { return nil }
        return busy.max { $0.requestsPerSecond < $1.requestsPerSecond }?.id
    }
}
