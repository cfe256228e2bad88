import KVBase

/// A controller's store of the telemetry of all nodes and routers, with an hour of history in steps of 10 s. Times are
/// milliseconds on a timeline that starts at the wall clock and then follows the monotonic clock. Controllers thus
/// agree on the step boundaries, and a change of any wall clock affects no rate.
public struct ClusterTelemetry: Sendable {
    /// The most daemons that are tracked. Further ones are ignored until others expire.
    public static let daemonsMax = 4_096
    private static let step = TelemetrySeries.stepMillis
    /// How late, in milliseconds, a report may arrive and still enter the history. Older steps (10 s intervals) of the
    /// history no longer change.
    private static let latenessMax = 60_000
    /// The delay in milliseconds between the end of a history step (10 s) and its appearance in a series. It gives
    /// every daemon time to send the report that covers the end of the step.
    private static let settleMillis = TelemetryReport.interval.millis + 500
    private static let forecastDaysMax: UInt64 = 3_650

    private let started: Instant
    private let startTime: Int
    private var daemons: [DaemonName: DaemonTelemetry] = [:]
    private var cluster = SeriesHistory()
    private var growth = DiskGrowth()
    private var firstOpenStep = 0

    public init(now: Instant, wallClock: Timestamp) {
        started = now
        startTime = Self.millis(wallClock)
    }

    private func time(_ now: Instant) -> Int { startTime + (now - started).millis }

    private static func millis(_ time: Timestamp) -> Int { Int(min(time.milliseconds, 1 << 60)) }

    // MARK: Recording

    /// Adds a daemon's reports, except those that were received before.
    public mutating func receive(_ message: TelemetryMessage, from name: DaemonName, now: Instant) {
        let time = time(now)
        expire(at: time)
        guard name.name.utf8.count <= DaemonName.bytesMax,
            daemons.count < Self.daemonsMax || daemons[name] != nil
        else { return }
        // Taken out of the dictionary so that its history is not copied.
        var daemon = daemons.removeValue(forKey: name) ?? DaemonTelemetry()
        let diskBefore = daemon.newest?.latest.fileSystems.total
        var stream = daemon.stream(message.incarnation) ?? ReportStream(message, arrival: time)
        stream.synchronize(sentAt: message.sentAt, arrival: time)
        for report in message.reports where report.uptime <= message.sentAt {
            guard let (interval, start) = stream.append(report) else { continue }
            let first = max(start / Self.step, firstOpenStep)
            for step in stride(from: first, through: interval.upperBound / Self.step, by: 1) {
                let limits = max(start, step * Self.step)..<(step + 1) * Self.step
                guard let portion = Portion(of: interval, in: limits) else { continue }
                record(report, portion, by: name, at: step, in: &daemon.history[open: step])
            }
        }
        if !stream.isEmpty { daemon.store(stream, at: time) }
        guard let latest = daemon.newest?.latest else { return }
        daemons[name] = daemon
        if name.kind == .node, let diskBefore, let disk = latest.fileSystems.total {
            growth.record(from: diskBefore, to: disk, at: time)
        }
    }

    private mutating func record(
        _ report: TelemetryReport, _ portion: Portion, by name: DaemonName, at step: Int,
        in own: inout OpenStep
    ) {
        var total = cluster.take(step)
        own.addTraffic(of: report, portion)
        own.addWork(of: report, portion, by: name.kind)
        total.addWork(of: report, portion, by: name.kind)
        func set(_ kind: SeriesKind, to value: UInt64?) {
            guard let value else { return }
            total.replace(own.gauges[kind], with: value, in: kind)
            own.gauges[kind] = value
        }
        set(.memory, to: report.residentBytes)
        set(.connections, to: report.connections?.used)
        set(.descriptors, to: report.descriptors?.used)
        switch name.kind {
        case .router: total.addTraffic(of: report, portion)
        case .node:
            if !report.fileSystems.isEmpty {
                own.fileSystems[name] = report.fileSystems
                total.fileSystems[name] = report.fileSystems
            }
            for follower in report.followers {
                total.raiseLag(to: follower.entries)
                daemons[.node(follower.node)]?.history[open: step].raiseLag(to: follower.entries)
            }
        }
        cluster[open: step] = total
    }

    /// Finalizes the history steps that are older than `latenessMax`, and drops the daemons that have been silent for
    /// the whole history. It does work at most once per step (10 s).
    private mutating func expire(at time: Int) {
        let first = (time - Self.latenessMax) / Self.step
        guard first > firstOpenStep else { return }
        firstOpenStep = first
        cluster.close(before: first)
        let horizon = time - SeriesHistory.stepsMax * Self.step
        daemons = daemons.filter { $0.value.newest?.end ?? horizon > horizon }
        for name in Array(daemons.keys) { daemons[name]?.history.close(before: first) }
    }

    // MARK: Latest values

    /// Returns a daemon's latest report; nil if it has not reported for an hour.
    public func latest(of name: DaemonName, now: Instant) -> DaemonSample? {
        daemons[name]?.newest?.sample(of: name, at: time(now))
    }

    // MARK: Recent windows

    /// Returns the clients' traffic at all routers in the last `span`; nil unless a router is
    /// reporting.
    public func clientWindow(_ span: Nanoseconds = .seconds(10), now: Instant) -> TelemetryWindow? {
        window(over: daemons.keys.filter { $0.kind == .router }, span, now)
    }

    /// Returns a daemon's figures for the last `span`; nil unless it is reporting.
    public func window(
        of name: DaemonName, _ span: Nanoseconds = .seconds(10), now: Instant
    ) -> TelemetryWindow? {
        window(over: [name], span, now)
    }

    private func window(
        over names: [DaemonName], _ span: Nanoseconds, _ now: Instant
    ) -> TelemetryWindow? {
        let span = min(span, TelemetryWindow.spanMax).millis
        var window = TelemetryWindow()
        var hasLive = false
        for name in names {
            if daemons[name]?.addRecent(span, at: time(now), to: &window) == true { hasLive = true }
        }
        return hasLive ? window : nil
    }

    // MARK: History

    /// The growth of used space on all nodes' disks, in bytes per day. Nil with less than half an hour of samples, or
    /// if usage is not growing.
    public var diskBytesPerDay: UInt64? { growth.bytesPerDay }

    /// The days until `freeBytes` are used up at the recent growth rate of all disks. Nil in the first half hour,
    /// without growth, or if it is more than ten years.
    public func daysUntilFull(freeBytes: UInt64) -> UInt64? {
        guard let rate = growth.bytesPerDay, freeBytes / rate <= Self.forecastDaysMax else {
            return nil
        }
        return freeBytes / rate
    }

    /// Returns the history of the daemon `name`, or of the cluster if it is nil, as one point per 10 s step that
    /// overlaps `since..<until`. Times are converted to the current wall clock.
    public func series(
        of name: DaemonName?, since: Timestamp? = nil, until: Timestamp? = nil, now: Instant,
        wallClock: Timestamp
    ) -> TelemetrySeries {
        var series = TelemetrySeries(start: wallClock, points: [])
        guard let history = name.map({ daemons[$0]?.history }) ?? cluster else { return series }
        let shift = shift(now: now, wallClock: wallClock)
        let end = (time(now) - Self.settleMillis) / Self.step
        let (since, until) = (since.map(Self.millis) ?? 0, Self.millis(until ?? .never))
        for step in max(0, end - SeriesHistory.stepsMax)..<end {
            let start = step * Self.step + shift
            guard start >= 0, start + Self.step > since, start < until else { continue }
            let point = history.point(at: step)
            if series.points.isEmpty {
                if point.isEmpty { continue }
                series.start = Timestamp(milliseconds: UInt64(start))
            }
            series.points.append(point)
        }
        while series.points.last?.isEmpty == true { series.points.removeLast() }
        return series
    }

    /// Returns, for each metric in `kinds`, the values of the `limit` daemons with the highest peaks, highest first,
    /// over the same steps as the cluster's `series`. Requests, errors and latencies are taken only from nodes, because
    /// routers count the same requests again.
    public func lines(
        beside series: TelemetrySeries, of kinds: [SeriesKind], limit: Int, now: Instant,
        wallClock: Timestamp
    ) -> [(kind: SeriesKind, lines: [DaemonLine])] {
        let first = (Self.millis(series.start) - shift(now: now, wallClock: wallClock)) / Self.step
        let steps = first..<first + series.points.count
        let peaks = daemons.map { (name: $0.key, peak: $0.value.history.peak(in: steps)) }
        return kinds.map { kind in
            let reporting = peaks.filter {
                $0.peak[kind] != nil && ($0.name.kind == .node || !kind.isTraffic)
            }
            let highest = reporting.sorted {
                let (left, right) = ($0.peak[kind] ?? 0, $1.peak[kind] ?? 0)
                return left != right ? left > right : $0.name.precedes($1.name)
            }
            let lines = highest.prefix(limit).map { daemon in
                let history = daemons[daemon.name]?.history
                return DaemonLine(
                    daemon: daemon.name, values: steps.map { history?.point(at: $0)[kind] })
            }
            return (kind, lines)
        }
    }

    /// Returns the milliseconds to add to a time on the internal timeline to get the current wall clock's time. The
    /// offset is truncated to whole seconds, so that points keep their times from one call to the next.
    private func shift(now: Instant, wallClock: Timestamp) -> Int {
        (Self.millis(wallClock) - time(now)) / 1_000 * 1_000
    }
}
