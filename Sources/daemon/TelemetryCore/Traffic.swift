// Counts and latencies of completed requests.

import KVBase

public struct Traffic: Hashable, Sendable {
    /// The number of requests, including those that failed.
    public private(set) var requests: UInt64
    /// Failures that are the cluster's fault: not client mistakes or exceeded quotas. At most `requests`.
    public private(set) var errors: UInt64
    public private(set) var latency: LatencyHistogram

    public init(
        requests: UInt64 = 0, errors: UInt64 = 0, latency: LatencyHistogram = LatencyHistogram()
    ) {
        self.requests = requests
        self.errors = min(errors, requests)
        self.latency = latency
    }

    public mutating func merge(_ other: Traffic) {
        requests.addClamping(other.requests)
        errors.addClamping(other.errors)
        latency.merge(other.latency)
    }

    func share(_ portion: Portion) -> Traffic {
        let failed = portion.share(of: errors)
        return Traffic(
            requests: portion.share(of: requests - errors) + failed, errors: failed,
            latency: LatencyHistogram(
                counts: latency.counts.map(portion.share), maximum: latency.maximum))
    }
}

/// The traffic and CPU time of one daemon, or of all routers, over the last few seconds.
public struct TelemetryWindow: Hashable, Sendable {
    public static let spanMax = Nanoseconds.seconds(60)

    /// The time that the window covers: the requested span, or less if the reports do not go back that far.
    public var duration: Nanoseconds
    public var traffic: Traffic
    public var cpuTime = Nanoseconds.zero
    /// The number of requests in flight for longer than `TelemetryReport.overdueAfter`, as of the latest reports.
    public var overdueRequests: UInt64 = 0

    public init(duration: Nanoseconds = .zero, traffic: Traffic = Traffic()) {
        self.duration = duration
        self.traffic = traffic
    }

    /// The request rate in thousandths per second, so that rare events do not round to zero.
    public var requestMilliRate: UInt64 { milliRate(of: traffic.requests) }
    public var errorMilliRate: UInt64 { milliRate(of: traffic.errors) }
    /// The CPU use, in thousandths of a core.
    public var cpu: UInt64 { cpuTime.count.scaled(by: 1_000, over: duration.count) }

    private func milliRate(of count: UInt64) -> UInt64 {
        count.scaled(by: Nanoseconds.seconds(1_000).count, over: duration.count)
    }
}
