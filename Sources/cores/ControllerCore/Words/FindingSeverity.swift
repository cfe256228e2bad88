// How findings determine the verdicts of `kvctl doctor` and `kvctl status`.

/// In ascending order.
public enum FindingSeverity: Comparable, Sendable {
    /// Nothing is wrong, but an operator may want to act.
    case notice
    /// Nothing has failed, but one failure would cause an outage. Shown as a warning.
    case risk
    case warning
    case critical

    public init(name: String) {
        self = name == "notice" ? .notice : name == "critical" ? .critical : .warning
    }

    public init(_ risk: DomainRisk) { self = risk.isAvoidable ? .risk : .notice }

    public var name: String {
        switch self {
        case .notice: "notice"
        case .risk, .warning: "warning"
        case .critical: "critical"
        }
    }

    /// Scripts wait for the verdict of `kvctl status` after a replacement and between the restarts of an upgrade, so
    /// a risk whose remedy may need new hardware must not hold it back.
    public var affectsStatus: Bool { self > .risk }

    public static func verdict(of severities: [FindingSeverity]) -> String {
        switch severities.max() ?? .notice {
        case .notice: "healthy"
        case .risk, .warning: "degraded"
        case .critical: "unavailable"
        }
    }
}
