// The telemetry of a node of `kvsim fleet`: load that rises and falls every two minutes.

import Glibc
import KVBase
import TelemetryCore

/// The node claims to have run for a day, so its first message has a full backlog.
struct SteadyTelemetry {
    private let follower: String
    private let started: Instant
    private let initialUptime: Nanoseconds
    private var random: SeededRandom
    /// The number of the last reported interval.
    private var reported: UInt64 = 0

    init(seed: UInt64, follower: String, now: Instant) {
        self.follower = follower
        started = now
        random = SeededRandom(seed: seed)
        initialUptime = .seconds(86_400) + Nanoseconds(random.below(TelemetryReport.interval.count))
    }

    /// Nil if no report is due.
    mutating func message(now: Instant) -> TelemetryMessage? {
        let uptime = initialUptime + (now - started)
        let last = uptime.count / TelemetryReport.interval.count
        guard last > reported else { return nil }
        let first = max(reported, last - UInt64(TelemetryMessage.reportsMax)) + 1
        reported = last
        return TelemetryMessage(
            incarnation: 1, sentAt: uptime, reports: (first...last).map { report($0) })
    }

    private mutating func report(_ interval: UInt64) -> TelemetryReport {
        let wave = 1 + 0.3 * sin(Double(interval) / 10)
        let load = wave * Double(90 + random.below(21)) / 100
        let shares: [Double] = [0.1, 0.3, 0.4, 0.17, 0.02 * load, 0.008, 0.002 * load]
        let counts = shares.map { UInt64($0 * load * 8_000) }
        var report = TelemetryReport(uptime: TelemetryReport.interval * interval)
        report.traffic = Traffic(
            requests: counts.reduce(0, +), errors: 0,
            latency: LatencyHistogram(counts: counts, maximum: 6_400))
        report.cpuTime = Nanoseconds(UInt64(load * 1e9))
        report.residentBytes = UInt64((4 + load) * 1e9)
        report.descriptors = ResourceUsage(used: 900, limit: 65_536)
        report.fileSystems = [
            FileSystemUsage(nodeAddress: "", device: 0, freeBytes: 700 << 30, totalBytes: 1 << 40)
        ]
        report.copiedBytes = UInt64(max(0, load - 1) * 4e6)
        report.followers = [FollowerLag(node: follower, entries: UInt64(load * 20))]
        return report
    }
}
