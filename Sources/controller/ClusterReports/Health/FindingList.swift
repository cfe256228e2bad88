// Collects the findings of a check.

import HealthCore

extension [Finding] {
    /// Creates a `Finding` from these arguments and appends it.
    mutating func add(
        _ code: FindingCode, _ severity: FindingSeverity, about: [Subject] = [],
        related: [Subject] = [], text: String, advice: String, since: UInt64? = nil,
        isKnownError: Bool = false
    ) {
        append(
            Finding(
                code, severity, about: about, related: related, text: text, advice: advice,
                since: since, isKnownError: isKnownError))
    }
}
