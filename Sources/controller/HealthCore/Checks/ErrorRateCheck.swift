// RK090: clients get errors.

import KVBase
import TelemetryCore

public struct ErrorRateCheck: Sendable {
    private var condition = SustainedCondition()

    public init() {}

    /// Returns a finding once at least `percent` of the requests have failed for `sustain`. Call this once a second.
    public mutating func observe(
        _ traffic: ClientTraffic, percent: UInt64, sustain: Nanoseconds, now: Instant
    ) -> Finding? {
        condition.observe(Self.candidate(traffic, percent), sustain: sustain, now: now)
        return condition.finding
    }

    private static func candidate(_ traffic: ClientTraffic, _ threshold: UInt64) -> Finding? {
        let percent = failedPercent(traffic.total)
        guard percent >= threshold else { return nil }
        return Finding(
            .clientErrors, .impaired, related: traffic.routers { failedPercent($0) >= threshold },
            text: "\(percent) % of client requests fail"
                + (traffic.total.overdueRequests > 0 ? " or are overdue" : ""),
            advice:
                "resolve the findings above first; kvctl load slow lists requests that timed out")
    }

    /// Returns the percentage of failed requests. Overdue ones count too, because blocked clients
    /// complete nothing until they time out.
    private static func failedPercent(_ window: TelemetryWindow) -> UInt64 {
        (window.traffic.errors + window.overdueRequests)
            .percent(of: window.traffic.requests + window.overdueRequests)
    }
}
