// What a rollout is asked to do.

import KVBase

public struct RolloutRequest: Sendable {
    public enum Goal: Sendable {
        /// The daemons with a restart marker.
        case marked
        /// Restarts the daemons with these hosts and roles. An empty list selects all.
        case restart(hosts: [String], roles: [DaemonRole])
        case upgrade(PackageBuild)
        case rollback(PackageBuild)
    }

    static let upgradeBaselineKey = "baseline.upgrade"
    static let restartBaselineKey = "baseline.restart"

    public var goal: Goal
    /// The length of the baseline and of each comparison with it; zero skips them.
    public var watch = Nanoseconds.zero
    public var p99Max: Nanoseconds?
    /// The limit of each wait, such as a node's catch-up.
    public var timeout = Nanoseconds.seconds(600)
    /// Restart daemons that the cluster cannot spare.
    public var allowsDowntime = false

    public init(_ goal: Goal) { self.goal = goal }

    public var build: PackageBuild? {
        switch goal {
        case .upgrade(let build), .rollback(let build): build
        case .marked, .restart: nil
        }
    }

    /// The duration of a node's maintenance mode, which outlasts the waits before, during and after its restart. If the
    /// rollout is abandoned, repair resumes after this time.
    public var maintenanceTime: Nanoseconds { max(timeout * 3, .seconds(900)) }

    public var isRollback: Bool { if case .rollback = goal { true } else { false } }

    /// The key under which a canary host stores the baseline until its watch has passed. Upgrades and restarts use
    /// different keys, so that a restart cannot pass the watch of an upgrade.
    var baselineKey: String { build == nil ? Self.restartBaselineKey : Self.upgradeBaselineKey }
}
