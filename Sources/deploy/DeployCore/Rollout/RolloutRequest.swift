// What a rollout is asked to do.

import KVBase

public struct RolloutRequest: Sendable {
    public enum Goal: Sendable {
        /// The daemons with a restart marker.
        case marked
        /// An empty list selects all.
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

    /// Outlasts the waits before, during and after a restart. If the rollout is abandoned, repair resumes then.
    public var maintenanceTime: Nanoseconds { max(timeout * 3, .seconds(900)) }

    public var isRollback: Bool { if case .rollback = goal { true } else { false } }

    /// The host state of a canary whose watch has not passed. A restart cannot pass an upgrade's.
    var baselineKey: String { build == nil ? Self.restartBaselineKey : Self.upgradeBaselineKey }
}
