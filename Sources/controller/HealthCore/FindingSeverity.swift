/// The severity of a finding, in ascending order. Users see only three names, and the finer steps
/// decide the health state and the exit codes.
public enum FindingSeverity: Comparable, CaseIterable, Sendable {
    /// Nothing is wrong, but an operator may want to act.
    case notice
    /// At risk, possibly on purpose, or near a limit. Changes no exit code.
    case caution
    /// At risk, and an operator should act. Fails `kvctl doctor` only.
    case risk
    /// Service is degraded, although nodes and replicas are healthy. Fails `kvctl doctor`, but not `kvctl status`.
    case impaired
    /// Something has failed. Fails `kvctl doctor` and `kvctl status`, and keeps `kvctl cluster wait` waiting.
    case warning
    case critical

    public var name: String {
        switch self {
        case .notice, .caution: "notice"
        case .risk, .impaired, .warning: "warning"
        case .critical: "critical"
        }
    }

    public var isNotice: Bool { self <= .caution }

    /// Whether a finding of this severity makes `kvctl status` fail. Scripts wait for that command to pass after a
    /// replacement and between the restarts of an upgrade, so a finding whose remedy may need new hardware or a change
    /// in a client must not block them.
    public var affectsStatus: Bool { self >= .warning }

    /// The `verdict` of JSON output, if this is the highest severity.
    public var verdict: String {
        isNotice ? "healthy" : self == .critical ? "unavailable" : "degraded"
    }
}
