// One result of a health check.

import KVBase

public struct Finding: Hashable, Sendable {
    /// Identifies a problem for as long as it lasts, while its text and severity change.
    public struct Identity: Hashable, Sendable {
        public let code: FindingCode
        public let subjects: [Subject]
    }

    /// The most related subjects of each kind. The limit is per kind, so that many groups cannot displace the nodes.
    public static let relatedMax = 32

    public let identity: Identity
    public let severity: FindingSeverity
    /// The subjects in `identity`, followed by the other subjects that the problem affects.
    public let subjects: [Subject]
    public let text: String
    /// What the operator should do.
    public internal(set) var advice: String
    /// The path of the runbook to follow: that of `code`, unless the cause has its own.
    public internal(set) var runbook: String
    /// When the problem began, in milliseconds since 1970. A check sets it if it knows, and in a
    /// report it is never nil.
    public var since: UInt64?
    /// How long the problem has lasted, for a check that knows this but has no wall clock. `since` overrides it.
    public var age = Nanoseconds.zero
    /// Whether the finding reports an error that a daemon got from the system, rather than an inference from delays or
    /// silence. Such a finding needs no other as its cause, and is preferred as the cause of others.
    public var isKnownError = false
    /// Replaces `text` in the summary of a report, to cover all findings of this kind.
    public var headline: String?
    /// Whether `text` already names the causes of the problem. If so, `Ranking` does not attribute this finding to
    /// another one.
    public var isRootCause = false
    /// The code of the finding that most likely explains this one. Set in a report.
    public internal(set) var causedBy: FindingCode?

    /// Creates a finding. The subjects in `about` identify the problem, and are empty for the whole cluster. Those in
    /// `related` are also affected, and may change while it lasts.
    public init(
        _ code: FindingCode, _ severity: FindingSeverity, about: [Subject] = [],
        related: [Subject] = [], text: String, advice: String, since: UInt64? = nil,
        isKnownError: Bool = false
    ) {
        identity = Identity(code: code, subjects: about)
        self.severity = severity
        self.text = text
        self.advice = advice
        runbook = code.runbook
        self.since = since
        self.isKnownError = isKnownError
        var subjects = about
        var counts: [Subject.Kind: Int] = [:]
        for subject in related
        where counts[subject.kind, default: 0] < Self.relatedMax && !subjects.contains(subject) {
            counts[subject.kind, default: 0] += 1
            subjects.append(subject)
        }
        self.subjects = subjects
    }

    public var code: FindingCode { identity.code }

    /// The state of a cluster with only this finding.
    public var state: HealthState {
        if code.isMissingData { return .unknown }
        return switch severity {
        case .notice: .healthy
        case .caution, .risk: .atRisk
        case .impaired, .warning: .degraded
        case .critical: code.isOutage ? .unavailable : .degraded
        }
    }
}
