// Plans and runs rolling restarts, upgrades and rollbacks. The caller holds the fleet's lock.

import DeployCore
import Glibc
import KVBase
import Threads

public struct RolloutExecutor: Sendable {
    /// How long planning is retried while the cluster is too unhealthy for the rollout, so that an election or a burst
    /// of writes does not cause a refusal.
    private static let admissionTime = Nanoseconds.seconds(8)

    private let topology: Topology
    private let fleet: Fleet
    private let calls: ClusterCalls

    public init(_ topology: Topology, _ fleet: Fleet, _ calls: ClusterCalls) {
        (self.topology, self.fleet, self.calls) = (topology, fleet, calls)
    }

    /// Gathers the facts of the reachable hosts.
    public func inspectHosts() throws(DeployError) -> [String: HostFacts] {
        try fleet.all(topology.hosts.map(\.name).filter(fleet.reachable.contains)) {
            (session) throws(DeployError) in
            try session.facts(topology.serviceQuery(session.name))
        }
    }

    public func plan(_ request: RolloutRequest, hosts: [String: HostFacts]) throws(DeployError)
        -> RolloutPlan
    {
        try admit { (cluster) throws(DeployError) in
            try RolloutPlan(request, topology, hosts: hosts, cluster: cluster)
        }
    }

    /// Calls `plan` with the cluster's facts, or with nil if they cannot be read, and returns its result. While `plan`
    /// throws `unhealthy`, retries for up to `admissionTime`, and then throws `refused`.
    func admit<Plan>(_ plan: (ClusterFacts?) throws(DeployError) -> Plan) throws(DeployError)
        -> Plan
    {
        let deadline = Instant.monotonic + Self.admissionTime
        while true {
            let cluster = Result { () throws(DeployError) in try calls.facts() }
            do throws(DeployError) {
                return try plan(try? cluster.get())
            } catch {
                guard error.kind == .unhealthy else { throw error }
                let cause: DeployError? =
                    if case .failure(let cause) = cluster { cause } else { nil }
                if Instant.monotonic >= deadline || cause?.isPermanent == true {
                    let message = error.message + (cause.map { "\n\($0)" } ?? "")
                    throw DeployError(
                        .refused,
                        message + "\nsee kvctl doctor, or accept an outage with --allow-downtime")
                }
                Self.wait(.seconds(1))
            }
        }
    }

    /// Runs the rollout. Returns why it stopped early, or nil if it completed.
    public func run(_ plan: RolloutPlan, hosts: [String: HostFacts]) -> RolloutStop? {
        let actions = RolloutActions(
            topology: topology, fleet: fleet, calls: calls, request: plan.request, hosts: hosts)
        var rollout = Rollout(plan, now: .monotonic)
        var stop: RolloutStop?
        while stop == nil, let step = rollout.step {
            let label = step.label
            func complete() throws(DeployError) {
                stop = completeStep(of: &rollout, actions, host: label?.host)
                if let stop { throw stop.error }
            }
            switch label {
            case nil: try? complete()
            case let label? where label.isLogged:
                try? fleet.progress.step(label.host, label.title, complete)
            case let label?: try? fleet.progress.activity(label.host, label.title, complete)
            }
            if stop == nil, let label, let detail = rollout.detail {
                fleet.progress.record("\(label.host): \(detail)")
            }
        }
        return stop
    }

    private func completeStep(of rollout: inout Rollout, _ actions: RolloutActions, host: String?)
        -> RolloutStop?
    {
        let number = rollout.completedSteps
        while rollout.completedSteps == number, let action = rollout.action {
            Self.wait(rollout.delay)
            do throws(RolloutStop) {
                try rollout.handle(actions.run(action), now: .monotonic)
            } catch {
                return error
            }
            if let host, let detail = rollout.detail { fleet.progress.update(host, detail) }
        }
        return nil
    }

    private static func wait(_ time: Nanoseconds) {
        poll(nil, 0, Int32(clamping: time.millisecondsRoundedUp))
    }
}
