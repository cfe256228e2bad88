// The health of a cluster, as commands, the console and metrics all show it.

/// The overall state of a cluster, from best to worst. `unknown` is worse than `atRisk`, which
/// asserts that clients are served.
public enum HealthState: Comparable, CaseIterable, Sendable {
    case healthy, atRisk, unknown, degraded, unavailable

    /// The state's name in JSON and metrics.
    public var name: String {
        switch self {
        case .healthy: "healthy"
        case .atRisk: "at_risk"
        case .unknown: "unknown"
        case .degraded: "degraded"
        case .unavailable: "unavailable"
        }
    }
}

public struct HealthReport: Sendable {
    public let state: HealthState
    /// When the state began, in Unix milliseconds.
    public let since: UInt64
    /// The reason for the state, in one line.
    public let summary: String
    /// The findings in ranked order, beginning with the cause of the worst problem.
    public let findings: [Finding]
    /// Earlier findings that are absent only because a worse one hides them, such as a missing replica in a group
    /// that has since lost its quorum. They are not resolved.
    public let masked: [Finding]
    /// Whether the controller is so new that all findings but the first may only mean that a daemon
    /// has not reported yet.
    let isProvisional: Bool

    private var severity: FindingSeverity { findings.lazy.map(\.severity).max() ?? .notice }

    /// `healthy`, `degraded` or `unavailable`, by the worst finding. It decides the exit code of `kvctl doctor`.
    public var doctorVerdict: String { severity.verdict }

    /// Like `doctorVerdict`, but ignores findings below `.warning`. It decides the exit codes of `kvctl status`,
    /// `health` and `wait`.
    public var statusVerdict: String { (severity.affectsStatus ? severity : .notice).verdict }
}
