/// The severity of a finding, in ascending order. Users see only three names, and the finer steps
/// decide the health state and the exit codes.
public enum FindingSeverity: Comparable, CaseIterable, Sendable {
    /// Nothing is wrong, but an operator may want to act.
    case notice
    /// At risk, possibly on purpose, or near a limit. Changes no exit code.
    case caution
    /// At risk, and an operator should act. Fails `kvctl doctor` only.
    case risk
    /// Degraded, although nodes and replicas are in order. Fails `kvctl doctor` only.
    case impaired
    /// Something has failed. Also fails `kvctl status`, and holds back `kvctl cluster wait`.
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

    /// Whether the severity fails `kvctl status`. Scripts wait for that after a replacement and between the restarts of
    /// an upgrade, so a finding whose remedy may need new hardware or a change in a client must not hold them back.
    public var affectsStatus: Bool { self >= .warning }

    /// The `verdict` of JSON output, if this is the highest severity.
    public var verdict: String {
        isNotice ? "healthy" : self == .critical ? "unavailable" : "degraded"
    }
}
