// RK091: latency is well above the usual.

import KVBase
import TelemetryCore

/// Reports client latency that is far above the usual, which is the median p99 of the last hour of
/// traffic without incidents. Latencies are in microseconds.
public struct LatencyCheck: Sendable {
    private static let samplesMin = 6
    private static let samplesMax = 720
    private static let requestsMin: UInt64 = 5
    /// The number of slowest requests that the p99 always ignores. In light traffic, a single request would otherwise
    /// decide it.
    private static let outliers: UInt64 = 2
    /// An increase that lasts this long is accepted as a new workload, and no longer reported.
    private static let acceptAfter = Nanoseconds.seconds(6 * 3_600)

    private var samples: [UInt64] = []
    private var nextSample = Instant.origin
    private var usual: UInt64?
    private var condition = SustainedCondition()

    public init() {}

    /// Returns a finding once the latency has been `factor` times the usual, and at least `floor`,
    /// for `sustain`. Call this once a second on the active controller.
    public mutating func observe(
        _ traffic: ClientTraffic, factor: UInt64, floor: Nanoseconds, sustain: Nanoseconds,
        now: Instant
    ) -> Finding? {
        let candidate = candidate(traffic, factor: factor, floor: floor)
        condition.observe(candidate, sustain: sustain, now: now)
        if candidate == nil, condition.finding == nil { learn(traffic.total, now: now) }
        if condition.duration >= Self.acceptAfter { self = Self() }
        return condition.finding
    }

    /// Learns the usual latency without reporting. Call this once a second on a standby, so that
    /// the baseline survives a failover.
    public mutating func standBy(_ window: TelemetryWindow?, now: Instant) {
        condition = SustainedCondition()
        if let window { learn(window, now: now) }
    }

    private func candidate(_ traffic: ClientTraffic, factor: UInt64, floor: Nanoseconds) -> Finding?
    {
        guard let usual, let current = Self.tail(traffic.total) else { return nil }
        let threshold = max(usual * factor, floor.count / 1_000)
        guard current >= threshold else { return nil }
        return Finding(
            .highLatency, .impaired, related: traffic.routers { Self.tail($0) ?? 0 >= threshold },
            text:
                "the p99 latency of client requests is \(Self.text(current)); it is usually \(Self.text(usual))",
            advice: "find the slow requests with kvctl load slow, and new load with kvctl load who")
    }

    private mutating func learn(_ window: TelemetryWindow, now: Instant) {
        guard now >= nextSample, let latency = Self.tail(window) else { return }
        nextSample = now + window.duration
        if samples.count == Self.samplesMax { samples.removeFirst() }
        samples.append(latency)
        if samples.count >= Self.samplesMin { usual = samples.sorted()[samples.count / 2] }
    }

    private static func tail(_ window: TelemetryWindow) -> UInt64? {
        let latency = window.traffic.latency
        let count = latency.count
        guard count >= requestsMin else { return nil }
        return latency.percentile(perMille: 10 * (count - outliers).percent(of: count))
    }

    private static func text(_ latency: UInt64) -> String {
        latency < 10_000 ? "\(latency / 1_000).\(latency / 100 % 10) ms" : "\(latency / 1_000) ms"
    }
}
