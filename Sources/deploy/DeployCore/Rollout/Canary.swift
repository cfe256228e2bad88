// Compares health, errors and latency after a restart with those before the rollout.

import KVBase

public struct HealthSample: Equatable, Sendable {
    /// The traffic of each router that responded, by name.
    public var routers: [String: Traffic] = [:]
    /// The texts of the warnings and critical findings, by code. Nil if no controller is active.
    public var findings: [String: String]?

    public init(routers: [String: Traffic], findings: [String: String]?) {
        self.routers = routers
        self.findings = findings
    }
}

/// Consecutive health samples, kept as separate intervals so that a single stall cannot decide the comparison with the
/// health before the rollout (`Baseline`).
public struct HealthWindow: Sendable {
    public static let intervalCount = 5

    private(set) var intervals: [Traffic] = []
    private(set) var findings: [[String: String]] = []
    private var counters: [String: Traffic]?

    public init() {}

    var isComplete: Bool { intervals.count >= Self.intervalCount }
    var total: Traffic { intervals.reduce(into: Traffic()) { $0.add($1) } }

    var summary: String {
        if counters?.isEmpty != false {
            return
                "warning: no router's admin port responds, so errors and latency are not compared"
        }
        return total.requests == 0
            ? "no requests" : "\(total.requests) requests, \(Baseline(self).summary)"
    }

    public mutating func add(_ sample: HealthSample) {
        if let counters {
            var interval = Traffic()
            for (name, later) in sample.routers {
                if let earlier = counters[name] { interval.add(later, since: earlier) }
            }
            intervals.append(interval)
            findings.append(sample.findings ?? ["RK007": "no controller is active"])
        }
        counters = (counters ?? [:]).merging(sample.routers) { $1 }
    }
}

public struct Regression: Equatable, Sendable {
    public var signal: RolloutStop.Cause
    public var text: String
}

public struct Baseline: Equatable, Sendable {
    /// The codes of findings about failed daemons, replicas, backups and certificates. Advice on layout and capacity is
    /// left out, because a new release may report it about a cluster that has not changed.
    private static let failureCodes = [
        "RK007", "RK010", "RK042", "RK003", "RK002", "RK004", "RK020", "RK021", "RK024", "RK026",
        "RK011", "RK012", "RK013", "RK060", "RK062", "RK064", "RK072", "RK073",
    ]
    /// The fewest requests with a measured latency for which the baseline records a 99th percentile.
    private static let timedMin: UInt64 = 100
    /// The index of the lowest latency bucket (6.4 ms) that is used as the default limit for p99. Below that, cold
    /// caches and scheduling alone can multiply the p99.
    private static let limitBucketMin = 6

    private var errorsPerMillion: UInt64
    /// The latency bucket of the baseline's p99, or nil if the cluster was idle.
    private var p99Bucket: Int?
    private var codes: [String]

    public init(_ window: HealthWindow) {
        let total = window.total
        errorsPerMillion = total.errorsPerMillion
        // Use the second worst interval, so that usual noise counts but a single stall does not.
        p99Bucket =
            total.timed < Self.timedMin
            ? nil
            : window.intervals.filter { $0.timed > 0 }.map(\.p99Bucket).sorted().suffix(2).first
        codes = Self.failureCodes.filter { window.findings.last?[$0] != nil }
    }

    public init?(stored: String) {
        let words = stored.split(separator: " ").map(String.init)
        guard words.count >= 2, let errors = UInt32(words[0]), let bucket = Int(words[1]),
            bucket < Traffic.bucketCount
        else { return nil }
        errorsPerMillion = UInt64(errors)
        p99Bucket = bucket < 0 ? nil : bucket
        codes = Array(words[2...])
    }

    public var stored: String {
        (["\(errorsPerMillion)", "\(p99Bucket ?? -1)"] + codes).joined(separator: " ")
    }

    fileprivate var summary: String {
        "\(Self.percent(errorsPerMillion)) errors, "
            + (p99Bucket.map { "p99 \(Self.latency($0))" } ?? "too few to compare latency")
    }

    /// Returns how the findings, errors, latency and traffic in `window` are worse than in this baseline. `p99Max`, if
    /// given, replaces the default latency limit of four times the baseline's p99.
    public func regressions(in window: HealthWindow, p99Max: Nanoseconds?) -> [Regression] {
        [health(window), errors(window), latency(window, p99Max), traffic(window)].compactMap { $0 }
    }

    /// Returns a regression if the baseline had reads or writes and the window has none. This detects clients that
    /// cannot connect, for which routers count no errors.
    private func traffic(_ window: HealthWindow) -> Regression? {
        guard p99Bucket != nil, window.total.timed == 0 else { return nil }
        return Regression(signal: .traffic, text: "the routers no longer report reads or writes")
    }

    private func health(_ window: HealthWindow) -> Regression? {
        for code in Self.failureCodes where !codes.contains(code) {
            let texts = window.findings.compactMap { $0[code] }
            if let text = texts.last, texts.count > 1 || window.findings.last?[code] != nil {
                return Regression(signal: .health, text: "\(code): \(text)")
            }
        }
        return nil
    }

    private func errors(_ window: HealthWindow) -> Regression? {
        let limit = 2 * errorsPerMillion + 1_000
        let total = window.total
        guard total.errors >= 3, total.errorsPerMillion > limit,
            window.intervals.count(where: { $0.errorsPerMillion > limit }) > 1
        else { return nil }
        return Regression(
            signal: .errors,
            text: "errors rose from \(Self.percent(errorsPerMillion)) to "
                + "\(Self.percent(total.errorsPerMillion)) of requests")
    }

    private func latency(_ window: HealthWindow, _ p99Max: Nanoseconds?) -> Regression? {
        let last = Traffic.bucketCount - 1
        let explicit = p99Max.map { time in
            (0..<last).first { Traffic.bound(ofBucket: $0) >= time } ?? last
        }
        guard let limit = explicit ?? p99Bucket.map({ min(max($0 + 2, Self.limitBucketMin), last) })
        else { return nil }
        let total = window.total
        guard total.slower(thanBucket: limit) >= 5, total.p99Bucket > limit,
            window.intervals.count(where: { $0.p99Bucket <= limit }) <= 1
        else { return nil }
        return Regression(
            signal: .latency,
            text: "p99 is above \(Self.milliseconds(total.p99Bucket - 1))"
                + (p99Bucket.map { "; it was \(Self.latency($0))" } ?? ""))
    }

    private static func latency(_ bucket: Int) -> String {
        bucket == Traffic.bucketCount - 1
            ? "above \(milliseconds(bucket - 1))" : "below \(milliseconds(bucket))"
    }

    private static func milliseconds(_ bucket: Int) -> String {
        fixedPoint(Traffic.bound(ofBucket: bucket).count / 100_000, digits: 1) + " ms"
    }

    private static func percent(_ perMillion: UInt64) -> String {
        fixedPoint(perMillion / 100, digits: 2) + " %"
    }
}
