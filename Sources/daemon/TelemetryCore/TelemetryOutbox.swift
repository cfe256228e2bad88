// The sender's side: turns a daemon's running totals into reports, and keeps the last few.

import KVBase

/// A daemon's counters since its start.
public struct TelemetryTotals: Sendable {
    public var requests: UInt64 = 0
    public var errors: UInt64 = 0
    /// The number of requests in each bucket of `LatencyHistogram`.
    public var latencies = [UInt64](repeating: 0, count: LatencyHistogram.bucketCount)
    public var cpuTime = Nanoseconds.zero
    public var copiedBytes: UInt64 = 0
    public var diskTraffic: DiskTraffic?

    public init() {}
}

public struct TelemetryOutbox: Sendable {
    /// The position up to which reports have been sent on one connection. A new connection starts
    /// with all reports that are kept.
    public struct Cursor: Sendable {
        fileprivate var sentThrough = Nanoseconds.zero
        public init() {}
    }

    private let incarnation: UInt64
    private let started: Instant
    private var totals = TelemetryTotals()
    private var reports: [TelemetryReport] = []

    public init(incarnation: UInt64, now: Instant) {
        self.incarnation = incarnation
        started = now
    }

    /// Ends the current reporting interval: fills in `report` with the increase of the totals since the previous call,
    /// and queues it for sending. `slowest` is the duration of the interval's longest request.
    public mutating func add(
        _ report: TelemetryReport, totals new: TelemetryTotals, slowest: Nanoseconds, now: Instant
    ) {
        func increase(_ new: UInt64, _ old: UInt64) -> UInt64 { new - min(new, old) }
        var report = report
        let previous = reports.last?.uptime ?? .zero
        // Receivers count in milliseconds, and would drop a shorter last report.
        report.uptime = max(now - started, previous + .milliseconds(1))
        report.duration = report.uptime - previous
        report.traffic = Traffic(
            requests: increase(new.requests, totals.requests),
            errors: increase(new.errors, totals.errors),
            latency: LatencyHistogram(
                counts: zip(new.latencies, totals.latencies).map(increase),
                maximum: slowest.count / 1_000))
        report.cpuTime = new.cpuTime - totals.cpuTime
        report.copiedBytes = increase(new.copiedBytes, totals.copiedBytes)
        report.diskTraffic = new.diskTraffic.map {
            DiskTraffic(
                readBytes: increase($0.readBytes, totals.diskTraffic?.readBytes ?? 0),
                writtenBytes: increase($0.writtenBytes, totals.diskTraffic?.writtenBytes ?? 0))
        }
        totals = new
        reports = reports.suffix(TelemetryMessage.reportsMax - 1) + [report]
    }

    /// Returns a message with the reports not yet sent on `cursor`'s connection, or nil if none, and advances `cursor`.
    public func message(after cursor: inout Cursor, now: Instant) -> TelemetryMessage? {
        let unsent = reports.filter { $0.uptime > cursor.sentThrough }
        guard let last = unsent.last else { return nil }
        cursor.sentThrough = last.uptime
        return TelemetryMessage(
            incarnation: incarnation, sentAt: max(now - started, last.uptime), reports: unsent)
    }
}
