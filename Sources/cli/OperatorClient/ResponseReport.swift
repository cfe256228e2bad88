// Client response statistics, aggregated over routers.

import AdminAPI

public struct ResponseReport {
    public typealias Trouble = ResponseStatisticsView.Interval

    private static let stepMs = 300_000.0

    public private(set) var commands = 0.0
    /// The number of commands that failed for a reason other than the client's own request.
    public private(set) var errors = 0.0
    /// The estimated p99 latency, or nil if the routers have timed no request.
    public private(set) var p99Milliseconds: Double?
    /// The intervals that had slow or failed requests, oldest first.
    public private(set) var troubles: [Trouble] = []
    /// The period that `troubles` covers: a day, or the uptime of the oldest router if that is shorter.
    public private(set) var troubleSeconds = 0.0
    /// The names of the routers that are too old to report response statistics.
    public private(set) var routersWithoutStatistics: [String] = []

    /// Returns nil if no router reports response statistics.
    init?(_ routers: [DaemonPage]) {
        var durations: [Int: Double] = [:]
        var troubles: [Int: Trouble] = [:]
        for router in routers {
            let responses = router.page["answers"]
            guard let commands = responses["commands"].number else {
                routersWithoutStatistics.append(router.name)
                continue
            }
            self.commands += commands
            errors += responses["errors"].number ?? 0
            troubleSeconds = max(troubleSeconds, (responses["troubles_ms"].number ?? 0) / 1_000)
            for bucket in responses["durations"].elements {
                durations[bucket["above_us"].int ?? 0, default: 0] += bucket["count"].number ?? 0
            }
            // The offset is rounded to whole intervals, so that the intervals of all routers still coincide.
            let lead = Int((Double(router.lead) / Self.stepMs).rounded()) &* Int(Self.stepMs)
            for interval in responses["troubles"].elements {
                let at = (interval["at"].int ?? 0) &- lead
                troubles[at, default: Trouble(at: at)].slow += interval["slow"].number ?? 0
                troubles[at, default: Trouble(at: at)].errors += interval["errors"].number ?? 0
            }
        }
        guard routersWithoutStatistics.count < routers.count else { return nil }
        self.troubles = troubles.values.sorted { $0.at < $1.at }
        p99Milliseconds = Self.slowestPercent(durations.sorted { $0.key < $1.key })
    }

    /// Interpolates the p99 of a histogram, in milliseconds. The keys are the sorted lower bounds of the buckets in
    /// microseconds, and the last bucket has no upper bound.
    private static func slowestPercent(_ buckets: [(key: Int, value: Double)]) -> Double? {
        var faster = buckets.reduce(0) { $0 + $1.value } * 0.99
        for (index, bucket) in buckets.enumerated() where bucket.value > 0 {
            guard faster <= bucket.value else {
                faster -= bucket.value
                continue
            }
            let (start, end) = (
                Double(bucket.key), Double(buckets[min(index + 1, buckets.count - 1)].key)
            )
            return (start + (end - start) * faster / bucket.value) / 1_000
        }
        return nil
    }

    var view: ResponseStatisticsView {
        ResponseStatisticsView(
            commands: commands, errors: errors, slowestPercentMs: Nullable(p99Milliseconds),
            troubleSeconds: troubleSeconds, troubles: troubles, without: routersWithoutStatistics)
    }
}
