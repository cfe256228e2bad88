// One hour of graph points, for a daemon or the cluster.

import KVBase

public enum SeriesKind: Int, CaseIterable, Sendable {
    /// The rates of requests and errors, in thousandths per second.
    case requests, errors
    /// Latency percentiles, in microseconds.
    case p50, p99, p999
    /// CPU use, in thousandths of a core.
    case cpu
    /// Memory and disk sizes, in bytes.
    case memory, diskUsed, diskTotal
    /// Replication lag, in log entries.
    case lag
    /// Copy and disk throughput, in bytes per second.
    case copy, diskRead, diskWrite
    /// Open client connections and file descriptors.
    case connections, descriptors

    var isTraffic: Bool { [.requests, .errors, .p50, .p99, .p999].contains(self) }
}

/// The value of each metric (`SeriesKind`) in one 10 s step of a telemetry series. A nil value means unknown.
public struct SeriesPoint: Sendable {
    /// Each value plus one, or 0 for nil: optionals would double the memory of the history.
    private var stored = InlineArray<15, UInt64>(repeating: 0)

    public internal(set) subscript(kind: SeriesKind) -> UInt64? {
        get { stored[kind.rawValue] == 0 ? nil : stored[kind.rawValue] - 1 }
        set { stored[kind.rawValue] = newValue.map { min($0, .max - 1) + 1 } ?? 0 }
    }

    var isEmpty: Bool { SeriesKind.allCases.allSatisfy { self[$0] == nil } }

    mutating func raise(to other: SeriesPoint) {
        for index in stored.indices { stored[index] = max(stored[index], other.stored[index]) }
    }
}

public struct TelemetrySeries: Sendable {
    public static let stepMillis = 10_000

    /// The wall clock time at which the 10 s interval of the first point begins.
    public var start: Timestamp
    /// One point per consecutive step of `stepMillis`. Neither the first nor the last is empty.
    public var points: [SeriesPoint]
}

/// One line of a graph: a daemon's values of one metric, with one value per point of the cluster's series.
public struct DaemonLine: Sendable {
    public var daemon: DaemonName
    public var values: [UInt64?]
}

/// The accumulated figures of one 10 s interval of the telemetry history, while late reports can still be added to it.
struct OpenStep: Sendable {
    /// The period that reports cover within the step, over which rates are computed.
    private struct Coverage {
        private var (start, end) = (Int.max, Int.min)

        var duration: Nanoseconds? { start < end ? .milliseconds(UInt64(end - start)) : nil }

        func perSecond(_ amount: UInt64) -> UInt64? {
            duration.map { amount.scaled(by: Nanoseconds.seconds(1).count, over: $0.count) }
        }

        mutating func extend(_ range: Range<Int>) {
            (start, end) = (min(start, range.lowerBound), max(end, range.upperBound))
        }
    }

    /// The step's memory, lag, connections and descriptors.
    var gauges = SeriesPoint()
    /// The file systems of each node, as it last reported them.
    var fileSystems: [DaemonName: [FileSystemUsage]] = [:]
    private var traffic = Traffic()
    private var trafficCoverage = Coverage()
    private var cpuTime: UInt64 = 0
    private var cpuCoverage = Coverage()
    private var copiedBytes: UInt64 = 0
    private var copyCoverage = Coverage()
    private var diskTraffic = DiskTraffic(readBytes: 0, writtenBytes: 0)
    private var diskCoverage = Coverage()

    mutating func addTraffic(of report: TelemetryReport, _ portion: Portion) {
        traffic.merge(report.traffic.share(portion))
        trafficCoverage.extend(portion.range)
    }

    mutating func addWork(of report: TelemetryReport, _ portion: Portion, by kind: DaemonName.Kind)
    {
        cpuTime.addClamping(portion.share(of: report.cpuTime.count))
        cpuCoverage.extend(portion.range)
        guard kind == .node else { return }
        copiedBytes.addClamping(portion.share(of: report.copiedBytes))
        copyCoverage.extend(portion.range)
        raiseLag(to: 0)
        guard let moved = report.diskTraffic else { return }
        diskTraffic.readBytes.addClamping(portion.share(of: moved.readBytes))
        diskTraffic.writtenBytes.addClamping(portion.share(of: moved.writtenBytes))
        diskCoverage.extend(portion.range)
    }

    mutating func raiseLag(to entries: UInt64) { gauges[.lag] = max(gauges[.lag] ?? 0, entries) }

    /// Updates the cluster-wide sum of the gauge `kind` by replacing one daemon's `old` value with `new`.
    mutating func replace(_ old: UInt64?, with new: UInt64, in kind: SeriesKind) {
        var sum = gauges[kind] ?? 0
        sum -= min(sum, old ?? 0)
        sum.addClamping(new)
        gauges[kind] = sum
    }

    var point: SeriesPoint {
        var point = gauges
        let disk = fileSystems.values.joined().total
        point[.diskUsed] = disk?.used
        point[.diskTotal] = disk?.limit
        if let duration = trafficCoverage.duration {
            let window = TelemetryWindow(duration: duration, traffic: traffic)
            point[.requests] = window.requestMilliRate
            point[.errors] = window.errorMilliRate
            point[.p50] = traffic.latency.percentile(perMille: 500)
            point[.p99] = traffic.latency.percentile(perMille: 990)
            point[.p999] = traffic.latency.percentile(perMille: 999)
        }
        point[.cpu] = cpuCoverage.duration.map { cpuTime.scaled(by: 1_000, over: $0.count) }
        point[.copy] = copyCoverage.perSecond(copiedBytes)
        point[.diskRead] = diskCoverage.perSecond(diskTraffic.readBytes)
        point[.diskWrite] = diskCoverage.perSecond(diskTraffic.writtenBytes)
        return point
    }
}

/// The last hour of telemetry of one daemon or the cluster, in steps of 10 s, each numbered by its time divided by that
/// length. Recent steps are `OpenStep`s with full histograms, and older ones are reduced to a `SeriesPoint`.
struct SeriesHistory: Sendable {
    static let stepsMax = 360

    private var open: [Int: OpenStep] = [:]
    /// A ring buffer with the points of the last `stepsMax` steps before `closedEnd`, which accept no more reports.
    private var closed = [SeriesPoint](repeating: SeriesPoint(), count: stepsMax)
    private var closedEnd = 0

    /// Accesses the step with this number while it still accepts reports. It must not have been closed.
    subscript(open step: Int) -> OpenStep {
        get { open[step] ?? OpenStep() }
        set { open[step] = newValue }
    }

    /// Removes and returns the `OpenStep` with this number, or a new one, so that the caller can change it and put it
    /// back without a copy.
    mutating func take(_ step: Int) -> OpenStep { open.removeValue(forKey: step) ?? OpenStep() }

    mutating func close(before end: Int) {
        guard end > closedEnd else { return }
        for step in max(closedEnd, end - Self.stepsMax)..<end {
            closed[step % Self.stepsMax] = open[step]?.point ?? SeriesPoint()
        }
        open = open.filter { $0.key >= end }
        closedEnd = end
    }

    /// Returns a point that holds each metric's highest value over the steps with these numbers.
    func peak(in steps: Range<Int>) -> SeriesPoint {
        steps.reduce(into: SeriesPoint()) { $0.raise(to: point(at: $1)) }
    }

    func point(at step: Int) -> SeriesPoint {
        if step >= closedEnd { return open[step]?.point ?? SeriesPoint() }
        return step >= closedEnd - Self.stepsMax ? closed[step % Self.stepsMax] : SeriesPoint()
    }
}
