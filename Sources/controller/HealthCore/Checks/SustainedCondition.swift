// Keeps brief events from raising a finding, and brief recoveries from clearing it.

import KVBase

struct SustainedCondition: Sendable {
    /// How long a condition must be absent before its finding is cleared. This exceeds the interval of telemetry
    /// reports.
    private static let clearAfter = Nanoseconds.seconds(3)

    private var period: (start: Instant, last: Instant)?
    /// The finding to report, which is nil until the condition has lasted without interruption for `sustain`.
    private(set) var finding: Finding?

    var duration: Nanoseconds { period.map { $0.last - $0.start } ?? .zero }

    mutating func observe(_ candidate: Finding?, sustain: Nanoseconds, now: Instant) {
        if let candidate {
            let start = period?.start ?? now
            period = (start, now)
            if finding != nil || duration >= sustain {
                finding = candidate
                finding?.age = now - start
            }
        } else if let period, finding == nil || now - period.last >= Self.clearAfter {
            self = Self()
        }
    }
}
