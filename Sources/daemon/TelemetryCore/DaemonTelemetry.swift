import KVBase

/// Identifies a daemon by kind and name, since a node and a router may share a name.
public struct DaemonName: Hashable, Sendable {
    public enum Kind: Hashable, Sendable { case node, router }

    static let bytesMax = 256

    public var kind: Kind
    public var name: String

    public static func node(_ name: String) -> Self { Self(kind: .node, name: name) }
    public static func router(_ name: String) -> Self { Self(kind: .router, name: name) }

    func precedes(_ other: Self) -> Bool {
        name == other.name ? kind == .node && other.kind == .router : name < other.name
    }
}

/// A daemon's latest report.
public struct DaemonSample: Hashable, Sendable {
    /// The age at which a report is stale: three missed reports, and some slack.
    public static let staleAfter = Nanoseconds.seconds(7)

    public var daemon: DaemonName
    public var report: TelemetryReport
    /// The time since the end of the report's interval.
    public var age: Nanoseconds

    public init(daemon: DaemonName, report: TelemetryReport, age: Nanoseconds = .zero) {
        self.daemon = daemon
        self.report = report
        self.age = age
    }

    public var isStale: Bool { age > Self.staleAfter }
    public var uptimeMillis: UInt64 { UInt64(report.uptime.millis + age.millis) }
}

/// One daemon's reports. Several processes can share its name: one after the other across restarts,
/// or side by side if routers keep the default name.
struct DaemonTelemetry: Sendable {
    private static let streamsMax = 64

    /// One stream of reports for each process that has used this daemon name, ordered by when its last message arrived.
    /// No stream is empty.
    private var streams: [ReportStream] = []
    var history = SeriesHistory()

    var newest: ReportStream? { streams.max { $0.end < $1.end } }

    func stream(_ incarnation: UInt64) -> ReportStream? {
        streams.last { $0.incarnation == incarnation }
    }

    mutating func store(_ stream: ReportStream, at time: Int) {
        streams.removeAll {
            $0.incarnation == stream.incarnation || time - $0.end > TelemetryWindow.spanMax.millis
        }
        if streams.count == Self.streamsMax { streams.removeFirst() }
        streams.append(stream)
    }

    /// Adds the daemon's traffic and CPU time of the last `span` milliseconds to `window`. Returns whether a process of
    /// this name is running and reporting.
    func addRecent(_ span: Int, at time: Int, to window: inout TelemetryWindow) -> Bool {
        let lastStart = streams.map(\.origin).max() ?? 0
        var hasLive = false
        for stream in streams {
            let isLive =
                time - stream.end <= DaemonSample.staleAfter.millis && !stream.latest.isStopping
                && stream.end >= lastStart
            // The time since a running process's last report is unknown, not idle. A process that has ended gets
            // the average delay of the others, which took over its clients.
            let end = isLive ? stream.end : time - TelemetryReport.interval.millis / 2
            stream.add(end - span..<end, to: &window)
            guard isLive else { continue }
            window.overdueRequests.addClamping(stream.latest.overdueRequests)
            hasLive = true
        }
        return hasLive
    }
}
