// The reports of one process, placed on the controller's timeline (milliseconds).

import KVBase

struct ReportStream: Sendable {
    /// The figures of one report that a `TelemetryWindow` is computed from.
    private struct Entry {
        var interval: Range<Int>
        /// The time from which this report counts, which is later than its interval's start if that
        /// overlaps the previous one.
        var start: Int
        var traffic: Traffic
        var cpuTime: Nanoseconds
    }

    private static let entriesMax =
        TelemetryWindow.spanMax.millis / TelemetryReport.interval.millis + 2
    private static let delayTolerance = 1_000
    /// If messages keep arriving late for this many milliseconds, the sender's clock is assumed to have been paused,
    /// and `origin` is reset. A backlog of delayed messages would instead arrive all at once.
    private static let lateMillisMax = 3_000

    let incarnation: UInt64
    /// The process's start on the controller's timeline, in milliseconds, estimated from the least delayed message.
    private(set) var origin: Int
    private var lateSince: Int?
    private(set) var latest = TelemetryReport()
    /// The end of the newest report's interval, in milliseconds on the controller's timeline.
    private(set) var end: Int
    private var entries: [Entry] = []

    init(_ message: TelemetryMessage, arrival: Int) {
        incarnation = message.incarnation
        origin = arrival - message.sentAt.millis
        end = origin
    }

    var isEmpty: Bool { entries.isEmpty }

    func sample(of name: DaemonName, at time: Int) -> DaemonSample {
        let age = UInt64(clamping: time - end).scaled(by: 1_000_000, over: 1)
        return DaemonSample(daemon: name, report: latest, age: Nanoseconds(age))
    }

    mutating func synchronize(sentAt: Nanoseconds, arrival: Int) {
        let observed = arrival - sentAt.millis
        // A millisecond per message follows a clock that is up to 500 ppm slow.
        origin = min(origin + 1, observed)
        lateSince = observed - origin > Self.delayTolerance ? lateSince ?? arrival : nil
        if let since = lateSince, arrival - since >= Self.lateMillisMax {
            (origin, lateSince) = (observed, nil)
        }
    }

    /// Adds a report. Returns its interval on the controller's timeline, and the time at which the part that no earlier
    /// report covers starts. Returns nil for a duplicate, or if there is no such part.
    mutating func append(_ report: TelemetryReport) -> (interval: Range<Int>, start: Int)? {
        guard report.uptime > latest.uptime else { return nil }
        latest = report
        let interval =
            origin + (report.uptime - report.duration).millis..<origin + report.uptime.millis
        let start = max(interval.lowerBound, end)
        guard start < interval.upperBound else { return nil }
        end = interval.upperBound
        if entries.count == Self.entriesMax { entries.removeFirst() }
        entries.append(
            Entry(
                interval: interval, start: start, traffic: report.traffic, cpuTime: report.cpuTime))
        return (interval, start)
    }

    /// Adds the traffic and CPU time of the time `range` to `window`.
    func add(_ range: Range<Int>, to window: inout TelemetryWindow) {
        for entry in entries.reversed() {
            guard entry.interval.upperBound > range.lowerBound else { break }
            let limits = range.clamped(to: entry.start..<Int.max)
            guard let portion = Portion(of: entry.interval, in: limits) else { continue }
            let covered = UInt64(range.upperBound - portion.range.lowerBound)
            window.duration = max(window.duration, .milliseconds(covered))
            window.traffic.merge(entry.traffic.share(portion))
            window.cpuTime.count.addClamping(portion.share(of: entry.cpuTime.count))
        }
    }
}
