// What a rollout is asked to do.

import KVBase

public struct RolloutRequest: Sendable {
    public enum Goal: Sendable {
        /// Restarts the daemons whose hosts record a pending restart, as after a change of their settings.
        case marked
        /// Restarts the daemons with these hosts and roles. An empty list selects all.
        case restart(hosts: [String], roles: [DaemonRole])
        /// Reboots these hosts. An empty list selects all.
        case reboot(hosts: [String])
        case upgrade(PackageBuild)
        case rollback(PackageBuild)
    }

    static let upgradeBaselineKey = "baseline.upgrade"
    static let restartBaselineKey = "baseline.restart"

    public var goal: Goal
    /// How long health is measured, before the rollout and after each canary host's restart. Zero skips the comparison.
    public var watch = Nanoseconds.zero
    public var p99Max: Nanoseconds?
    /// The time limit of each wait, such as for a node to catch up.
    public var timeout = Nanoseconds.seconds(600)
    /// Whether to restart daemons even if that costs a quorum or the last router.
    public var allowsDowntime = false
    /// If set, the duration of a node's maintenance mode, instead of the default that `maintenanceTime` derives from
    /// `timeout`.
    public var maintenanceLimit: Nanoseconds?

    public init(_ goal: Goal) { self.goal = goal }

    public var build: PackageBuild? {
        switch goal {
        case .upgrade(let build), .rollback(let build): build
        case .marked, .restart, .reboot: nil
        }
    }

    /// The duration of a node's maintenance mode, which outlasts the waits before, during and after its restart. If the
    /// rollout is abandoned, repair resumes after this time.
    public var maintenanceTime: Nanoseconds { maintenanceLimit ?? max(timeout * 3, .seconds(900)) }

    var isReboot: Bool { if case .reboot = goal { true } else { false } }
    public var isRollback: Bool { if case .rollback = goal { true } else { false } }

    /// The key under which a canary host stores the pre-rollout health (the baseline) until its health check has
    /// passed. Upgrades and restarts use different keys, so that a restart cannot complete the check of an upgrade.
    var baselineKey: String { build == nil ? Self.restartBaselineKey : Self.upgradeBaselineKey }
}
