// The steps of a rollout, and the markers that let a later run continue it.

public struct RolloutTarget: Equatable, Sendable {
    public var host: String
    public var daemon: Topology.Daemon

    public init(host: String, daemon: Topology.Daemon) {
        self.host = host
        self.daemon = daemon
    }

    public var name: String { daemon.name }
    public var role: DaemonRole { daemon.role }
}

extension Topology {
    public var rolloutTargets: [RolloutTarget] {
        hosts.flatMap { host in host.daemons.map { RolloutTarget(host: host.name, daemon: $0) } }
    }

    /// Returns the daemons with these hosts and roles. An empty list selects all.
    public func rolloutTargets(hosts: [String], roles: [DaemonRole]) -> [RolloutTarget] {
        rolloutTargets.filter {
            (hosts.isEmpty || hosts.contains($0.host)) && (roles.isEmpty || roles.contains($0.role))
        }
    }
}

extension Topology.Daemon {
    /// The value of a router's `restartMarker` if its socket unit must restart too.
    public static let socketRestart = "socket"

    /// A key in the host's stored state, which is set from before the daemon's binary or settings change until it has
    /// restarted.
    public var restartMarker: String { PendingAction.restart.stateKey(unit) }

    /// A key in the host's stored state, which is set from before the daemon's restart until it has recovered. It
    /// distinguishes a rollout's maintenance mode from an operator's.
    public var recoveryMarker: String { "recovery.\(unit)" }
}

/// An idempotent change to a host or the cluster.
public enum RolloutOperation: Equatable, Sendable {
    case setState(host: String, key: String, value: String?)
    case install(hosts: [String])
    /// Has the installed binary validate the daemon's settings.
    case checkSettings(RolloutTarget)
    case beginMaintenance(RolloutTarget)
    case endMaintenance(RolloutTarget)
    /// Restarts the daemons at the same time, and clears their restart markers.
    case restart([RolloutTarget])
    case transferLeader(group: UInt32, to: RolloutTarget)
    /// Asks the hosts to reboot, and does not wait.
    case reboot(hosts: [String])
    /// Starts the systemd units after a reboot, or waits for them if they are already starting at boot.
    case start(host: String, units: [String])
}

public enum RolloutStep: Equatable, Sendable {
    case perform(RolloutOperation)
    case measureBaseline
    /// Stores the health measured before the rollout on a canary host, until that host has passed its health check. A
    /// resumed run must not measure it again, because that would include the regression.
    case saveBaseline(host: String)
    /// Restarts a batch of daemons. When it is due, it is replaced by the detailed steps of a `RestartSequence`.
    case restart([RolloutTarget])
    /// Reboots hosts together. Like `restart`, it is replaced by detailed steps when it is due.
    case reboot(hosts: [String])
    /// Waits until the host has a different boot ID than when the rollout was planned, and until `kvctl` has
    /// reconnected to it and holds its deployment lock again.
    case awaitBoot(host: String)
    case awaitTolerance([RolloutTarget])
    case awaitLeadersMoved(RolloutTarget)
    case awaitRecovery(RolloutTarget)
    /// Transfers the leadership of a busy group to the canary node, unless it already leads one. A node that leads no
    /// group serves no requests, so watching it would show nothing.
    case ensureLeader(RolloutTarget)
    case watch(host: String)
}

extension RolloutStep {
    /// How the progress display shows the step. It is nil for bookkeeping, and for steps that each host reports by
    /// itself.
    public var label: (host: String, title: String, isLogged: Bool)? {
        switch self {
        case .measureBaseline: ("cluster", "measuring the baseline", true)
        case .awaitTolerance(let targets):
            (targets[0].host, "waiting until the cluster can spare \(targets[0].name)", false)
        case .perform(.beginMaintenance(let node)):
            (node.host, "putting \(node.name) into maintenance", false)
        case .perform(.endMaintenance(let node)):
            (node.host, "ending the maintenance of \(node.name)", false)
        case .awaitLeadersMoved(let node): (node.host, "moving leaders off \(node.name)", true)
        case .awaitRecovery(let target):
            (
                target.host,
                "waiting for \(target.name) to \(target.role == .router ? "serve" : "catch up")",
                true
            )
        case .perform(.transferLeader(let group, let node)):
            (node.host, "making \(node.name) lead group \(group)", true)
        case .watch(let host): (host, "watching health, errors and p99", true)
        case .awaitBoot(let host): (host, "rebooting", true)
        case .perform(.start(let host, _)): (host, "waiting for its services to start", true)
        case .perform, .saveBaseline, .restart, .reboot, .ensureLeader: nil
        }
    }
}
